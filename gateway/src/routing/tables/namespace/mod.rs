//! A namespace that the gateway serves: its nodes, and the table that is built from them.
//!
//! This file applies the changes of the registry, and [`targets`] those of single nodes. [`checks`], [`doubts`] and [`ejections`] add
//! what the gateway observes, [`rebuild`] makes a table of both, and [`reports`] describes it.

mod checks;
mod doubts;
mod ejections;
mod rebuild;
mod reports;
mod targets;
mod transport;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use kenger_types::gateway::{HealthVotes, IneffectiveCheck};
use kenger_types::policy::{BalancePolicy, Policy};
use kenger_types::reason::{self, Reason};
use kenger_types::resource::Resource;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::{ClusterId, Host, NamespaceName, Revision, ServiceVersion, Share};
use tokio::time::Instant;

pub(crate) use self::doubts::EndedNodes;
pub(in crate::routing) use self::rebuild::TableUpdate;
use super::claims::Claims;
use super::decisions::{Decisions, LocalStop};
use super::group::Balancing;
use super::policy::decode_policy;
use super::selection::Serving;
use super::table::{SharedTable, Table};
use super::target::{StrictVersions, Target};
use crate::clock::unix_now;
use crate::config::HealthConfig;
use crate::dial::Transport;
use crate::routing::nodes::affinity::SessionAffinity;
use crate::routing::nodes::check_schedule::CheckSchedule;
use crate::routing::nodes::endpoint::{Address, Endpoint, Endpoints, Location};
use crate::routing::registry_view::{NamespaceView, TouchedNodes};
use crate::routing::versions::choice::RoutingSplit;
use crate::routing::versions::history::Sample;
use crate::routing::versions::release::Release;
use crate::routing::versions::rollout_step::RolloutStep;
use crate::routing::versions::skew::{Scope, SkewProtection};
use crate::routing::versions::version_traffic::VersionSlots;

/// The state that all served namespaces share.
#[derive(Debug)]
pub(in crate::routing) struct SharedState {
    /// The gateway's settings, which the policy of a namespace may override.
    pub(in crate::routing) config: HealthConfig,
    pub(in crate::routing) endpoints: Endpoints,
    pub(in crate::routing) schedule: CheckSchedule,
    /// The host names that have addresses.
    pub(in crate::routing) names: HashMap<Host, Vec<IpAddr>>,
    pub(in crate::routing) claims: Claims,
    /// The registry that the gateway follows.
    pub(in crate::routing) cluster_id: Option<ClusterId>,
    /// Their default protocol is `tcp`.
    pub(in crate::routing) tcp_namespaces: BTreeSet<NamespaceName>,
}

#[derive(Debug)]
pub(in crate::routing) struct ServedNamespace {
    name: NamespaceName,
    table: SharedTable,
    /// The registry has a namespace with this name.
    exists: bool,
    policy: Arc<Policy>,
    transport: Arc<Transport>,
    balancing: Balancing,
    /// The gateway's settings with the policy applied.
    health: Arc<HealthConfig>,
    split: Option<RoutingSplit>,
    /// The nodes, with everything that is known about their health.
    targets: BTreeMap<Location, Target>,
    /// Addresses that the name of a node has lost, while requests may be in flight to them.
    former_endpoints: Vec<Arc<Endpoint>>,
    /// The targets that were in doubt when the table was built.
    in_doubt: Vec<Location>,
    /// The number of targets that had ended by then.
    ended: usize,
    /// The number of those whose address was claimed.
    claimed: usize,
    /// The versions whose nodes must respond to health checks with the expected status, and not only with any
    /// status below 500. Determined again for each table.
    strict_versions: StrictVersions,
    /// The checks that nodes of the other versions pass with an unexpected status.
    ineffective_checks: BTreeSet<IneffectiveCheck>,
    /// The votes on the nodes when the table was built.
    votes: HealthVotes,
    /// The table must be rebuilt.
    needs_rebuild: bool,
    has_logged_stretch: bool,
    /// The table must be rebuilt at this time, even without a change: a silent node is then lost, a new node
    /// gets a larger share, or an ejection or a hold ends.
    rebuild_at: Option<Instant>,
    /// Since when no node is ready, if the policy has a hold timeout.
    gap_since: Option<Instant>,
    /// The nodes that have become [lost](super::selection::Presence::Lost) since the last call of
    /// [`ServedNamespace::take_lost`].
    lost: Vec<Address>,
    /// The draining nodes among `targets`.
    draining: BTreeSet<Address>,
    /// Replaced tables that a request may still read.
    replaced: Vec<Arc<Table>>,
    versions: VersionSlots,
    /// The present step of the active rollout.
    step: Option<RolloutStep>,
    /// The last rollout, if its version still has all requests.
    completed: Option<(Arc<Rollout>, RolloutOptions)>,
    decisions: Decisions,
    skew: Option<SkewProtection>,
}

