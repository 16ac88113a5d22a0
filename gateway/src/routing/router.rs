//! Owns the routes and the routing tables of all served namespaces, and keeps them up to date.

mod identity;
mod reports;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kenger_types::certificate::{AcmeChallenge, Certificate};
use kenger_types::feed::{ChangeEvent, SnapshotEvent};
use kenger_types::resource::{Kind, Resource};
use kenger_types::route::{GroupName, Route};
use kenger_types::{ClusterId, FeedDigest, NamespaceName, Revision};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::nodes::check_history::CheckResult;
use super::nodes::check_schedule::{CheckId, DueCheck};
use super::nodes::endpoint::EndpointSignals;
use super::registry_view::{ApplyError, RegistryView, Touched, TouchedNodes, ViewCopy};
use super::resource_view::{Decoded, ResourceChange};
use super::restricted_paths::RestrictedPaths;
use super::route_publisher::RoutePublisher;
use super::routes::CurrentRoutes;
use super::tables::decisions::LocalStop;
use super::tables::namespace::{ServedNamespace, TableUpdate};
use super::tables::selection::NoNodeReason;
use super::tables::served::ServedNamespaces;
use super::tables::table::{SharedTable, Table};
use crate::config::HealthConfig;

/// The router looks this often whether a namespace without routes still has requests.
const RETIRE_INTERVAL: Duration = Duration::from_millis(100);

/// An event of the feed.
#[derive(Debug)]
pub(crate) enum FeedUpdate {
    /// The whole state of the registry.
    Snapshot(SnapshotEvent),
    /// The changes of one revision.
    Change(ChangeEvent),
    /// All changes up to this revision have been sent. The digest of the registry's state, if there is one.
    Reached(Revision, Option<FeedDigest>),
}

/// What the gateway that wrote a cache has followed.
#[derive(Debug)]
pub(crate) struct CacheScope {
    /// The snapshot does not show whether other namespaces exist.
    pub(crate) namespaces: BTreeSet<NamespaceName>,
    /// The gateway followed routes, and therefore all namespaces.
    pub(crate) has_routes: bool,
    /// The gateway followed all namespaces, for routes or for DNS.
    pub(crate) has_all_namespaces: bool,
}

#[derive(Debug)]
pub(crate) struct Router {
    /// `None` without routed listeners.
    routes: Option<Arc<CurrentRoutes>>,
    follows_all_namespaces: bool,
    certificates: watch::Sender<(Revision, Vec<Resource<Certificate>>)>,
    state: Mutex<State>,
    /// Notified when an endpoint is in no table any more.
    endpoint_removed: watch::Sender<()>,
    /// Notified when the registry's state has changed, or which of its nodes have ended.
    registry_changed: watch::Sender<()>,
    signals: Arc<EndpointSignals>,
    /// Notified when a draining node begins to serve, or the served namespaces may have changed.
    pub(crate) report_due: Notify,
    /// Notified at each new [`LocalStop`].
    pub(crate) canary_stopped: Notify,
    /// Notified when other nodes are in doubt.
    pub(crate) doubts_changed: Notify,
    /// Notified when the gateway votes differently on the health of a node.
    pub(crate) votes_changed: Notify,
}

#[derive(Debug)]
struct State {
    view: RegistryView,
    /// The view comes from a cache that does not contain all served namespaces, or differs from the registry's digest.
    is_partial: bool,
    /// The view comes from the cache of a gateway that followed only some namespaces.
    lacks_namespaces: bool,
    namespaces: ServedNamespaces,
    routes: Option<RoutePublisher>,
    /// Built when checks need them, and dropped when a route changes.
    restricted_paths: Option<Arc<RestrictedPaths>>,
    certificates: Decoded<Certificate>,
    challenges: Decoded<AcmeChallenge>,
    /// The next attempt to remove retiring namespaces.
    retire_at: Option<Instant>,
}

