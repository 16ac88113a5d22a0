//! Words that the URLs of many services have. A path that consists of them says nothing about its visitor.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kenger_judge::Word;

const NAMES: &str = "\
    about access account action activity add address admin ajax album alert all analytics api app \
    appointment archive article asset attachment auth author authorize avatar basket batch billing blog \
    board book booking bookmark branch browse bulk bundle buy cache calendar callback card cart catalog \
    categories category change channel chat check checkout chunk client code collection comment company \
    config connect contact content count course create current customer dashboard data default detail \
    device directory dist doc document download draft edit email entries entry error event explore \
    export faq favicon favorite feature feed feedback file filter folder follow font forgot form forum \
    gallery get graphql group guide health healthz help history home icon image img import in inbox \
    index info internal inventory invoice issue item latest legacy library link list live log login main \
    manage manifest map me media member menu message meta metric mobile model my new next note \
    notification oauth old order org organization out overview package page patient payment people photo \
    plan player post preference preview price pricing privacy product profile project public query \
    question quote raw read ready recent record register release reply repo report request resource rest \
    result review robot role room rpc rss rule save schedule script search service session setting setup \
    shipping shop show sign signin signup site sitemap socket start stat static status stock storage \
    store stream style submit subscription summary support tag task team term test theme thread ticket \
    todo topic transaction up update upload user vendor version video view web wiki wp ws";
const EXTENSIONS: &str = "\
    asp aspx atom avif css csv do gif gz htm html ico ics io jpeg jpg js json jsp md mjs pdf php png svg \
    tar ttf txt wasm webp woff xml zip";
/// Such links are sent by mail, so scanners open them from many addresses although they belong to one person.
const BEFORE_SECRETS: &str = "\
    activate activation confirm confirmation hook invitation invite magic password ping recover reset \
    secret share token unlock unsubscribe verification verify webhook";
/// A GET with one of these often changes data. A GET without one may do so too.
const ACTIONS: &str = "\
    accept add approve backup buy cancel cleanup clear click complete create cron decline delete disable \
    downvote enable flush follow job like logout mark migrate notify pay publish purge rebuild refresh \
    refund reject remove resend restart run send set signout sms subscribe sync toggle track trigger \
    update upvote vote";

static COMMON: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    let words = [NAMES, EXTENSIONS, BEFORE_SECRETS, ACTIONS].into_iter().flat_map(|list| list.split(' '));
    // It is also a first name.
    words.filter(|word| *word != "mark").collect()
});

pub(super) fn are_all_common(text: &str) -> bool {
    words(text).all(|word| {
        // `v2` and `oauth2`.
        let word = word.strip_suffix(|char: char| char.is_ascii_digit()).unwrap_or(&word);
        matches!(word, "" | "v") || COMMON.contains(word) || COMMON.contains(singular(word))
    })
}

pub(super) fn may_precede_secret(text: &str) -> bool {
    words(text).any(|word| is_listed(BEFORE_SECRETS, singular(&word)))
}

pub(super) fn may_act(text: &str) -> bool {
    words(text).any(|word| is_listed(ACTIONS, &word)) || may_precede_secret(text)
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

fn words(text: &str) -> impl Iterator<Item = String> {
    Word::split(text.as_bytes()).map(|(_, word)| String::from_utf8_lossy(word).to_ascii_lowercase())
}

fn singular(word: &str) -> &str {
    word.strip_suffix('s').unwrap_or(word)
}