impl ServedNamespace {
    pub(in crate::routing) fn new(name: NamespaceName, table: SharedTable, health: HealthConfig) -> Self {
        Self {
            name,
            table,
            exists: false,
            policy: Arc::default(),
            transport: Arc::default(),
            balancing: Balancing::default(),
            health: Arc::new(health),
            split: None,
            targets: BTreeMap::new(),
            former_endpoints: Vec::new(),
            in_doubt: Vec::new(),
            ended: 0,
            claimed: 0,
            strict_versions: StrictVersions::new(),
            ineffective_checks: BTreeSet::new(),
            votes: HealthVotes::default(),
            needs_rebuild: false,
            has_logged_stretch: false,
            rebuild_at: None,
            gap_since: None,
            lost: Vec::new(),
            draining: BTreeSet::new(),
            replaced: Vec::new(),
            versions: VersionSlots::default(),
            step: None,
            completed: None,
            decisions: Decisions::default(),
            skew: None,
        }
    }

    pub(in crate::routing) fn table(&self) -> &SharedTable {
        &self.table
    }

    pub(super) fn needs_rebuild(&self) -> bool {
        self.needs_rebuild
    }

    /// Applies changes of the registry. `view` is `None` if the registry does not have the namespace.
    pub(in crate::routing) fn update(
        &mut self,
        view: Option<&NamespaceView>,
        touched: &TouchedNodes,
        shared: &mut SharedState,
    ) {
        match touched {
            TouchedNodes::Some(addresses) => {
                for address in addresses {
                    self.update_node(view, address, shared);
                }
            }
            TouchedNodes::All => {
                self.set_policy(view.and_then(|view| view.policy.as_ref()), shared);
                self.decisions.standings = view.map(NamespaceView::standings).unwrap_or_default();

                let before = self.targets.keys().map(|location| location.node.clone());
                let now = view.into_iter().flat_map(|view| view.nodes.keys().cloned());
                for address in &before.chain(now).collect::<BTreeSet<_>>() {
                    self.update_node(view, address, shared);
                }
                self.needs_rebuild = true;
            }
        }
        if self.exists && view.is_none() {
            *self.table.history.lock() = Sample::default();
        }
        self.exists = view.is_some();
        let rollout = view.and_then(|view| view.namespace.rollout.as_ref());
        self.decisions.set_rollout(rollout);
        let active = rollout.filter(|rollout| rollout.state.is_active());
        let release = active.and_then(|rollout| Release::new(shared.cluster_id?, rollout));
        let split =
            view.and_then(|view| Some(self.decisions.effective_split(view.namespace.split.as_ref()?)));
        self.set_split(
            split.as_ref().map(|split| RoutingSplit::new(split, rollout.map(Arc::as_ref), release)),
        );

        let options = view.map(NamespaceView::rollout_options).cloned().unwrap_or_default();
        self.skew = rollout.filter(|_| !options.no_cookie).and_then(|rollout| {
            let scope = Scope {
                cluster_id: shared.cluster_id?,
                namespace: &self.name,
                home: &self.table.home,
                retries_calls: !options.no_retry,
                is_on_hold: !options.diverted.is_empty(),
            };
            let shares = split.as_ref().map(|split| &split.shares);
            Some(SkewProtection::new(&scope, rollout, shares, self.skew.as_ref(), unix_now()))
        });
        let completed = rollout.filter(|it| {
            it.state == RolloutState::Done
                && split.is_some_and(|split| split.shares.of(it.to.as_str()) == Share::ALL)
        });
        self.completed = completed.map(|rollout| (Arc::clone(rollout), options.clone()));
        if let Some((rollout, step)) = completed.zip(self.step.as_ref()) {
            self.table.history.lock().paths.set_version(rollout.to.as_str(), Some(&step.active.meter));
        }
        self.follow_rollout(active, options);
        self.share_history();
    }

