//! The command `config import`. It validates the whole file, and then writes one batch if that holds all changes.

mod consul;
mod formats;
mod nacos;
mod plan;

use kenger_sdk::{Client, ConfigQuery};
use kenger_types::api::{ConfigBatch, FileObject};
use kenger_types::config::API_TOKENS;
use kenger_types::limits::{CONFIG_MAX_BYTES, CONFIG_MAX_ENTRIES};
use kenger_types::token::KeyPrefix;
use kenger_types::{ConfigKey, Revision};
use serde_json::{Value, json};

use self::plan::{Change, Plan, Stored, StoredEntry};
use super::draft::Draft;
use super::selection;
use crate::args::ConfigImportArgs;
use crate::command::file::{Digests, File, lines};
use crate::confirm::{confirm, require_yes};
use crate::error::CommandError;
use crate::input;
use crate::output::Output;

/// Enough for a full store as base64 in UTF-16. Also bounds the unpacked size of a zip file.
const FILE_MAX_BYTES: u64 = 4 * CONFIG_MAX_BYTES;
const PRUNE: &str = "delete them";

type Parsed<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub(super) async fn run(client: &Client, args: ConfigImportArgs, output: Output) -> Result<(), CommandError> {
    let name = input::name(&args.file);
    let bytes = input::read_bytes(&args.file, FILE_MAX_BYTES)?;
    let query = ConfigQuery { page_size: Some(CONFIG_MAX_ENTRIES), ..ConfigQuery::default() };
    let page = client.config(&query).await?.data;
    let stored: Stored = page.items.into_iter().map(StoredEntry::new).collect::<Result<_, _>>()?;

    let usage = |error: &dyn std::fmt::Display| CommandError::Usage(format!("{name}: {error}"));
    let (drafts, digests) = read(&bytes, &args, &stored, output).map_err(|error| usage(&error))?;
    let plan = Plan::new(&drafts, &stored, args.prune.as_ref()).map_err(|error| usage(&error))?;
    // Such an entry would look new, whether or not it exists.
    if let Some(prefixes) = &page.readable_prefixes
        && let Some(text) = drafts.iter().find_map(|draft| prefixes.explain(draft.key.as_str()))
    {
        return Err(CommandError::Denied(format!("{text}, so nothing was changed")));
    }
    if let Some(prefix) = &args.prune {
        selection::check_covered(prefix.as_str(), page.readable_prefixes.as_ref())?;
    }

    let missing = plan.missing.iter().map(|key| format!("{key:?}")).collect();
    let file = File { client, name, digests, objects: objects(&drafts, &plan), missing, output };
    let obstacle = file.obstacle(args.force).await?;
    let hazard =
        args.prune.as_ref().filter(|_| !args.yes).and_then(|prefix| prune_hazard(prefix, &drafts, &plan));
    let may_replace = args.overwrite || args.force.force_conflicts;
    let protected = plan.changes.iter().find(|it| it.before.is_some() && it.after.is_some() && !may_replace);

    let (mut data, text) = summary(&plan, &args);
    let batches = plan.batches();
    if batches.len() > 1 {
        output.remark(&format!(
            "the changes need {} batches, so watchers will see a part of them before the rest",
            batches.len()
        ));
    }
    if args.dry_run {
        let hint = if protected.is_some() { "; replacing needs --overwrite" } else { "" };
        output.answer(&data, || format!("{text} (dry run{hint})\n"))?;
        return obstacle.or_else(|| hazard.map(|fact| require_yes(&fact, PRUNE))).map_or(Ok(()), Err);
    }

    obstacle.map_or(Ok(()), Err)?;
    if let Some(Change { key, .. }) = protected {
        return Err(CommandError::Conflict(format!(
            "{key:?} differs from the file, so nothing was changed; --dry-run lists such entries, and --overwrite replaces them"
        )));
    }
    hazard.map_or(Ok(()), |fact| confirm(&fact, PRUNE, false))?;

    let revisions = write(client, &batches, output).await?;
    file.record().await;
    data["revisions"] = json!(revisions);
    output.done(&data, || match revisions[..] {
        [revision] => format!("{text} (revision {revision})"),
        _ => text,
    })
}

