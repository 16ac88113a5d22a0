//! Tells the operator how to create a route that the agent has not created. No suggestion drops a restriction.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::reason::{self, Reason};
use kenger_types::route::{Route, RouteKey};
use kenger_types::text::shell_word;
use kenger_types::{NamespaceName, Network};

/// An allow list may have hundreds of networks.
const FLAGS_MAX_BYTES: usize = 400;
const NAMED_MAX: usize = 8;

/// `guards` are the routes whose restrictions or rate limits the new one would bypass.
pub(super) fn for_route(
    key: &RouteKey,
    namespace: &NamespaceName,
    guards: &BTreeMap<&RouteKey, &Route>,
) -> Reason {
    let name = key.to_string();
    // `route set` keeps the options of an existing route.
    if guards.keys().all(|guard| *guard == key) {
        return reason::set_route_or_change_label(shell_word(&name), namespace);
    }

    let names = Vec::from_iter(guards.keys().take(NAMED_MAX).map(ToString::to_string)).join(", ");
    let is_whole =
        |guard: &&RouteKey| !guard.exact && [key.path.as_str(), "/"].contains(&guard.path.as_str());
    let flags = BTreeSet::from_iter(guards.values().map(|guard| flags(guard)));
    match flags.first() {
        Some(only) if flags.len() == 1 && only.len() <= FLAGS_MAX_BYTES && guards.keys().all(is_whole) => {
            reason::set_restricted_route(names, shell_word(&name), namespace, only)
        }
        _ => reason::copy_restrictions(names),
    }
}

/// Hashes must not reach logs and webhooks, so the operator supplies the passwords again. Without that file, the command fails.
fn flags(route: &Route) -> String {
    let list = |networks: &Vec<Network>| Vec::from_iter(networks.iter().map(ToString::to_string)).join(",");
    let flags = [
        route.allow_from.as_ref().map(|networks| format!("--allow-from {}", list(networks))),
        route.maintenance.then(|| "--maintenance".to_owned()),
        route
            .maintenance_allow_from
            .as_ref()
            .map(|networks| format!("--maintenance-allow-from {}", list(networks))),
        route.rate.map(|rate| format!("--rate {rate}")),
        route.burst.map(|burst| format!("--burst {burst}")),
        route.body_max.map(|size| format!("--body-max {}", shell_word(&size.to_string()))),
        route.passwords.as_ref().map(|_| "--password-file - < USERS_FILE".to_owned()),
    ];
    Vec::from_iter(flags.into_iter().flatten()).join(" ")
}
