//! Lists the later changes that a restore reverts, and that running services and gateways follow immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use kenger_cluster::state::State;
use kenger_types::Split;
use kenger_types::config::API_TOKENS;

use super::restrictions::routes_of;

/// Returns a line about each configuration key, route, namespace name and split that differs. None has a value of the configuration
/// or of a route, which may be secret.
pub fn reverted(restored: &State, newer: &State) -> Vec<String> {
    // Its tokens are listed with the others.
    let config = |state: &State| -> BTreeMap<_, _> {
        let entries = state.config().filter(|entry| entry.key.as_str() != API_TOKENS);
        entries.map(|entry| (entry.key.to_string(), entry.value.clone())).collect()
    };

    let mut lines = differences("key", &config(restored), &config(newer));
    lines.extend(differences("route", &routes_of(restored), &routes_of(newer)));

    for later in newer.namespaces() {
        let name = &later.name;
        // After an earlier restore, the id may have been used again.
        let same =
            restored.namespace_by_id(later.id).filter(|same| same.created_at_ms == later.created_at_ms);
        let earlier = same.or_else(|| restored.namespace(name));
        if let Some(earlier) = earlier.filter(|earlier| earlier.name != *name) {
            lines.push(format!("namespace {name} is named {} again", earlier.name));
        }

        let from = later.split.as_deref();
        let to = earlier.and_then(|earlier| earlier.split.as_deref());
        if from.map(routing) != to.map(routing) {
            lines.push(format!("split of {name}, from {} to {}", describe(from), describe(to)));
        }
    }
    lines
}

fn differences<K: Ord + Display, V: PartialEq>(
    noun: &str,
    restored: &BTreeMap<K, V>,
    newer: &BTreeMap<K, V>,
) -> Vec<String> {
    let describe = |key: &K| {
        let fate = match (restored.get(key), newer.get(key)) {
            (earlier, later) if earlier == later => return None,
            (None, _) => "is deleted",
            (_, None) => "returns",
            _ => "changes",
        };
        Some(format!("{noun} {key} {fate}"))
    };
    BTreeSet::from_iter(restored.keys().chain(newer.keys())).into_iter().filter_map(describe).collect()
}

/// Leaves out the salt, which moves users between versions, but changes no share.
fn routing(split: &Split) -> impl PartialEq {
    (&split.shares, &split.sticky, &split.rules)
}

fn describe(split: Option<&Split>) -> String {
    let Some(split) = split else { return "none".to_owned() };

    let mut parts = Vec::from_iter(split.shares.iter().map(|(version, share)| format!("{version}={share}")));
    parts.extend(split.sticky.as_ref().map(|_| "(sticky)".to_owned()));
    parts.extend(split.rules.iter().map(|rule| format!("(rule for {})", rule.version)));
    parts.join(" ")
}
