//! Owns the routing tables of all served namespaces, and keeps them up to date.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kenger_types::feed::{ChangeEvent, FeedExtension, SnapshotEvent};
use kenger_types::gateway::{DrainingNode, IneffectiveCheck, NamespaceTraffic, NodeUse};
use kenger_types::resource::Resource;
use kenger_types::step_report::StepReport;
use kenger_types::{ClusterId, Extended, FeedDigest, NamespaceName, Revision};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::check_history::CheckResult;
use super::check_schedule::{CheckId, CheckSchedule, DueCheck};
use super::decisions::LocalStop;
use super::endpoint::Endpoints;
use super::namespace::{ServedNamespace, SharedState, TableUpdate};
use super::registry_view::{ApplyError, RegistryView, Touched, TouchedNodes, ViewCopy};
use super::selection::NoNodeReason;
use super::table::{CurrentTable, SharedTable, Table};
use super::target::NodeHealth;
use crate::config::HealthConfig;

/// An event of the feed.
#[derive(Debug)]
pub(crate) enum FeedUpdate {
    /// The whole state of the registry.
    Snapshot(Extended<SnapshotEvent, FeedExtension>),
    /// The changes of one revision.
    Change(Extended<ChangeEvent, FeedExtension>),
    /// All changes up to this revision have been sent. The digest of the registry's state, if there is one.
    Reached(Revision, Option<FeedDigest>),
}

#[derive(Debug)]
pub(crate) struct Router {
    tables: BTreeMap<NamespaceName, SharedTable>,
    state: Mutex<State>,
    /// Notified when an endpoint is in no table any more.
    endpoint_removed: watch::Sender<()>,
    /// Notified when the registry's state has changed.
    registry_changed: watch::Sender<()>,
    reachability_changed: Arc<Notify>,
    error_counted: Arc<Notify>,
    /// Notified when a draining node begins to serve.
    pub(crate) draining_node_needed: Notify,
    /// Notified at each new [`LocalStop`].
    pub(crate) canary_stopped: Notify,
}

#[derive(Debug)]
struct State {
    view: RegistryView,
    /// The view comes from a cache that does not contain all served namespaces, or differs from the registry's digest.
    is_partial: bool,
    namespaces: BTreeMap<NamespaceName, ServedNamespace>,
    shared: SharedState,
}

impl Router {
    /// Creates a router for these namespaces. Until the first event, their tables have no endpoints.
    pub(crate) fn new(
        namespaces: impl IntoIterator<Item = NamespaceName>,
        workers: usize,
        config: HealthConfig,
    ) -> Self {
        let unknown = || {
            let table = Table::unavailable(Revision(0), NoNodeReason::NothingKnown);
            Arc::new(CurrentTable::new(table, workers))
        };
        let tables: BTreeMap<_, _> = namespaces.into_iter().map(|name| (name, unknown())).collect();
        let served = |(name, table): (&NamespaceName, &SharedTable)| {
            (name.clone(), ServedNamespace::new(name.clone(), Arc::clone(table), config.clone()))
        };
        let endpoints = Endpoints::new(workers);
        Self {
            reachability_changed: endpoints.reachability_changed(),
            error_counted: endpoints.error_counted(),
            draining_node_needed: Notify::new(),
            canary_stopped: Notify::new(),
            state: Mutex::new(State {
                view: RegistryView::default(),
                is_partial: false,
                namespaces: tables.iter().map(served).collect(),
                shared: SharedState {
                    config,
                    endpoints,
                    schedule: CheckSchedule::default(),
                    cluster_id: None,
                },
            }),
            tables,
            endpoint_removed: watch::Sender::default(),
            registry_changed: watch::Sender::default(),
        }
    }

    /// Returns the served namespaces, in alphabetical order.
    pub(crate) fn namespaces(&self) -> impl Iterator<Item = &NamespaceName> {
        self.tables.keys()
    }

    /// Returns the table of a served namespace.
    pub(crate) fn table(&self, namespace: &NamespaceName) -> Option<&SharedTable> {
        self.tables.get(namespace)
    }

    /// The receiver is notified when an endpoint is in no table any more.
    pub(crate) fn endpoint_removed(&self) -> watch::Receiver<()> {
        self.endpoint_removed.subscribe()
    }

    /// The receiver is notified when the registry's state has changed.
    pub(crate) fn registry_changed(&self) -> watch::Receiver<()> {
        self.registry_changed.subscribe()
    }

