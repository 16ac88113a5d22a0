//! A target of the health checks: one node of a served namespace, or one address of its host name. Combines what the registry, the
//! checks and the requests report about it.

mod candidate;
mod checks;
mod evidence;
mod report;
mod vote;

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use kenger_types::metadata::UNHEALTHY_KEY;
use kenger_types::{HealthPath, Node, Revision};
use tokio::time::Instant;

pub(super) use self::candidate::TableInput;
pub(crate) use self::evidence::Confirmation;
pub(crate) use self::report::NodeHealth;
pub(super) use self::vote::Vote;
use super::identity::Identity;
use super::selection::Health;
use crate::config::HealthConfig;
use crate::routing::nodes::check_history::CheckHistory;
use crate::routing::nodes::check_schedule::CheckId;
use crate::routing::nodes::endpoint::{Endpoint, Reachability};
use crate::routing::nodes::outlier::OutlierState;
use crate::routing::registry_view::NodeRecord;
use crate::routing::versions::version_traffic::VersionSlot;

/// Identifies a version of a service with its health path, as a hash. Nodes with the same key should respond
/// alike to health checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct VersionKey(u64);

impl VersionKey {
    fn new(node: &Node, path: &HealthPath) -> Self {
        let mut hasher = DefaultHasher::new();
        (path, node.metadata.version()).hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// The versions of which at least one node has responded to a check with the expected status. All nodes of
/// these versions must do so.
pub(super) type StrictVersions = HashSet<VersionKey>;

#[derive(Debug)]
pub(super) struct Target {
    pub(in crate::routing) node: Arc<Node>,
    pub(in crate::routing) path: HealthPath,
    pub(in crate::routing) endpoint: Arc<Endpoint>,
    /// The counters of its version.
    pub(super) version_slot: VersionSlot,
    pub(in crate::routing) check: CheckId,
    pub(in crate::routing) outlier: OutlierState,
    /// Copied from `node`, because a table is built from thousands of targets. For a draining node, the weight that it has
    /// if no other node can serve.
    weight: u16,
    is_draining: bool,
    reports_failure: bool,
    version: VersionKey,
    identity: Identity,
    /// The registry lists the node as static. No heartbeat could end a doubt about it, so none begins.
    is_static: bool,
    history: CheckHistory,
    /// It responded to checks with the expected status before `history` was last reset by an outage.
    passed_earlier: bool,
    /// No check has shown who is at the address since it was last interrupted.
    awaits_check: bool,
    /// It has responded to a check since its last registration.
    has_responded: bool,
    /// See [`NodeRecord::registered_at`].
    registered_at: Revision,
    /// When it last responded to a check, or else when it was added.
    checked_at: Instant,
    /// The state of the endpoint at the last call of [`Target::update_reachability`].
    reachability: Reachability,
    /// The node became reachable or unreachable at this time.
    reachability_since: Instant,
    /// The node counts as healthy until it fails a check, because it has served since it was registered or
    /// was last unreachable, or because checks are off.
    is_trusted: bool,
    /// It has not served since it was registered or was last unreachable. Then the first requests may take longer,
    /// because caches are empty and code is not compiled yet.
    is_new: bool,
    /// The current table of the namespace selects it. It may be ejected.
    is_serving: bool,
    /// It began to serve beside others at this time, and gets its full share later.
    joined_at: Option<Instant>,
    /// Counts checks in a row after which the node was not fit to serve, and quick changes to unreachable.
    /// The wait before the next check grows with it.
    misses: u32,
    /// The last log line about the node said that it is unhealthy.
    is_logged_as_unhealthy: bool,
}

impl Target {
    pub(in crate::routing) fn new(
        known: &NodeRecord,
        path: &HealthPath,
        (endpoint, version_slot): (Arc<Endpoint>, VersionSlot),
        check: CheckId,
        config: &HealthConfig,
    ) -> Self {
        let mut new = Self {
            node: Arc::clone(&known.node),
            path: path.clone(),
            check,
            outlier: OutlierState::default(),
            weight: weight(&known.node),
            is_draining: known.node.draining_weight.is_some(),
            reports_failure: reports_failure(&known.node),
            version: VersionKey::new(&known.node, path),
            identity: Identity::Confirmed,
            is_static: false,
            history: CheckHistory::default(),
            passed_earlier: false,
            awaits_check: false,
            has_responded: false,
            registered_at: known.registered_at,
            checked_at: Instant::now(),
            reachability: endpoint.reachability(),
            reachability_since: Instant::now(),
            is_trusted: !config.is_on,
            is_new: true,
            is_serving: false,
            joined_at: None,
            misses: 0,
            is_logged_as_unhealthy: false,
            endpoint,
            version_slot,
        };
        new.update_presence(known);
        new
    }

    /// Applies the state of the registry. Returns whether the node has changed.
    pub(in crate::routing) fn update(
        &mut self,
        known: &NodeRecord,
        path: &HealthPath,
        config: &HealthConfig,
    ) -> bool {
        let before = self.identity;
        self.update_presence(known);
        if before.is_online() && self.node.id != known.node.id {
            // It deregistered and registered again: this is a new process, which may not be ready.
            (self.history, self.is_trusted) = (CheckHistory::default(), !config.is_on);
            self.is_new = true;
            self.passed_earlier = false;
            self.outlier = OutlierState::default();
        }
        if self.node.id != known.node.id || self.registered_at < known.registered_at {
            self.has_responded = false;
            self.registered_at = known.registered_at;
        }
        if *path != self.path {
            // Results for the old path say nothing about the new one.
            (self.path, self.history) = (path.clone(), CheckHistory::default());
            self.passed_earlier = false;
        } else if self.identity.presence() == before.presence() && self.node == known.node {
            return false;
        }
        if self.node.metadata.version() != known.node.metadata.version() {
            self.outlier = OutlierState::default();
        } else if self.weight != weight(&known.node) {
            self.outlier.discard_samples();
        }
        self.node = Arc::clone(&known.node);
        (self.weight, self.version) = (weight(&self.node), VersionKey::new(&self.node, path));
        self.is_draining = self.node.draining_weight.is_some();
        self.reports_failure = reports_failure(&self.node);
        true
    }

    /// Returns whether nothing suggests a problem, so that the next check is mere routine.
    pub(super) fn is_steady(&self, strict: &StrictVersions) -> bool {
        self.identity.is_online() && self.health(strict) == Health::Healthy && self.history.is_settled()
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.reachability == Reachability::Reachable
    }

    /// Returns whether a process is known to listen at the node's address.
    pub(super) fn is_running(&self) -> bool {
        self.is_reachable() && (self.is_trusted || self.history.last.is_some())
    }

    /// Returns whether it is known if the node can serve.
    pub(in crate::routing) fn is_assessed(&self, config: &HealthConfig) -> bool {
        !config.is_on || self.is_lost() || !self.is_reachable() || self.history.is_settled()
    }

    /// Returns its version if the node has ever responded to a check with the expected status.
    pub(super) fn strict_version(&self) -> Option<VersionKey> {
        self.history.had_expected_status().then_some(self.version)
    }

    /// Nodes of strict versions must respond with the expected status. For all others, any status below 500
    /// is good, because their service may not have the health path.
    fn health(&self, strict: &StrictVersions) -> Health {
        match self.history.passes(strict.contains(&self.version)) {
            _ if self.reachability != Reachability::Reachable => Health::Unreachable,
            _ if self.is_foreign() => Health::Starting,
            Some(false) if self.is_trusted => Health::Unhealthy,
            None if !self.is_trusted => Health::Starting,
            Some(false) => Health::Starting,
            _ if self.reports_failure || self.identity.has_failed_while_silent() => Health::Unhealthy,
            Some(true) | None => Health::Healthy,
        }
    }

    pub(super) fn is_ejected(&self) -> bool {
        self.outlier.ejection().is_some()
    }

    pub(super) fn is_draining(&self) -> bool {
        self.is_draining
    }

    /// Returns the version in the node's metadata; empty if it has none.
    pub(super) fn version_name(&self) -> &str {
        self.node.metadata.version().unwrap_or_default()
    }
}

fn reports_failure(node: &Node) -> bool {
    node.metadata.get(UNHEALTHY_KEY) == Some("true")
}

/// Returns the weight of a node, also of a draining one.
fn weight(node: &Node) -> u16 {
    node.draining_weight.unwrap_or(node.weight).get()
}
