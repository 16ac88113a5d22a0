//! Describes a target's health to the admin API, the log and the leader.

use std::net::IpAddr;
use std::sync::Arc;

use kenger_types::gateway::{IneffectiveCheck, NodeUse};
use kenger_types::reason::{self, Reason};
use kenger_types::{HealthPath, Node, NodeStatus};

use super::{StrictVersions, Target};
use crate::config::HealthConfig;
use crate::routing::nodes::check_history::CheckResult;
use crate::routing::tables::selection::Health;
use crate::routing::versions::choice::RoutingSplit;

/// The health of a node as the admin API and the log show it.
#[derive(Debug, Clone)]
pub(crate) struct NodeHealth {
    pub(crate) node: Arc<Node>,
    /// Present if the node has a host name with an address.
    pub(crate) ip: Option<IpAddr>,
    /// The health of each address if the name has several. The other fields then describe the best one.
    pub(crate) addresses: Vec<NodeHealth>,
    pub(crate) health_path: HealthPath,
    pub(crate) is_healthy: bool,
    /// The reason why the node gets no traffic, or may soon get none.
    pub(crate) reason: Option<String>,
    pub(crate) is_ejected: bool,
    /// The status of the response to its last health check.
    pub(crate) check_status: Option<u16>,
    pub(crate) ineffective_check: Option<IneffectiveCheck>,
}

impl Target {
    /// Returns why the node is no evidence that its version is healthy. Unlike routing, this never trusts an unchecked node.
    pub(in crate::routing) fn problem(
        &self,
        strict: &StrictVersions,
        config: &HealthConfig,
    ) -> Option<Reason> {
        let passes = self.history.passes(strict.contains(&self.version));
        match self.health(strict) {
            Health::Healthy if self.is_lost() => Some(reason::no_heartbeats()),
            Health::Healthy if self.weight == 0 => Some(reason::zero_weight()),
            Health::Healthy if config.is_on && passes.is_none() => self.failure(Health::Starting),
            health => self.failure(health),
        }
    }

    /// Returns the status of the response to the last health check.
    pub(in crate::routing::tables) fn check_status(&self) -> Option<u16> {
        if let Some(CheckResult::Status(status)) = self.history.last { Some(status) } else { None }
    }

    /// Returns the node's check if it passes only because any status below 500 is accepted.
    pub(in crate::routing::tables) fn ineffective_check(
        &self,
        strict: &StrictVersions,
        config: &HealthConfig,
    ) -> Option<IneffectiveCheck> {
        let expected = config.expected_status;
        let status =
            self.check_status().filter(|status| !config.expects(*status) && config.tolerates(*status))?;
        let is_lenient = self.is_reachable() && !self.is_foreign() && !strict.contains(&self.version);
        is_lenient.then(|| IneffectiveCheck::new(self.node.ns.clone(), self.path.clone(), status, expected))
    }

    pub(in crate::routing::tables) fn node_health(
        &self,
        strict: &StrictVersions,
        split: Option<&RoutingSplit>,
        config: &HealthConfig,
    ) -> NodeHealth {
        let health = self.health(strict);
        let silence = match self.node.status {
            _ if self.identity.is_online() => None,
            NodeStatus::Offline => Some(format!("no heartbeats since {}", self.node.updated_at)),
            NodeStatus::Online => Some("not registered yet with the new registry".to_owned()),
        };
        let failure = self.failure(health).map(|failure| failure.to_string());
        let is_held = split.is_some_and(|split| split.position(self.version_name()).is_none());
        let held = is_held.then(|| "standby: the split has no share for its version".to_owned());
        let reasons: Vec<_> = [held, silence, failure].into_iter().flatten().collect();
        NodeHealth {
            node: Arc::clone(&self.node),
            ip: self.endpoint.address.filter(|_| self.endpoint.is_named).map(|address| address.ip()),
            addresses: Vec::new(),
            health_path: self.path.clone(),
            is_healthy: health == Health::Healthy
                && !self.is_lost()
                && !self.is_ejected()
                && !self.awaits_heartbeat(),
            reason: (!reasons.is_empty()).then(|| reasons.join("; ")),
            is_ejected: self.is_ejected(),
            check_status: self.check_status(),
            ineffective_check: self.ineffective_check(strict, config),
        }
    }

    /// Returns the reason why a node with this health is not fit to serve.
    fn failure(&self, health: Health) -> Option<Reason> {
        if let Some(ejection) = self.outlier.ejection() {
            return Some(ejection.describe());
        }
        if self.is_foreign() {
            return Some(reason::another_program_responds(&self.path));
        }
        if self.is_claimed() {
            return Some(reason::address_claimed());
        }
        if health == Health::Healthy && self.awaits_heartbeat() {
            return Some(reason::awaiting_heartbeat());
        }
        (health != Health::Healthy).then(|| match &self.history.last {
            None | Some(CheckResult::Status(_) | CheckResult::Grpc(_)) if health == Health::Unreachable => {
                reason::node_unreachable()
            }
            _ if self.reports_failure && health == Health::Unhealthy => reason::own_check_fails(),
            None => reason::not_checked_yet(),
            Some(_) if self.identity.has_failed_while_silent() => reason::failed_while_silent(),
            Some(last) => last.describe(&self.path, self.endpoint.transport.protocol),
        })
    }

    /// Returns how the gateway uses the node, and its problem. `None` if the registry can assume both: the node is idle,
    /// and fit to serve or lost.
    pub(in crate::routing::tables) fn node_use(
        &self,
        strict: &StrictVersions,
        in_flight: u64,
    ) -> Option<(NodeUse, Option<Reason>)> {
        let problem = if self.identity.is_online() { self.failure(self.health(strict)) } else { None };
        let is_notable = in_flight > 0 || problem.is_some() || self.is_silent();
        let node = NodeUse { id: self.node.id, in_flight, problem: problem.as_ref().map(Reason::to_string) };
        is_notable.then_some((node, problem))
    }

    /// Orders the addresses of a node from the best to the worst.
    pub(in crate::routing::tables) fn rank(&self, strict: &StrictVersions) -> impl Ord + use<> {
        (self.is_lost(), self.awaits_heartbeat(), self.health(strict), self.is_ejected())
    }

    /// Returns why it is not fit to serve, unless it only waits for its first check.
    pub(in crate::routing::tables) fn known_failure(&self, strict: &StrictVersions) -> Option<Reason> {
        let health = self.health(strict);
        self.failure(health).filter(|_| health != Health::Starting || self.history.last.is_some())
    }

    /// Returns whether the node has become healthy or unhealthy since the last log line about it. The caller
    /// must log the change.
    pub(in crate::routing::tables) fn must_log(&mut self, health: Health) -> bool {
        let is_unchecked = health == Health::Starting && self.history.last.is_none();
        let is_unhealthy =
            self.is_ejected() || self.awaits_heartbeat() || (health != Health::Healthy && !is_unchecked);
        is_unhealthy != std::mem::replace(&mut self.is_logged_as_unhealthy, is_unhealthy)
    }
}