impl Router {
    /// Creates a router for these namespaces. Until the first event, their tables have no endpoints.
    pub(crate) fn new(
        namespaces: impl IntoIterator<Item = NamespaceName>,
        workers: usize,
        config: HealthConfig,
    ) -> Self {
        let namespaces = ServedNamespaces::new(namespaces.into_iter().collect(), workers, config);
        Self {
            routes: None,
            follows_all_namespaces: false,
            certificates: watch::Sender::default(),
            signals: Arc::clone(&namespaces.shared.endpoints.signals),
            report_due: Notify::new(),
            canary_stopped: Notify::new(),
            doubts_changed: Notify::new(),
            votes_changed: Notify::new(),
            state: Mutex::new(State {
                view: RegistryView::default(),
                is_partial: false,
                lacks_namespaces: false,
                namespaces,
                routes: None,
                restricted_paths: None,
                certificates: Decoded::new(),
                challenges: Decoded::new(),
                retire_at: None,
            }),
            endpoint_removed: watch::Sender::default(),
            registry_changed: watch::Sender::default(),
        }
    }

    /// Makes `tcp` the default protocol of these namespaces, so that health checks send no HTTP request to a database.
    pub(crate) fn with_tcp_namespaces(self, namespaces: BTreeSet<NamespaceName>) -> Self {
        self.lock().namespaces.shared.tcp_namespaces = namespaces;
        self
    }

    /// Also serves the routes of this group, and the namespaces that they name.
    pub(crate) fn with_routes(self, group: GroupName) -> Self {
        let current = Arc::<CurrentRoutes>::default();
        self.lock().routes = Some(RoutePublisher::new(group, Arc::clone(&current)));
        // A route may name any namespace, whose nodes must then be known already.
        Self { routes: Some(current), ..self.with_all_namespaces() }
    }

    /// Also keeps the nodes of namespaces that are not served.
    pub(crate) fn with_all_namespaces(self) -> Self {
        Self { follows_all_namespaces: true, ..self }
    }

    pub(crate) fn follows_all_namespaces(&self) -> bool {
        self.follows_all_namespaces
    }

    /// Returns `None` unless the view has all namespaces.
    pub(crate) fn read_all_namespaces<T>(&self, read: impl FnOnce(&RegistryView) -> T) -> Option<T> {
        let state = self.lock();
        let has_all =
            self.follows_all_namespaces && !state.lacks_namespaces && state.view.cluster_id().is_some();
        has_all.then(|| read(&state.view))
    }

    /// Returns `None` without routed listeners.
    pub(crate) fn routes(&self) -> Option<&Arc<CurrentRoutes>> {
        self.routes.as_ref()
    }

    pub(crate) fn restricted_paths(&self) -> Arc<RestrictedPaths> {
        let State { view, restricted_paths, .. } = &mut *self.lock();
        Arc::clone(restricted_paths.get_or_insert_with(|| Arc::new(RestrictedPaths::new(&view.resources()))))
    }

    /// The receiver has all certificates, and the revision at which they last changed; 0 while they are unknown.
    pub(crate) fn certificates(&self) -> watch::Receiver<(Revision, Vec<Resource<Certificate>>)> {
        self.certificates.subscribe()
    }

    /// Returns the namespaces that listeners name.
    pub(crate) fn fixed_namespaces(&self) -> BTreeSet<NamespaceName> {
        self.lock().namespaces.fixed().clone()
    }

    /// Returns the table of a served namespace.
    pub(crate) fn table(&self, namespace: &NamespaceName) -> Option<SharedTable> {
        self.lock().namespaces.get(namespace).map(|namespace| Arc::clone(namespace.table()))
    }

    /// Returns the tables that meet a condition.
    pub(crate) fn tables(&self, condition: impl Fn(&Table) -> bool) -> BTreeMap<NamespaceName, SharedTable> {
        let state = self.lock();
        let selected = state.namespaces.iter().filter(|(_, namespace)| condition(&namespace.table().load()));
        selected.map(|(name, namespace)| (name.clone(), Arc::clone(namespace.table()))).collect()
    }

