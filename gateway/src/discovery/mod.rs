//! Follows the feed of the registry: from the leader if there is one, else from any member. Before the first
//! event, the state comes from the cache.
//!
//! The SDK chooses the member, reconnects and resumes. This module and the registry view decide which events
//! count. An error never changes a routing table.

pub(crate) mod cache;
mod catch_up;
mod confirm;
mod status;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use kenger_sdk::{Client, DisconnectReason, Watch, WatchEvent, WatchOptions};
use kenger_types::certificate::{AcmeChallenge, Certificate};
use kenger_types::feed::{Change, SnapshotEvent};
use kenger_types::policy::Policy;
use kenger_types::resource::{Kind, Resource};
use kenger_types::route::{Route, RouteKey};
use kenger_types::{ClusterId, GatewayName, NamespaceName, ProcessId, Revision};
use tokio::time::Instant;

pub(crate) use self::catch_up::catch_up;
pub(crate) use self::confirm::confirm_nodes;
use crate::clock::wall_clock_now;
use crate::routing::{FeedUpdate, Router, decode_policy};
use cache::Cached;
pub(crate) use status::FeedStatus;

/// Most events that are applied together. A burst of events should rebuild each table only once.
const EVENTS_PER_TABLE_MAX: usize = 512;
/// The wait after a rejected event, before a new snapshot is requested.
const RESUBSCRIBE_WAIT: Duration = Duration::from_secs(1);

/// Loads the first of these files that exists into the router. A cache that cannot be used is logged, and the
/// file remains unchanged.
pub(crate) fn load_cache(files: &[&Path], router: &Router, status: &FeedStatus) {
    for file in files {
        match cache::load(file) {
            Ok(None) => {}
            Ok(Some(cached)) => return restore(cached, file, router, status),
            Err(error) => return tracing::warn!(file = %file.display(), %error, "the cache cannot be used"),
        }
    }
    tracing::info!(?files, "there is no cache yet");
}

/// Adopts the stops that a replaced gateway has cached while this one was starting.
pub(crate) async fn load_local_stops(file: PathBuf, router: &Router) {
    // `load_cache` has already logged a cache that cannot be used.
    if let Ok(Ok(Some(cached))) = tokio::task::spawn_blocking(move || cache::load(&file)).await {
        router.stop_canaries(&cached.local_stops);
    }
}

fn restore(cached: Cached, file: &Path, router: &Router, status: &FeedStatus) {
    let scope = cached.scope();
    let Cached { saved_at, snapshot, release, local_stops, ended_nodes, .. } = cached;
    warn_of_unreadable_resources(&snapshot.resources);

    let age_ms = wall_clock_now().unix_ms().saturating_sub(saved_at.unix_ms());
    let (revision, cluster_id) = (snapshot.revision, snapshot.cluster_id);
    if let Err(error) = router.restore(snapshot, &scope, release == cache::RELEASE) {
        return tracing::warn!(file = %file.display(), %error, "the cache cannot be used");
    }
    router.stop_canaries(&local_stops);
    let age = Duration::from_millis(age_ms);
    router.restore_ended(&ended_nodes, Instant::now().checked_sub(age).unwrap_or_else(Instant::now));
    status.set_cache_loaded(age);
    let file = file.display();
    tracing::info!(%file, %revision, %cluster_id, age_ms, "loaded the cache");
}

/// Follows the feed. Never returns, except with an error.
///
/// # Errors
/// The SDK rejects the options.
pub(crate) async fn follow(
    client: Client,
    identity: (ProcessId, GatewayName),
    router: Arc<Router>,
    status: Arc<FeedStatus>,
) -> Result<(), kenger_sdk::Error> {
    let mut position = router.resumable_position();
    loop {
        let options = WatchOptions { gateway: Some(identity.clone()), ..options(&router, position) };
        let mut watch = with_resources(client.watch(options)?, &router);
        follow_watch(&mut watch, &router, &status).await;
        // An event was rejected. Request a new snapshot of the same cluster.
        position = router.position().map(|(cluster_id, _)| (cluster_id, Revision(0)));
        tokio::time::sleep(RESUBSCRIBE_WAIT).await;
    }
}

fn with_resources(watch: Watch, router: &Router) -> Watch {
    let known = router.resources();
    // A gateway that serves no routes still sends checks, which must stay out of restricted ones.
    let watch = watch.with_resources::<Policy>(&known).with_resources::<Route>(&known);
    if router.routes().is_none() {
        return watch;
    }
    watch.with_resources::<Certificate>(&known).with_resources::<AcmeChallenge>(&known)
}

fn options(router: &Router, position: Option<(ClusterId, Revision)>) -> WatchOptions {
    let filter = (!router.follows_all_namespaces()).then(|| router.fixed_namespaces());
    WatchOptions {
        namespaces: filter.into_iter().flatten().collect(),
        from_leader: true,
        last_revision: position.map(|(_, revision)| revision).filter(|revision| revision.0 > 0),
        expected_cluster: position.map(|(cluster_id, _)| cluster_id),
        // Old state from a member without a leader is better than none.
        stale: true,
        ..WatchOptions::default()
    }
}

