//! Chooses the version of a request in a namespace with a split. `kenger_types::split` has the rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use kenger_judge::Client;
use kenger_types::rollout::Rollout;
use kenger_types::split::{RequestKey, SplitRule};
use kenger_types::{ServiceVersion, Share, Split};
use sha2::{Digest, Sha256};

use super::assignment::Assignment;
use super::release::{Release, Side};
use super::skew::{SkewProtection, VersionPin};
use crate::clock::unix_now;
use crate::head::{RequestHead, X_REAL_IP, values};
use crate::routing::nodes::affinity::Session;

/// The version that a request shall get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Choice {
    Random,
    /// The version at this place, from 0 to 9999.
    Place(u16),
    /// A rule demands this version.
    Version(ServiceVersion),
    /// This gateway has chosen a version of a rollout. The number is the place.
    Assigned(Assignment, u16),
    /// The gateway of another service of a release has chosen. The place is missing if it did not choose by the shares.
    Released(Side, Option<u16>),
}

impl Choice {
    /// Returns whether the version is chosen by the shares of the split, so that the outcome says something about the version.
    pub(crate) fn is_drawn(&self) -> bool {
        matches!(self, Choice::Random | Choice::Place(_)) || self.client().is_some()
    }

    pub(crate) fn place(&self) -> Option<u16> {
        match self {
            Choice::Place(place) | Choice::Assigned(_, place) => Some(*place),
            Choice::Released(_, place) => *place,
            Choice::Random | Choice::Version(_) => None,
        }
    }

    pub(crate) fn side(&self) -> Option<Side> {
        match self {
            Choice::Assigned(Assignment { side, .. }, _) | Choice::Released(side, _) => Some(*side),
            Choice::Random | Choice::Place(_) | Choice::Version(_) => None,
        }
    }

    /// Returns how a rollout counts the request, if it does.
    pub(in crate::routing) fn client(&self) -> Option<Client> {
        match self {
            Choice::Assigned(assignment, _) => assignment.client,
            Choice::Released(_, place) => place.map(|place| Client::Sticky(from_end(place))),
            Choice::Random | Choice::Place(_) | Choice::Version(_) => None,
        }
    }
}

/// Returns the value of a key in a request. An empty one counts as missing.
fn key_value<'a>(key: &'a RequestKey, head: &'a RequestHead) -> Option<&'a [u8]> {
    let value = match key {
        RequestKey::Header(name) => values(head.as_bytes(), name.as_str()).next(),
        RequestKey::Cookie(name) => {
            head.cookies().find_map(|pair| pair.strip_prefix(name.as_str().as_bytes())?.strip_prefix(b"="))
        }
        RequestKey::Address => head.values(X_REAL_IP).next(),
    };
    value.filter(|value| !value.is_empty())
}

/// A split, prepared for the tables of its namespace.
#[derive(Debug)]
pub(crate) struct RoutingSplit {
    pub(in crate::routing) split: Arc<Split>,
    pub(in crate::routing) chooser: Arc<Chooser>,
}

impl RoutingSplit {
    /// `rollout` is the last one of the namespace. `release` is present while the service is released together with others.
    pub(in crate::routing) fn new(
        split: &Arc<Split>,
        rollout: Option<&Rollout>,
        release: Option<Release>,
    ) -> Self {
        let canary = rollout.map(|rollout| Canary {
            share: split.shares.of(rollout.to.as_str()),
            has_first_places: release.is_none() && rollout.to < rollout.from,
            is_active: rollout.state.is_active(),
        });
        Self { split: Arc::clone(split), chooser: Arc::new(Chooser::new(split, canary, release)) }
    }

    pub(in crate::routing) fn shares(&self) -> Vec<Share> {
        self.split.shares.iter().map(|(_, share)| share).collect()
    }

    /// Returns the position of a version among the shares; `None` if it has no share.
    pub(in crate::routing) fn position(&self, version: &str) -> Option<usize> {
        let position = self.split.shares.position(version)?;
        self.split
            .shares
            .iter()
            .nth(position)
            .is_some_and(|(_, share)| share > Share::NONE)
            .then_some(position)
    }

    /// Returns the versions that rules name, each once.
    pub(in crate::routing) fn demanded_versions(&self) -> impl Iterator<Item = &ServiceVersion> {
        self.split.rules.iter().map(|rule| &rule.version).collect::<BTreeSet<_>>().into_iter()
    }
}

/// The new version of a rollout within the split.
#[derive(Debug, Clone, Copy)]
struct Canary {
    share: Share,
    /// Versions get their places in the order of their names. In a release, the canary always has the last ones, so that a user
    /// gets the same side from all services.
    has_first_places: bool,
    is_active: bool,
}

impl Canary {
    /// Converts a place to a rank, or a rank to a place.
    fn convert(self, number: u16) -> u16 {
        if self.has_first_places { number } else { from_end(number) }
    }
}

fn from_end(place: u16) -> u16 {
    Share::ALL.get() - 1 - place
}

/// Chooses the versions of requests.
#[derive(Debug)]
pub(crate) struct Chooser {
    rules: Vec<SplitRule>,
    sticky: Option<RequestKey>,
    salt: u64,
    pub(in crate::routing) release: Option<Release>,
    canary: Option<Canary>,
}

impl Chooser {
    fn new(split: &Split, canary: Option<Canary>, release: Option<Release>) -> Self {
        Self { rules: split.rules.clone(), sticky: split.sticky.clone(), salt: split.salt, canary, release }
    }

    /// Returns whether the new version of the last rollout has the whole share.
    pub(in crate::routing) fn is_fully_promoted(&self) -> bool {
        self.canary.is_some_and(|canary| canary.share == Share::ALL)
    }