    /// Gives the active rollout the history, which a new process may load only after the rollout.
    fn share_history(&self) {
        if let Some(step) = &self.step {
            step.active.meter.set_history(&self.table.history.lock().paths);
        }
    }

    /// An unreadable policy leaves the previous one in effect. Discovery logs it.
    fn set_policy(&mut self, resource: Option<&Resource>, shared: &mut SharedState) {
        if let Ok(policy) = resource.map(decode_policy).transpose() {
            self.policy = Arc::new(policy.unwrap_or_default());
            let is_new_transport = self.configure_transport(shared);
            self.configure_checks(is_new_transport, shared);
        }

        let BalancePolicy { method, affinity, .. } = self.policy.balance;
        let affinity = affinity.zip(shared.cluster_id);
        self.balancing = Balancing {
            method: method.unwrap_or_default(),
            affinity: affinity
                .map(|(source, cluster_id)| SessionAffinity::new(source, cluster_id, &self.name)),
        };
    }

    fn follow_rollout(&mut self, active: Option<&Arc<Rollout>>, options: RolloutOptions) {
        match (active, &mut self.step) {
            (None, _) => self.step = None,
            (Some(rollout), Some(step)) if step.is_of(rollout) => step.update(rollout, options),
            (Some(rollout), _) => {
                let workers = self.table.traffic.workers;
                self.step = Some(RolloutStep::begin(rollout, options, workers, self.step.take()));
            }
        }
    }

    /// Replaces the split. Versions that get a share before they run are awaited, if other nodes serve meanwhile.
    fn set_split(&mut self, split: Option<RoutingSplit>) {
        let before = std::mem::replace(&mut self.split, split);
        let Some(split) = &self.split else { return self.decisions.awaited.clear() };
        if before.as_ref().is_some_and(|before| before.split.shares == split.split.shares) {
            return;
        }

        let was_awaited = std::mem::take(&mut self.decisions.awaited);
        if !self.is_unavailable() {
            let running = self.targets.values().filter(|target| target.is_running());
            let started: BTreeSet<_> =
                running.filter_map(|target| split.position(target.version_name())).collect();
            self.decisions
                .awaited
                .extend((0..split.shares().len()).filter(|position| !started.contains(position)));

            // A version that has served and keeps a share is down, not yet to be started. Others hand nothing over to it.
            let keeps_share = |(version, share): (&ServiceVersion, Share)| {
                let earlier = before.as_ref().and_then(|before| before.position(version.as_str()));
                share > Share::NONE && earlier.is_some_and(|position| !was_awaited.contains(&position))
            };
            if !split.split.shares.iter().any(keeps_share) {
                let had_share =
                    |version: &&str| before.as_ref().is_none_or(|before| before.position(version).is_some());
                let served = self.targets.values().map(Target::version_name).filter(had_share);
                self.decisions.outgoing.extend(served.map(str::to_owned));
            }
        }
        self.decisions.end_handover(&split.shares());
    }

    fn is_unavailable(&self) -> bool {
        matches!(self.table.load().serving, Serving::Unavailable(_))
    }

    /// Adds the requests of the last second to the judgement of the active rollout. Returns its id and a reason if the new version
    /// fails.
    pub(in crate::routing) fn judge(&mut self) -> Option<(Revision, Reason)> {
        self.share_history();
        let step = self.step.as_mut()?;
        Some((step.active.rollout.id, reason::in_namespace(&self.name, step.judge(&self.table.history)?)))
    }

    /// Stops the canary of a rollout from the next [`ServedNamespace::update`] on. Returns the version, unless it is already
    /// stopped or the rollout is not active.
    pub(in crate::routing) fn stop_canary(&mut self, stop: &LocalStop) -> Option<ServiceVersion> {
        self.decisions.stop_canary(stop)
    }

    pub(in crate::routing) fn local_stop(&self) -> Option<&LocalStop> {
        self.decisions.stop()
    }
}
