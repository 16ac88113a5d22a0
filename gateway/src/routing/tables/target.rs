//! A target of the health checks: one node of a served namespace, or one address of its host name. Combines what the registry, the
//! checks and the requests report about it.

mod evidence;
mod vote;

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::ErrorKind;
use std::mem::discriminant;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::gateway::{IneffectiveCheck, NodeUse};
use kenger_types::metadata::UNHEALTHY_KEY;
use kenger_types::reason::{self, Reason};
use kenger_types::standing::Standing;
use kenger_types::{HealthPath, Node, NodeStatus, Revision};
use tokio::time::Instant;

pub(crate) use self::evidence::Confirmation;
pub(super) use self::vote::Vote;
use super::decisions::Decisions;
use super::identity::{Event, Identity};
use super::selection::{Candidate, Health, Presence};
use crate::config::HealthConfig;
use crate::routing::nodes::check_history::{CheckHistory, CheckResult};
use crate::routing::nodes::check_schedule::CheckId;
use crate::routing::nodes::endpoint::{Endpoint, Reachability};
use crate::routing::nodes::outlier::OutlierState;
use crate::routing::registry_view::NodeRecord;
use crate::routing::versions::choice::RoutingSplit;
use crate::routing::versions::version_traffic::VersionSlot;

/// The wait before the next check of a node that has failed a check or has become unreachable. It doubles
/// until the node is fit to serve.
const RECHECK_MIN: Duration = Duration::from_millis(100);
/// The longest such wait, so that a node that is ready again serves within a second.
const QUICK_RECHECK_MAX: Duration = Duration::from_millis(800);
/// Limits the exponent. [`RECHECK_MIN`] reaches the configured interval earlier.
const DOUBLINGS_MAX: u32 = 16;
/// A new node gets at least this part of its share.
const SHARE_PERCENT_MIN: u32 = 10;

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