    /// Returns whether nodes and routes are known, from the registry or from the cache.
    pub(crate) fn is_ready(&self) -> bool {
        self.position().is_some() && self.routes().is_none_or(|current| current.routes.load().is_some())
    }

    /// The receiver is notified when an endpoint is in no table any more.
    pub(crate) fn endpoint_removed(&self) -> watch::Receiver<()> {
        self.endpoint_removed.subscribe()
    }

    /// The receiver is notified when the registry's state has changed.
    pub(crate) fn registry_changed(&self) -> watch::Receiver<()> {
        self.registry_changed.subscribe()
    }

    /// Loads a snapshot from the cache. Whatever is outside of its scope remains unknown.
    ///
    /// # Errors
    /// The snapshot belongs to another cluster or is inconsistent.
    pub(crate) fn restore(
        &self,
        snapshot: SnapshotEvent,
        scope: &CacheScope,
        is_same_release: bool,
    ) -> Result<(), ApplyError> {
        // The feed marks a route without its secrets in this way, and the token may be another one now.
        let lacks_secrets = snapshot.resources.iter().any(|resource| resource.mod_revision == Revision(0));
        self.apply([FeedUpdate::Snapshot(snapshot)])?;

        let mut state = self.lock();
        let State { view, namespaces, is_partial, lacks_namespaces, .. } = &mut *state;
        *lacks_namespaces = !scope.has_all_namespaces;
        *is_partial = !is_same_release
            || lacks_secrets
            || scope.has_routes != self.routes.is_some()
            || scope.has_all_namespaces != self.follows_all_namespaces;
        if scope.has_routes {
            return Ok(());
        }

        if let Some(current) = &self.routes {
            current.routes.store(None);
            self.certificates.send_replace((Revision(0), Vec::new()));
        }
        for (name, namespace) in namespaces.iter().filter(|(name, _)| !scope.namespaces.contains(*name)) {
            *is_partial = true;
            if view.namespace(name).is_none() {
                namespace
                    .table()
                    .store(Arc::new(Table::unavailable(Revision(0), NoNodeReason::NothingKnown)));
            }
        }
        Ok(())
    }

    /// Applies events in order. Replaces each affected table once, however many events there are.
    ///
    /// # Errors
    /// An event was rejected. Earlier events remain applied, later ones are ignored.
    pub(crate) fn apply(&self, updates: impl IntoIterator<Item = FeedUpdate>) -> Result<(), ApplyError> {
        let mut state = self.lock();
        let mut touched = Touched::default();
        let mut applied = Ok(());
        for update in updates {
            applied = match update {
                FeedUpdate::Snapshot(event) => {
                    let applied = state.view.apply_snapshot(event, &mut touched);
                    state.is_partial &= applied.is_err();
                    state.lacks_namespaces &= applied.is_err();
                    applied
                }
                FeedUpdate::Change(event) => state.view.apply_change(event, &mut touched),
                FeedUpdate::Reached(revision, digest) => {
                    state.view.advance_to(revision);
                    let checked = digest.map_or(Ok(()), |digest| state.view.check(revision, digest));
                    state.is_partial |= checked.is_err();
                    checked
                }
            };
            if applied.is_err() {
                break;
            }
        }

        let resources = state.view.take_resource_changes();
        if touched.is_empty() && resources.is_empty() {
            return applied;
        }

        // Routes first: they decide which namespaces are served.
        self.apply_resources(&mut state, &resources);
        state.update(touched);
        self.rebuild_tables(state);
        self.registry_changed.send_replace(());
        applied
    }