/// Returns the entries under the keys that they are to have.
fn read(
    bytes: &[u8],
    args: &ConfigImportArgs,
    stored: &Stored,
    output: Output,
) -> Parsed<(Vec<Draft>, Digests)> {
    let (mut drafts, mut digests) = formats::parse(bytes, args, stored)?;
    if let Some((old, new)) = args.replace_prefix.as_ref().filter(|(old, new)| old != new) {
        for Draft { key, .. } in drafts.iter_mut().filter(|draft| draft.key.as_str() != API_TOKENS) {
            let rest = key.as_str().strip_prefix(old.as_str());
            let rest = rest.ok_or_else(|| format!("{key:?} does not start with {}", old.as_str()))?;
            *key = format!("{}{rest}", new.as_str()).parse()?;
        }
        // The export has not seen those keys.
        digests = Digests::default();
    }

    if drafts.extract_if(.., |draft| draft.key.as_str() == API_TOKENS).count() > 0 {
        output.remark(&format!("{API_TOKENS} is left out, because it grants admin access"));
    }
    Ok((drafts, digests))
}

fn objects(drafts: &[Draft], plan: &Plan<'_>) -> Vec<FileObject> {
    let deleted = plan.changes.iter().filter(|change| change.after.is_none());
    let deleted = deleted.map(|change| FileObject::absent(FileObject::CONFIG, change.key.as_str()));
    drafts.iter().map(Draft::object).chain(deleted).collect()
}

/// Returns the fact to confirm. No file in git could bring a secret back, and a file without the prefix may be the wrong one.
fn prune_hazard(prefix: &KeyPrefix, drafts: &[Draft], plan: &Plan<'_>) -> Option<String> {
    let deleted = Vec::from_iter(plan.changes.iter().filter(|change| change.after.is_none()));
    if !deleted.is_empty() && !drafts.iter().any(|draft| prefix.covers(draft.key.as_str())) {
        return Some(format!("the file has no key {prefix}, and the store has {}", deleted.len()));
    }

    let secrets =
        Vec::from_iter(deleted.iter().filter(|change| change.before.is_some_and(|it| it.is_secret)));
    let names = lines(secrets.iter().map(|change| change.key.to_string()));
    (!secrets.is_empty())
        .then(|| format!("the file lacks these secrets:{names}\nno export that hides them can restore them"))
}

/// Returns the result as JSON and as text. Neither has a value.
fn summary(plan: &Plan<'_>, args: &ConfigImportArgs) -> (Value, String) {
    let sign = |change: &Change<'_>| match (change.before, &change.after) {
        (None, _) => '+',
        (_, None) => '-',
        _ => '~',
    };
    let mut text = String::new();
    let [added, replaced, deleted] = ['+', '~', '-'].map(|wanted| {
        let mut keys = Vec::<&ConfigKey>::new();
        for change in plan.changes.iter().filter(|change| sign(change) == wanted) {
            let was_secret = change.before.is_some_and(|before| before.is_secret);
            let mark = match change.after.as_ref().map_or(was_secret, |after| after.is_secret) {
                true => " (secret)",
                false if was_secret => " (no longer secret)",
                false => "",
            };
            text += &format!("{wanted} {}{mark}\n", change.key);
            keys.push(change.key);
        }
        keys
    });

    let unchanged = plan.unchanged;
    let mut data =
        json!({"dry_run": args.dry_run, "added": added, "replaced": replaced, "unchanged": unchanged});
    text += &format!("{} added, {} replaced, ", added.len(), replaced.len());
    if args.prune.is_some() {
        data["deleted"] = json!(deleted);
        text += &format!("{} deleted, ", deleted.len());
    }
    (data, text + &format!("{unchanged} unchanged"))
}

async fn write(
    client: &Client,
    batches: &[ConfigBatch],
    output: Output,
) -> Result<Vec<Revision>, CommandError> {
    let total = batches.len();
    let mut revisions = Vec::new();
    for (done, batch) in batches.iter().enumerate() {
        let result = client.write_config(batch).await.inspect_err(|_| {
            if done > 0 {
                output.remark(&format!(
                    "stopped after {done} of {total} batches, which stay; once the cause is gone, repeat the command for the rest"
                ));
            }
        })?;
        if total > 1 {
            output.remark(&format!("wrote batch {} of {total} (revision {})", done + 1, result.revision));
        }
        revisions.push(result.revision);
    }
    Ok(revisions)
}