/// The properties of a node that the routing table depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the properties are independent")]
pub(super) struct TableInput {
    accepts_connections: bool,
    pub(in crate::routing) weight: u16,
    is_draining: bool,
    presence: Presence,
    pub(super) is_in_doubt: bool,
    has_ended: bool,
    is_forgotten: bool,
    health: Health,
    has_responded: bool,
    reports_failure: bool,
    is_ejected: bool,
    version: VersionKey,
}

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

    /// Must be called when the transport changes. Failures with the old one no longer make the node unreachable.
    pub(super) fn set_endpoint(&mut self, endpoint: Arc<Endpoint>, config: &HealthConfig) {
        self.endpoint = endpoint;
        self.misses = 0;
        self.update_reachability(config);
    }

    /// Must be called when the request or the accepted statuses of checks change.
    pub(super) fn restart_checks(&mut self, strict: &StrictVersions) {
        self.history.restart(strict.contains(&self.version));
        self.passed_earlier = false;
    }

    /// Records the result of a check. Returns the same as [`Target::next_check_after`].
    pub(in crate::routing) fn record_check(
        &mut self,
        result: CheckResult,
        config: &HealthConfig,
        strict: &StrictVersions,
    ) -> Option<Duration> {
        let has_responded = result.is_response();
        match result {
            CheckResult::Status(_) | CheckResult::Grpc(_) | CheckResult::Connected => {
                self.endpoint.record_success(true);
            }
            // `NotFound`: the name has no address, so the machine or container may be gone for good.
            CheckResult::TlsFailed(_) | CheckResult::LocalError(ErrorKind::NotFound) => {
                self.endpoint.record_failure(config.fall);
            }
            CheckResult::NoConnection(ErrorKind::TimedOut) => {
                self.endpoint.record_failure(config.fall);
                self.endpoint.record_interruption();
            }
            CheckResult::NoConnection(why) => self.endpoint.record_connect_error(why),
            CheckResult::Barred(..) => self.endpoint.record_connect_error(ErrorKind::ConnectionRefused),
            // Perhaps only the health path hangs. If requests get no response either, they are counted there.
            CheckResult::NoResponse(_) | CheckResult::TlsTimeout | CheckResult::LocalError(_) => {}
        }
        self.update_reachability(config);

        let now = Instant::now();
        if self.history.add(result, config) {
            self.record(Event::CheckFailed, now);
        }
        if has_responded {
            self.checked_at = now;
            self.has_responded = true;
        }
        self.review_check(config);
        if self.health(strict) >= Health::Starting {
            self.misses += 1;
        }
        self.next_check_after(config, strict)
    }

    /// Reads the state of the endpoint. Returns whether the state of the node has changed.
    pub(in crate::routing) fn update_reachability(&mut self, config: &HealthConfig) -> bool {
        let identity_before = discriminant(&self.identity);
        let before = std::mem::replace(&mut self.reachability, self.endpoint.reachability());
        if (before == Reachability::Reachable) != (self.reachability == Reachability::Reachable) {
            let was_steady = self.reachability_since.elapsed() >= config.interval;
            self.reachability_since = Instant::now();
            (self.is_trusted, self.is_new) = (!config.is_on, true);
            if before == Reachability::Reachable {
                self.misses = if was_steady { 1 } else { self.misses + 1 };
                // When the address responds again, it may belong to another process.
                self.passed_earlier = self.used_to_pass();
                let last = self.history.last.take();
                self.history = CheckHistory { last, ..CheckHistory::default() };
            }
        }
        if let Some(cause) = self.endpoint.take_interruption() {
            let last_response = self.endpoint.last_response().max(self.checked_at);
            self.record(Event::Interrupted { cause, last_response }, Instant::now());
        }
        self.update_lost();
        (before, identity_before) != (self.reachability, discriminant(&self.identity))
    }

    /// Returns the wait before the next check, or `None` if no check is needed.
    pub(super) fn next_check_after(
        &self,
        config: &HealthConfig,
        strict: &StrictVersions,
    ) -> Option<Duration> {
        // If active checks are off, only unreachable and silent nodes are checked.
        let is_fine = self.identity.is_online() && self.reachability == Reachability::Reachable;
        if self.is_lost() || (is_fine && !config.is_on) {
            return None;
        }
        let doubled = RECHECK_MIN * (1 << self.misses.saturating_sub(1).min(DOUBLINGS_MAX));
        let doubled = doubled.min(config.interval);
        Some(match self.health(strict) {
            Health::Healthy | Health::Unhealthy if self.history.is_settled() => config.interval,
            Health::Healthy | Health::Unhealthy => RECHECK_MIN.min(config.interval),
            Health::Unreachable if self.backs_off() => doubled,
            Health::Starting | Health::Unreachable => doubled.min(QUICK_RECHECK_MAX),
        })
    }

    /// Returns whether an unreachable node is checked ever more rarely: it is offline, or it passes checks only to break further
    /// requests. The check of a name looks it up, and its container may be back at another address.
    fn backs_off(&self) -> bool {
        self.reachability == Reachability::Unresponsive
            && !self.endpoint.is_named
            && (self.is_silent() || self.history.last.as_ref().is_some_and(CheckResult::is_response))
    }

    /// Returns whether nothing suggests a problem, so that the next check is mere routine.
    pub(super) fn is_steady(&self, strict: &StrictVersions) -> bool {
        self.identity.is_online() && self.health(strict) == Health::Healthy && self.history.is_settled()
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.reachability == Reachability::Reachable
    }

    /// A connection that is closed without a response to a check does not count: a port forwarder does that for a dead process.
    fn accepts_connections(&self) -> bool {
        match (self.reachability, &self.history.last) {
            (Reachability::Reachable, _)
            | (_, Some(CheckResult::NoResponse(ErrorKind::TimedOut) | CheckResult::TlsTimeout)) => true,
            (Reachability::Unresponsive, last) => last.as_ref().is_some_and(CheckResult::is_response),
            (Reachability::Refusing, _) => false,
        }
    }

    /// Returns whether a process is known to listen at the node's address.
    pub(super) fn is_running(&self) -> bool {
        self.is_reachable() && (self.is_trusted || self.history.last.is_some())
    }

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

    pub(super) fn table_input(&self, strict: &StrictVersions) -> TableInput {
        TableInput {
            accepts_connections: self.accepts_connections(),
            weight: self.weight,
            is_draining: self.is_draining,
            presence: self.identity.presence(),
            is_in_doubt: self.identity.in_doubt_since().is_some(),
            has_ended: self.identity.has_ended(),
            is_forgotten: self.identity.is_forgotten(),
            health: self.health(strict),
            has_responded: self.has_responded,
            reports_failure: self.reports_failure,
            is_ejected: self.is_ejected(),
            version: self.version,
        }
    }

    /// Returns the node for the next table. `slow_start` is zero if no other node serves yet.
    pub(super) fn candidate(
        &self,
        strict: &StrictVersions,
        slow_start: Duration,
        split: Option<&RoutingSplit>,
        decisions: &Decisions,
        now: Instant,
    ) -> Candidate<'_> {
        let TableInput { weight, is_draining, presence, health, is_ejected, .. } = self.table_input(strict);
        let share_percent = self.share_percent(slow_start);
        let version = self.version_name();
        let position = split.map_or(Some(0), |split| split.position(version));
        let (endpoint, version_slot) = (&self.endpoint, self.version_slot);
        Candidate {
            endpoint,
            weight,
            addresses: 1,
            is_replica: false,
            presence,
            lifetime: self.lifetime(),
            health,
            reports_failure: self.reports_failure,
            is_draining,
            is_ejected,
            returns_errors: self.outlier.returns_errors(now),
            share_percent,
            version,
            position,
            version_slot,
            accepts_connections: self.accepts_connections(),
            side: decisions.side(version),
            role: decisions.role(version),
            is_withheld: position.is_none() && decisions.standings.of(version) == Standing::Withheld,
            is_outgoing: decisions.outgoing.contains(version),
            is_awaited: position.is_some_and(|position| decisions.awaited.contains(&position)),
        }
    }

    /// Returns the part of its weight by which the node gets requests. It grows with the time.
    fn share_percent(&self, slow_start: Duration) -> u32 {
        let served = match self.joined_at {
            _ if self.is_new => Duration::ZERO,
            None => return 100,
            Some(joined_at) => joined_at.elapsed(),
        };
        if served >= slow_start {
            return 100;
        }
        let percent = served.as_millis() * 100 / slow_start.as_millis().max(1);
        u32::try_from(percent).unwrap_or(100).clamp(SHARE_PERCENT_MIN, 100)
    }

    /// Must be called when the node serves. Returns true if it gets its full share later.
    pub(super) fn set_serving(&mut self, slow_start: Duration) -> bool {
        if std::mem::take(&mut self.is_new) {
            self.joined_at = (!slow_start.is_zero()).then(Instant::now);
        }
        self.joined_at = self.joined_at.filter(|joined_at| joined_at.elapsed() < slow_start);
        self.joined_at.is_some()
    }

    pub(super) fn is_ejected(&self) -> bool {
        self.outlier.ejection().is_some()
    }

    /// Returns the status of the response to the last health check.
    pub(super) fn check_status(&self) -> Option<u16> {
        if let Some(CheckResult::Status(status)) = self.history.last { Some(status) } else { None }
    }

    /// Returns the node's check if it passes only because any status below 500 is accepted.
    pub(super) fn ineffective_check(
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

    pub(super) fn is_draining(&self) -> bool {
        self.is_draining
    }

    pub(super) fn is_serving(&self) -> bool {
        self.is_serving
    }

    /// Records whether the new table contains the node. Returns true if it is a draining node that did not serve before.
    pub(super) fn is_needed_again(&mut self, is_serving: bool) -> bool {
        !std::mem::replace(&mut self.is_serving, is_serving) && is_serving && self.is_draining
    }

    /// Must be called when the node serves because it is fit to.
    pub(super) fn set_trusted(&mut self) {
        self.is_trusted = true;
    }

    pub(super) fn node_health(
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
    pub(super) fn node_use(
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
    pub(super) fn rank(&self, strict: &StrictVersions) -> impl Ord + use<> {
        (self.is_lost(), self.awaits_heartbeat(), self.health(strict), self.is_ejected())
    }

    /// Returns why it is not fit to serve, unless it only waits for its first check.
    pub(super) fn known_failure(&self, strict: &StrictVersions) -> Option<Reason> {
        let health = self.health(strict);
        self.failure(health).filter(|_| health != Health::Starting || self.history.last.is_some())
    }

    /// Returns the version in the node's metadata; empty if it has none.
    pub(super) fn version_name(&self) -> &str {
        self.node.metadata.version().unwrap_or_default()
    }

    /// Returns whether the node has become healthy or unhealthy since the last log line about it. The caller
    /// must log the change.
    pub(super) fn must_log(&mut self, health: Health) -> bool {
        let is_unchecked = health == Health::Starting && self.history.last.is_none();
        let is_unhealthy =
            self.is_ejected() || self.awaits_heartbeat() || (health != Health::Healthy && !is_unchecked);
        is_unhealthy != std::mem::replace(&mut self.is_logged_as_unhealthy, is_unhealthy)
    }
}

fn reports_failure(node: &Node) -> bool {
    node.metadata.get(UNHEALTHY_KEY) == Some("true")
}

/// Returns the weight of a node, also of a draining one.
fn weight(node: &Node) -> u16 {
    node.draining_weight.unwrap_or(node.weight).get()
}