    fn apply_resources(&self, state: &mut State, changes: &[ResourceChange]) {
        if changes.iter().any(|(key, _)| key.kind.as_str() == Route::NAME) {
            state.restricted_paths = None;
        }

        let (Some(current), Some(routes)) = (&self.routes, &mut state.routes) else { return };
        let is_first = current.routes.load().is_none();
        routes.apply(changes, &state.view, &mut state.namespaces);

        if state.certificates.apply(changes) || is_first {
            self.certificates
                .send_replace((state.view.revision(), state.certificates.iter().cloned().collect()));
        }
        if state.challenges.apply(changes) {
            let responses = state
                .challenges
                .iter()
                .map(|it| (it.spec.token.clone().into_bytes(), it.spec.response.clone()));
            current.challenges.store(Arc::new(responses.collect()));
        }
    }

    /// Waits until requests have found an endpoint unreachable, or reachable again. Only one task may wait;
    /// it must then call [`Router::update_reachability`].
    pub(crate) async fn reachability_changed(&self) {
        self.signals.reachability_changed.notified().await;
    }

    /// Reads the state of all endpoints.
    pub(crate) fn update_reachability(&self) {
        let mut state = self.lock();
        state.namespaces.for_each(|_, namespace, shared| namespace.update_reachability(shared));
        self.rebuild_tables(state);
    }

    /// Waits until a node has returned a 5xx response since the last call. Only one task may wait; it must then call
    /// [`Router::detect_outliers`].
    pub(crate) async fn error_counted(&self) {
        self.signals.error_counted.notified().await;
    }

    /// Ejects the nodes that fail while their siblings succeed. Returns the number of nodes that were examined.
    pub(crate) fn detect_outliers(&self) -> usize {
        let mut state = self.lock();
        if state.namespaces.shared.config.ejection_time.is_zero() {
            return 0;
        }

        let mut nodes = 0;
        state.namespaces.for_each(|_, namespace, _| nodes += namespace.detect_outliers());
        self.rebuild_tables(state);
        nodes
    }

    /// Returns the time of the next call of [`Router::record_checks`], even without results.
    pub(crate) fn next_rebuild(&self) -> Option<Instant> {
        let state = self.lock();
        let publish_at = state.routes.as_ref().and_then(RoutePublisher::deadline);
        [state.namespaces.next_rebuild(), publish_at, state.retire_at].into_iter().flatten().min()
    }

    /// Returns the time of the next health check that may begin if this many places are free.
    pub(crate) fn next_check(&self, places: usize) -> Option<Instant> {
        self.lock().namespaces.shared.schedule.next(places)
    }

    /// Returns the health checks that are due, at most as many as there are free places. The next check of a
    /// node is planned when [`Router::record_checks`] gets the result.
    pub(crate) fn take_due_checks(&self, places: usize) -> Vec<DueCheck> {
        self.lock().namespaces.take_due_checks(places)
    }

    /// Records the results of health checks. Ignores nodes that were removed in the meantime.
    pub(crate) fn record_checks(&self, results: impl IntoIterator<Item = (CheckId, CheckResult)>) {
        let mut state = self.lock();
        for (id, result) in results {
            state.namespaces.record_check(id, result);
        }
        self.rebuild_tables(state);
    }

    /// Returns the cluster and the revision of the registry's state, or `None` before the first event.
    pub(crate) fn position(&self) -> Option<(ClusterId, Revision)> {
        let state = self.lock();
        state.view.cluster_id().map(|cluster_id| (cluster_id, state.view.revision()))
    }

    /// Returns the position from which the feed can be resumed. Revision 0 requests a snapshot.
    pub(crate) fn resumable_position(&self) -> Option<(ClusterId, Revision)> {
        let state = self.lock();
        let revision = if state.is_partial { Revision(0) } else { state.view.revision() };
        state.view.cluster_id().map(|cluster_id| (cluster_id, revision))
    }

    /// Returns the resources at that position.
    pub(crate) fn resources(&self) -> Vec<Resource> {
        self.lock().view.resources()
    }

    /// Returns true if the published routes are those of this revision or a later one.
    pub(crate) fn has_reached(&self, revision: Revision) -> bool {
        let mut state = self.lock();
        state.view.revision() >= revision && state.are_routes_settled()
    }