/// Applies the events of a watch until one is rejected.
async fn follow_watch(watch: &mut Watch, router: &Router, status: &FeedStatus) {
    loop {
        let first = watch.next().await;
        let arrived = Instant::now();
        let mut updates = Vec::new();
        let mut wants_report = false;
        let mut next = Some(first);
        while let Some(event) = next {
            if matches!(event, WatchEvent::Disconnected(_))
                && mutant::is(Mutant::GatewayEmptiesTable)
                && let Some((cluster_id, revision)) = router.position()
            {
                let empty = SnapshotEvent::new(cluster_id, revision, Vec::new(), Vec::new());
                updates.push(FeedUpdate::Snapshot(empty));
            }
            wants_report |= match &event {
                WatchEvent::Connected(_) => true,
                WatchEvent::Bookmark(event) => event.wants_report,
                _ => false,
            };
            updates.extend(handle(event, router, status));
            next = if updates.len() < EVENTS_PER_TABLE_MAX { next_if_ready(watch).await } else { None };
        }
        let has_updates = !updates.is_empty();
        let applied = router.apply(updates);
        if has_updates {
            status.event_to_table.record(arrived.elapsed());
        }
        if wants_report {
            status.report_wanted.notify_one();
        }
        if let Err(error) = applied {
            status.rejected.increment();
            tracing::warn!(%error, "rejected an event of the feed; the routing tables remain unchanged");
            status.set_disconnected(error.to_string());
            return;
        }
    }
}

/// Returns the next event if it has already arrived.
async fn next_if_ready(watch: &mut Watch) -> Option<WatchEvent> {
    tokio::select! {
        biased;
        event = watch.next() => Some(event),
        () = std::future::ready(()) => None,
    }
}

/// Warns of those namespaces of this gateway that are missing. A wrong name in `listen` looks the same as a service that has
/// never registered.
fn warn_of_missing_namespaces(router: &Router, is_missing: impl Fn(&NamespaceName) -> bool) {
    for name in router.fixed_namespaces().iter().filter(|name| is_missing(name)) {
        tracing::warn!(
            "the registry has no namespace {name}: requests get 503 until a service registers in it"
        );
    }
}

fn warn_of_unreadable_resources(resources: &[Resource]) {
    for resource in resources {
        let (error, effect) = match resource.kind.as_str() {
            Policy::NAME => (decode_policy(resource).err(), "ignoring an unreadable policy"),
            Certificate::NAME => {
                (resource.spec.decode_known::<Certificate>().err(), "ignoring an unreadable certificate")
            }
            AcmeChallenge::NAME => {
                (resource.spec.decode_known::<AcmeChallenge>().err(), "ignoring an unreadable ACME challenge")
            }
            Route::NAME => match resource.name.as_str().parse::<RouteKey>() {
                Ok(_) => {
                    (resource.spec.decode_known::<Route>().err(), "an unreadable route responds with 404")
                }
                Err(error) => (Some(error), "ignoring a route with an unreadable name"),
            },
            _ => continue,
        };
        if let Some(error) = error {
            tracing::warn!(name = %resource.name, error = error.to_string(), "{effect}; upgrade this gateway");
        }
    }
}

/// Records an event in the status. Returns the update for the router, if the event has one.
fn handle(event: WatchEvent, router: &Router, status: &FeedStatus) -> Option<FeedUpdate> {
    let update = match event {
        WatchEvent::Connected(connected) => {
            tracing::info!(endpoint = %connected.endpoint, "following the feed");
            status.set_connected(connected.endpoint.to_string(), connected.is_leader());
            return None;
        }
        WatchEvent::Disconnected(disconnected) => {
            let (endpoint, reason) = (&disconnected.endpoint, &disconnected.reason);
            let advice = match reason {
                DisconnectReason::Refused(refused)
                    if refused.error == kenger_types::ErrorCode::Unauthenticated =>
                {
                    "; the gateway's token comes from --token, --token-file or KENGER_GATEWAY_TOKEN"
                }
                _ => "",
            };
            if matches!(reason, DisconnectReason::Refused(_) | DisconnectReason::ForeignCluster { .. }) {
                status.set_turned_away();
            }

            let error = format!("{endpoint}: {reason}{advice}");
            let must_log = match reason {
                DisconnectReason::ForeignCluster { .. } => status.set_foreign_cluster(error.clone()),
                _ => status.set_disconnected(error.clone()),
            };
            if must_log {
                tracing::warn!(error, "no feed from this member; the routing tables remain unchanged");
            }
            return None;
        }
        WatchEvent::ClusterReplaced { before, now } => {
            tracing::warn!(%before, %now, "a new registry has replaced the old one");
            return None;
        }
        WatchEvent::Snapshot(event) => {
            status.snapshots.increment();
            warn_of_unreadable_resources(&event.resources);
            warn_of_missing_namespaces(router, |name| event.namespaces.iter().all(|it| it.name != *name));
            Some(FeedUpdate::Snapshot(event))
        }
        WatchEvent::Change(event) => {
            status.changes.increment();
            warn_of_unreadable_resources(&event.resources);
            for change in &event.changes {
                if let Change::NamespaceDeleted { name: deleted, .. } = change {
                    warn_of_missing_namespaces(router, |name| name == deleted);
                }
            }
            Some(FeedUpdate::Change(event))
        }
        WatchEvent::Bookmark(event) => {
            status.bookmarks.increment();
            status.set_from_leader(event.is_from_leader());
            Some(FeedUpdate::Reached(event.revision, event.digest))
        }
    };
    status.set_updated();
    update
}