    /// Chooses by rules, the release mark, the sticky key, the session, the version cookie and chance, in this order. `head` is the one
    /// for the node.
    pub(in crate::routing) fn choose(
        &self,
        head: &RequestHead,
        session: Option<&mut Session>,
        skew: Option<&SkewProtection>,
        random: &mut fastrand::Rng,
    ) -> (Choice, Option<VersionPin>) {
        let matches = |rule: &&SplitRule| key_value(&rule.key, head) == Some(rule.value.as_str().as_bytes());
        if let Some(rule) = self.rules.iter().find(matches) {
            return (Choice::Version(rule.version.clone()), None);
        }
        if let Some((side, place)) = self.release.as_ref().and_then(|release| release.read(head)) {
            return (Choice::Released(side, place), None);
        }

        let user = self.sticky.as_ref().and_then(|sticky| key_value(sticky, head));
        let place = user.map(|user| place(self.salt, user));
        let Some(canary) = self.canary.filter(|canary| canary.is_active || skew.is_some()) else {
            let place = place.or_else(|| Some(session?.place(self.salt)));
            return (place.map_or(Choice::Random, Choice::Place), None);
        };

        let known = session.as_deref().filter(|session| !session.is_new());
        let drawn = match place.or_else(|| Some(known?.place(self.salt))) {
            Some(place) => Assignment::sticky(canary.convert(place), canary.share),
            None => Assignment::random(random, canary.share),
        };
        let (assignment, pin) = skew.map_or((drawn, None), |skew| skew.assign(head, drawn, unix_now()));
        let place = canary.convert(assignment.rank);
        if let Some(session) = session.filter(|session| session.is_new()) {
            session.set_place(place, self.salt);
        }
        (Choice::Assigned(assignment, place), pin)
    }
}

/// Returns the place of a user: a number from 0 to 9999 that is the same on all gateways.
fn place(salt: u64, user: &[u8]) -> u16 {
    let hash = Sha256::new().chain_update(format!("{salt}:")).chain_update(user).finalize();
    let number = hash.iter().take(8).fold(0, |number: u64, byte| number << 8 | u64::from(*byte));
    u16::try_from(number % u64::from(Share::ALL.get())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::rollout;

    #[test]
    fn places_follow_the_contract() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../sdk/contract/split_set.json");
        let file: serde_json::Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
        for example in file["places"].as_array().unwrap() {
            let (salt, value) = (example["salt"].as_u64().unwrap(), example["value"].as_str().unwrap());
            assert_eq!(place(salt, value.as_bytes()), example["place"], "{example}");
        }
    }

    fn choose(split: &str, lines: &[(&str, &str)]) -> Choice {
        let mut head = RequestHead::default();
        head.push(b"GET / HTTP/1.1\r\n");
        lines.iter().for_each(|(name, value)| head.push_line(name.as_bytes(), value.as_bytes()));
        let split = format!(r#"{{"shares":{{"v1":95,"v2":5}},"salt":7,{split}}}"#);
        let mut random = fastrand::Rng::with_seed(1);
        Chooser::new(&serde_json::from_str(&split).unwrap(), None, None)
            .choose(&head, None, None, &mut random)
            .0
    }

    #[test]
    fn rules_come_before_sticky_users_and_these_before_chance() {
        let split = r#""sticky":{"cookie":"uid"},"rules":[
            {"key":{"header":"X-Canary"},"value":"always","version":"v2"},
            {"key":"address","value":"192.0.2.1","version":"v1"}]"#;
        let version = |name: &str| Choice::Version(name.parse().unwrap());
        let user = ("cookie", "a=1; uid=ada");
        assert_eq!(choose(split, &[("x-canary", "always"), user, ("x-real-ip", "192.0.2.1")]), version("v2"));
        assert_eq!(choose(split, &[("x-canary", "never"), user, ("x-real-ip", "192.0.2.1")]), version("v1"));
        assert_eq!(choose(split, &[user]), Choice::Place(place(7, b"ada")));
        for without_user in ["uid2=ada", "a=uid=ada", "uid=", "uid"] {
            assert_eq!(choose(split, &[("cookie", without_user)]), Choice::Random, "{without_user}");
        }
        assert_eq!(
            choose(split, &[("cookie", "a=1"), ("cookie", "uid=ada")]),
            Choice::Place(place(7, b"ada"))
        );
    }

    #[test]
    fn sticky_users_keep_their_places_and_get_one_side_from_all_services_of_a_release() {
        for (old, new, release, sides) in [
            ("v1", "v2", None, [Side::New, Side::Old]),
            ("v9", "v10", None, [Side::Old, Side::New]),
            ("v1", "v2", Some(Release::example()), [Side::New, Side::Old]),
            ("v9", "v10", Some(Release::example()), [Side::New, Side::Old]),
        ] {
            let split =
                format!(r#"{{"shares":{{"{old}":70,"{new}":30}},"salt":7,"sticky":"address","rules":[]}}"#);
            let split =
                RoutingSplit::new(&serde_json::from_str(&split).unwrap(), Some(&rollout(old, new)), release);
            let choices = ["ada", "dora"].map(|user| {
                let mut head = RequestHead::default();
                head.push(b"GET / HTTP/1.1\r\n");
                head.push_line(X_REAL_IP.as_bytes(), user.as_bytes());
                split.chooser.choose(&head, None, None, &mut fastrand::Rng::with_seed(1)).0
            });
            assert_eq!(choices.each_ref().map(Choice::side), sides.map(Some));
            assert_eq!(choices.each_ref().map(Choice::place), [Some(8_679), Some(829)]);
        }
    }
}