    /// Returns true if all requests are routed by the current routes and tables.
    pub(crate) fn has_settled(&self) -> bool {
        let mut state = self.lock();
        state.are_routes_settled() && state.namespaces.has_settled()
    }

    /// Judges the new versions of all active rollouts. Must be called each second. If the gateway `is_alone`, because the
    /// registry does not take its reports, it stops sending requests to a version that fails.
    pub(crate) fn judge_rollouts(&self, is_alone: bool) {
        let mut failing = Vec::new();
        self.lock().namespaces.for_each(|_, namespace, _| failing.extend(namespace.judge()));
        if is_alone {
            let stops: Vec<_> =
                failing.into_iter().map(|(rollout, reason)| LocalStop::new(rollout, reason)).collect();
            self.stop_canaries(&stops);
        }
    }

    /// Returns the stops that are in effect.
    pub(crate) fn local_stops(&self) -> Vec<LocalStop> {
        self.lock().namespaces.values().filter_map(ServedNamespace::local_stop).cloned().collect()
    }

    /// Stops the canaries of all services in these rollouts. Ignores rollouts that are not active.
    pub(crate) fn stop_canaries(&self, stops: &[LocalStop]) {
        let mut state = self.lock();
        let mut stopped = Vec::new();
        state.namespaces.for_each(|namespace, served, _| {
            for stop in stops {
                stopped.extend(
                    served.stop_canary(stop).map(|version| (namespace.clone(), version, &stop.reason)),
                );
            }
        });
        if stopped.is_empty() {
            return;
        }

        let touched = stopped.iter().map(|(namespace, ..)| (namespace.clone(), TouchedNodes::All));
        state.update(Touched::Some(touched.collect()));
        self.canary_stopped.notify_one();
        self.rebuild_tables(state);
        for (namespace, version, reason) in stopped {
            tracing::warn!(
                %namespace,
                %version,
                reason,
                "the version gets no requests until the registry can decide about its rollout"
            );
        }
    }

    /// Returns a copy of the registry's state for the cache, or `None` if it is not complete.
    pub(crate) fn copy(&self) -> Option<ViewCopy> {
        let state = self.lock();
        if state.is_partial { None } else { state.view.copy() }
    }

    /// Replaces all stale tables, and then the routes.
    fn rebuild_tables(&self, mut state: MutexGuard<'_, State>) {
        let are_routes_settled = state.are_routes_settled();
        let State { view, namespaces, routes, retire_at, .. } = &mut *state;
        let mut updates = if are_routes_settled { namespaces.remove_retired(view) } else { Vec::new() };
        let has_removed = !updates.is_empty();
        *retire_at = namespaces.is_any_retiring().then(|| Instant::now() + RETIRE_INTERVAL);

        updates.extend(namespaces.rebuild_tables(view));
        let has_published = routes.as_mut().is_some_and(|routes| routes.publish_if_due(namespaces));
        drop(state);

        if updates.iter().any(|update| update.has_removed_endpoint) {
            self.endpoint_removed.send_replace(());
        }
        if has_removed || has_published || updates.iter().any(|update| update.needs_draining_node) {
            self.report_due.notify_one();
        }
        if updates.iter().any(|update| update.have_votes_changed) {
            self.votes_changed.notify_one();
        }
        if updates.iter().any(|update| update.have_doubts_changed) {
            self.doubts_changed.notify_one();
            self.registry_changed.send_replace(());
        }
        updates.iter().for_each(TableUpdate::log);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // The state is usable after a panic: a table is replaced only when it is complete.
        self.state.lock()
    }
}

impl State {
    fn update(&mut self, touched: Touched) {
        self.namespaces.update(touched, &mut self.view);
    }

    fn are_routes_settled(&mut self) -> bool {
        self.routes.as_mut().is_none_or(RoutePublisher::has_settled)
    }
}
