//! Rejects a change of routes that takes a password or an allow list from a path, unless its request confirms that.

use std::collections::{BTreeMap, HashSet};

use kenger_cluster::state::{Command, Proposal, State};
use kenger_types::resource::{Kind, ResourceKey};
use kenger_types::route::{Restrictions, Route, RouteKey};
use kenger_types::{ErrorCode, Reason, reason};
use tokio::sync::MutexGuard;

use super::{Consistency, Result, read};
use crate::api::Api;
use crate::error::HttpError;

/// Checks a command that writes routes. The caller keeps the turn until the command is applied.
pub(super) async fn check<'a>(
    api: &'a Api,
    command: &Command,
    allowed: Restrictions,
) -> Result<MutexGuard<'a, ()>> {
    // A new cluster has no schema until then, and its state would reject the command.
    api.member().wait_for_first_revision().await;
    // Not during the turn: without a quorum, the requests would wait for each other's timeouts.
    read(api, Consistency::Linearizable).await?;

    let turn = api.route_turn.lock().await;
    match unconfirmed(&api.member().state(), command, allowed) {
        Some(loss) => Err(HttpError::coded(ErrorCode::Conflict, reason::opens_paths(loss))),
        None => Ok(turn),
    }
}

/// Describes the paths that a command would open. One that the state rejects opens none.
pub(crate) fn unconfirmed(before: &State, command: &Command, allowed: Restrictions) -> Option<Reason> {
    let mut after = before.clone();
    let effects = after.apply(&Proposal::new(0, command.clone())).resources;

    let changed =
        effects.iter().map(|effect| &effect.record().key).filter(|key| key.kind.as_str() == Route::NAME);
    let sites: HashSet<_> = changed.map(site).collect();
    let has_wildcard = sites.iter().any(|site| site.contains('*'));

    // Parsing the routes of all hosts would take most of the time.
    let is_related = |site: &str| has_wildcard || site.contains('*') || sites.contains(site);
    let related_routes = |state: &State| -> BTreeMap<RouteKey, Route> {
        let records = state.resource_records(Route::NAME).filter(|record| is_related(site(&record.key)));
        let routes = records.filter_map(|record| {
            Some((record.key.name.as_str().parse().ok()?, record.spec.decode_known().unwrap_or_default()))
        });
        routes.collect()
    };
    allowed.unconfirmed(&related_routes(before), &related_routes(&after))
}

/// Returns the group and host in the stored name of a route, see [`RouteKey`].
fn site(key: &ResourceKey) -> &str {
    key.name.as_str().split(['=', '/']).next().unwrap_or_default()
}