    /// Loads a snapshot from the cache of a gateway that followed these namespaces. The cache does not show
    /// whether other namespaces have nodes.
    ///
    /// # Errors
    /// The snapshot belongs to another cluster or is inconsistent.
    pub(crate) fn restore(
        &self,
        snapshot: Extended<SnapshotEvent, FeedExtension>,
        followed: &BTreeSet<NamespaceName>,
    ) -> Result<(), ApplyError> {
        let cached: BTreeSet<_> =
            snapshot.namespaces.iter().map(|namespace| namespace.name.clone()).collect();
        self.apply([FeedUpdate::Snapshot(snapshot)])?;
        for (name, table) in &self.tables {
            if !followed.contains(name) {
                self.lock().is_partial = true;
                if !cached.contains(name) {
                    table.store(Arc::new(Table::unavailable(Revision(0), NoNodeReason::NothingKnown)));
                }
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
        if !touched.is_empty() {
            state.update(&touched);
            self.rebuild_tables(state);
            self.registry_changed.send_replace(());
        }
        applied
    }

    /// Waits until requests have found an endpoint unreachable, or reachable again. Only one task may wait;
    /// it must then call [`Router::update_reachability`].
    pub(crate) async fn reachability_changed(&self) {
        self.reachability_changed.notified().await;
    }

    /// Reads the state of all endpoints.
    pub(crate) fn update_reachability(&self) {
        let mut state = self.lock();
        let State { namespaces, shared, .. } = &mut *state;
        namespaces.values_mut().for_each(|namespace| namespace.update_reachability(shared));
        self.rebuild_tables(state);
    }

    /// Waits until a node has returned a 5xx response since the last call. Only one task may wait; it must then call
    /// [`Router::detect_outliers`].
    pub(crate) async fn error_counted(&self) {
        self.error_counted.notified().await;
    }

    /// Ejects the nodes that fail while their siblings succeed. Returns the number of nodes that were examined.
    pub(crate) fn detect_outliers(&self) -> usize {
        let mut state = self.lock();
        let State { namespaces, shared, .. } = &mut *state;
        if shared.config.ejection_time.is_zero() {
            return 0;
        }

        let nodes = namespaces.values_mut().map(ServedNamespace::detect_outliers).sum();
        self.rebuild_tables(state);
        nodes
    }

    /// Returns at most `limit` health checks that cannot detect a broken node.
    pub(crate) fn ineffective_checks(&self, limit: usize) -> Vec<IneffectiveCheck> {
        self.lock()
            .namespaces
            .values()
            .flat_map(ServedNamespace::ineffective_checks)
            .take(limit)
            .cloned()
            .collect()
    }

    /// Returns the time of the next call of [`Router::record_checks`], even without results.
    pub(crate) fn next_rebuild(&self) -> Option<Instant> {
        self.lock().namespaces.values().filter_map(ServedNamespace::rebuild_at).min()
    }

    /// Returns the time of the next health check that may begin if this many places are free.
    pub(crate) fn next_check(&self, places: usize) -> Option<Instant> {
        self.lock().shared.schedule.next(places)
    }

    /// Returns the health checks that are due, at most as many as there are free places. The next check of a
    /// node is planned when [`Router::record_checks`] gets the result.
    pub(crate) fn take_due_checks(&self, mut places: usize) -> Vec<DueCheck> {
        let mut state = self.lock();
        let State { namespaces, shared: SharedState { schedule, .. }, .. } = &mut *state;
        let mut checks = Vec::new();
        while let Some((id, place, namespace, address)) = schedule.take_due(places) {
            let namespace = namespaces.get(namespace);
            if let Some(check) = namespace.and_then(|namespace| namespace.due_check(id, place, address)) {
                checks.push(check);
                places -= 1;
            }
        }
        checks
    }

    /// Records the results of health checks. Ignores nodes that were removed in the meantime.
    pub(crate) fn record_checks(&self, results: impl IntoIterator<Item = (CheckId, CheckResult)>) {
        let mut state = self.lock();
        let State { namespaces, shared, .. } = &mut *state;
        for (id, result) in results {
            let Some((namespace, address)) = shared.schedule.node(id) else { continue };
            let address = address.clone();
            if let Some(namespace) = namespaces.get_mut(namespace) {
                namespace.record_check(&address, result, shared);
            }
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

    /// Returns the policies at that position.
    pub(crate) fn policies(&self) -> Vec<Resource> {
        self.lock().view.policies()
    }

    /// Returns true if all requests are routed by the current tables.
    pub(crate) fn has_settled(&self) -> bool {
        self.lock().namespaces.values_mut().all(ServedNamespace::has_settled)
    }

    /// Returns the draining nodes that are still in use.
    pub(crate) fn draining(&self) -> Vec<DrainingNode> {
        self.lock().namespaces.values().flat_map(ServedNamespace::draining).collect()
    }

    /// Returns the nodes that are not fit to serve, and those with requests in flight: at most `limit`, the most important first.
    pub(crate) fn node_uses(&self, limit: usize) -> Vec<NodeUse> {
        let mut uses: Vec<_> = self.lock().namespaces.values().flat_map(ServedNamespace::node_uses).collect();
        uses.sort_by_key(|node| (node.problem.is_none(), Reverse(node.in_flight)));
        uses.truncate(limit);
        uses
    }

    /// Returns the requests since the start, by namespace and version.
    pub(crate) fn traffic(&self) -> BTreeMap<NamespaceName, NamespaceTraffic> {
        let state = self.lock();
        state.namespaces.iter().map(|(name, namespace)| (name.clone(), namespace.traffic())).collect()
    }

    /// Returns the outcomes of the requests in all active rollouts.
    pub(crate) fn step_reports(&self) -> BTreeMap<NamespaceName, StepReport> {
        self.lock()
            .namespaces
            .iter()
            .filter_map(|(name, namespace)| Some((name.clone(), namespace.step_report()?)))
            .collect()
    }

    /// Judges the new versions of all active rollouts. Must be called each second. If the gateway `is_alone`, because the
    /// registry does not take its reports, it stops sending requests to a version that fails.
    pub(crate) fn judge_rollouts(&self, is_alone: bool) {
        let failing: Vec<_> =
            self.lock().namespaces.values_mut().filter_map(ServedNamespace::judge).collect();
        if is_alone {
            let stops: Vec<_> =
                failing.into_iter().map(|(rollout, reason)| LocalStop { rollout, reason }).collect();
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
        for (namespace, served) in &mut state.namespaces {
            for stop in stops {
                stopped.extend(
                    served.stop_canary(stop).map(|version| (namespace.clone(), version, &stop.reason)),
                );
            }
        }
        if stopped.is_empty() {
            return;
        }

        let touched = stopped.iter().map(|(namespace, ..)| (namespace.clone(), TouchedNodes::All));
        state.update(&Touched::Some(touched.collect()));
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

    /// Returns the health of all nodes of a served namespace, except for silent nodes that are lost. `None`:
    /// the registry does not have the namespace.
    pub(crate) fn node_healths(&self, namespace: &NamespaceName) -> Option<Vec<NodeHealth>> {
        let state = self.lock();
        state
            .view
            .namespace(namespace)
            .and(state.namespaces.get(namespace))
            .map(ServedNamespace::node_healths)
    }

    /// Returns whether it is known which nodes can serve.
    pub(crate) fn is_assessed(&self) -> bool {
        self.lock().namespaces.values().all(ServedNamespace::is_assessed)
    }

    /// As [`Router::node_healths`], for all served namespaces that the registry has.
    pub(crate) fn all_node_healths(&self) -> BTreeMap<NamespaceName, Vec<NodeHealth>> {
        let state = self.lock();
        let existing = state.namespaces.iter().filter(|(name, _)| state.view.namespace(name).is_some());
        existing.map(|(name, namespace)| (name.clone(), namespace.node_healths())).collect()
    }

    /// Returns the addresses and counters of the `limit` endpoints with the most requests, and the number of
    /// other endpoints.
    pub(crate) fn endpoint_totals(&self, limit: usize) -> (Vec<(String, [u64; 3])>, usize) {
        let mut totals: Vec<_> = self
            .lock()
            .shared
            .endpoints
            .live()
            .map(|endpoint| (endpoint.host.authority(endpoint.port), endpoint.totals()))
            .collect();
        totals.sort_by(|a, b| b.1[0].cmp(&a.1[0]).then_with(|| a.0.cmp(&b.0)));
        let others = totals.len().saturating_sub(limit);
        totals.truncate(limit);
        (totals, others)
    }

    /// Replaces all stale tables.
    fn rebuild_tables(&self, mut state: MutexGuard<'_, State>) {
        state.remove_lost();
        let State { view, namespaces, .. } = &mut *state;
        let rebuild = |namespace: &mut ServedNamespace| namespace.rebuild_table(view.revision());
        let updates: Vec<_> = namespaces.values_mut().filter_map(rebuild).collect();
        drop(state);
        if updates.iter().any(|update| update.has_removed_endpoint) {
            self.endpoint_removed.send_replace(());
        }
        if updates.iter().any(|update| update.needs_draining_node) {
            self.draining_node_needed.notify_one();
        }
        updates.iter().for_each(TableUpdate::log);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // The state is usable after a panic: a table is replaced only when it is complete.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Removes lost nodes of which the registry has no record any more.
    fn remove_lost(&mut self) {
        let Self { view, namespaces, shared, .. } = self;
        for (name, namespace) in namespaces {
            for address in namespace.take_lost() {
                if view.remove_if_forgotten(name, &address) {
                    namespace.update_node(view.namespace(name), &address, shared);
                }
            }
        }
    }

    /// Passes the changes of the registry on to the served namespaces.
    fn update(&mut self, touched: &Touched) {
        let Self { view, namespaces, shared, .. } = self;
        shared.cluster_id = view.cluster_id();
        match touched {
            Touched::All => {
                for (name, namespace) in namespaces {
                    namespace.update(view.namespace(name), &TouchedNodes::All, shared);
                }
            }
            Touched::Some(touched) => {
                for (name, nodes) in touched {
                    let Some(namespace) = namespaces.get_mut(name) else { continue };
                    namespace.update(view.namespace(name), nodes, shared);
                }
            }
        }
    }
}
