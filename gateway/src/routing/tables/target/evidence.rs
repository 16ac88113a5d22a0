//! Turns what the registry and the checks say about a target into the events of its [`Identity`].

use std::io::ErrorKind;
use std::time::Duration;

use kenger_types::api::NodeHeard;
use kenger_types::policy::Protocol;
use kenger_types::{NodeStatus, silence};
use tokio::time::Instant;

use super::Target;
use crate::config::HealthConfig;
use crate::routing::nodes::check_history::CheckResult;
use crate::routing::nodes::endpoint::Reachability;
use crate::routing::registry_view::{NodeRecord, Origin};
use crate::routing::tables::identity::{Event, Identity};
use crate::routing::tables::selection::Presence;

/// A silent node that does not respond for longer is lost: another process may use its address by now.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(30);

/// What the registry has said about a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Confirmation {
    pub(crate) heard: NodeHeard,
    /// When the question was sent.
    pub(crate) asked_at: Instant,
}

impl Target {
    pub(in crate::routing::tables) fn identity(&self) -> Identity {
        self.identity
    }

    pub(in crate::routing::tables) fn record(&mut self, event: Event, at: Instant) {
        if self.is_static && matches!(event, Event::Interrupted { .. }) {
            return;
        }
        self.identity = self.identity.after(event, at);
        self.awaits_check |= matches!(event, Event::Interrupted { .. });
    }

    /// Records what the last check says about who has the address.
    pub(super) fn review_check(&mut self, config: &HealthConfig) {
        let Some(result) = &self.history.last else { return };
        let has_responded = result.is_response();
        let has_connected = !matches!(result, CheckResult::NoConnection(_));
        // Requests must not keep waiting for a health path that hangs.
        let hangs = matches!(result, CheckResult::NoResponse(ErrorKind::TimedOut) | CheckResult::TlsTimeout);

        if result.is_expected(config) {
            self.record(Event::CheckPassed, Instant::now());
        } else if self.used_to_pass() && self.has_foreign_status() {
            self.record(Event::ForeignResponse, Instant::now());
        }
        if has_responded && self.identity == Identity::Confirmed {
            // This is the node itself, and its new version may have no health path.
            self.passed_earlier = false;
        }
        self.awaits_check &= !(has_responded || hangs);

        self.update_lost();
        self.publish_identity(config);
        if has_connected {
            self.endpoint.finish_check();
        }
    }

    /// Tells the endpoint what new connections must know, whatever table their request has read.
    pub(in crate::routing::tables) fn publish_identity(&self, config: &HealthConfig) {
        let checks_get_status = config.is_on && self.endpoint.transport.protocol != Protocol::Tcp;
        let is_doubted = self.identity.presence() == Presence::Doubted;

        self.endpoint.set_ended(self.identity.has_ended());
        self.endpoint.set_excluded(self.is_claimed() || self.is_lost());
        self.endpoint
            .set_unchecked(is_doubted && self.awaits_check && checks_get_status && self.used_to_pass());
    }

    pub(super) fn update_presence(&mut self, known: &NodeRecord) {
        let now = Instant::now();
        let is_new = known.node.id != self.node.id;
        if is_new || (known.is_online() && !self.identity.is_online()) {
            self.record(Event::Reset, now);
            if is_new || self.endpoint.is_unreachable() {
                self.endpoint.expect_start();
            }
        }

        self.is_static = known.is_static && known.is_online();
        if self.is_static {
            self.record(Event::Reset, now);
        }

        let event = match (known.origin, known.node.status) {
            (Origin::Listed, NodeStatus::Online) => return,
            (Origin::Inherited, NodeStatus::Online) => {
                let seconds = self.ttl_seconds().unwrap_or(silence::USUAL_TTL_SECONDS);
                Event::Unlisted { ttl: Duration::from_secs(seconds) }
            }
            (origin, _) => Event::Offline { is_forgotten: origin == Origin::Forgotten },
        };
        self.record(event, now);
        self.update_lost();
    }

    /// Marks a silent node as lost if another process may use its address by now.
    pub(in crate::routing::tables) fn update_lost(&mut self) {
        if !self.is_silent() {
            return;
        }

        let now = Instant::now();
        let is_gone = match self.reachability {
            Reachability::Reachable => self.responds_differently() && self.has_foreign_status(),
            Reachability::Unresponsive => now - self.reachability_since > UNRESPONSIVE_MAX,
            Reachability::Refusing => true,
        };
        if is_gone || self.identity.given_up_at().is_some_and(|at| at <= now) {
            self.record(Event::GivenUp, now);
        }
    }

    /// Returns whether the last check got a status that suggests another program: a redirect, a demand to log in, or a rejection
    /// of the path or the host. A service that is only broken or overloaded responds with 408, 429 or 5xx instead.
    fn has_foreign_status(&self) -> bool {
        matches!(self.check_status(), Some(300..=407))
    }

    /// Returns whether the node used to respond to checks with the expected status, and now keeps sending another one.
    fn responds_differently(&self) -> bool {
        self.used_to_pass() && self.check_status().is_some() && self.history.passes(true) == Some(false)
    }

    pub(in crate::routing::tables) fn used_to_pass(&self) -> bool {
        self.passed_earlier || self.history.had_expected_status()
    }

    /// Adopts that an earlier process of this gateway has seen the node pass its checks.
    pub(in crate::routing::tables) fn restore_passed(&mut self) {
        self.passed_earlier = true;
    }

    pub(in crate::routing::tables) fn confirm(&mut self, confirmation: Confirmation) {
        if self.identity.in_doubt_since().is_none() {
            return;
        }

        let is_reachable = !self.endpoint.is_unreachable();
        let Confirmation { heard, asked_at } = confirmation;
        if heard.is_static {
            self.record(Event::Reset, Instant::now());
        } else {
            for (event, ms_ago) in [
                (Event::Registration, heard.registered_ms_ago),
                (Event::Heartbeat { is_reachable }, heard.heard_ms_ago),
                (Event::Claim, heard.claimed_ms_ago),
            ] {
                if let Some(at) = ms_ago.and_then(|ms| asked_at.checked_sub(Duration::from_millis(ms))) {
                    self.record(event, at);
                }
            }
        }
        if self.identity == Identity::Confirmed && !is_reachable {
            self.endpoint.expect_start();
        }
    }

    /// Takes over what is known about the whole node from the best of its earlier targets.
    pub(in crate::routing::tables) fn succeed(&mut self, earlier: &Self) {
        // The first lookup of a name changes nothing about its node.
        if earlier.awaits_first_lookup() {
            self.identity = earlier.identity;
            self.passed_earlier = earlier.passed_earlier;
            self.awaits_check = earlier.awaits_check;
            self.is_trusted = earlier.is_trusted;
            self.is_new = earlier.is_new;
            self.joined_at = earlier.joined_at;
        } else {
            self.identity = earlier.identity.at_new_address();
        }
    }

    pub(in crate::routing::tables) fn awaits_first_lookup(&self) -> bool {
        self.endpoint.address.is_none() && self.is_reachable()
    }

    pub(super) fn awaits_heartbeat(&self) -> bool {
        self.identity.in_doubt_since().is_some() && !self.is_serving
    }

    /// Returns from when to when a silent node ran, in milliseconds since 1970. The weights of silent nodes are added only if these
    /// times overlap. Every other node gets an unlimited range.
    pub(super) fn lifetime(&self) -> (u64, u64) {
        // Nothing reads the range of other nodes. Computing it would follow the pointer to `node` for each of thousands of targets.
        if !self.is_silent() {
            return (0, u64::MAX);
        }

        let node = &self.node;
        let offline_ms =
            if node.status == NodeStatus::Offline { node.updated_at.unix_ms() } else { u64::MAX };
        silence::lifetime(node.created_at.unix_ms(), offline_ms, self.ttl_seconds()).into_inner()
    }

    fn ttl_seconds(&self) -> Option<u64> {
        self.node.ttl_seconds.map(|ttl| ttl.get().into())
    }

    pub(super) fn is_silent(&self) -> bool {
        self.identity.presence() == Presence::Silent
    }

    /// Returns whether a claim or a response shows that another program has the address of an online node.
    pub(in crate::routing::tables) fn is_claimed(&self) -> bool {
        self.identity.presence() == Presence::Claimed
    }

    pub(in crate::routing::tables) fn is_foreign(&self) -> bool {
        matches!(self.identity, Identity::Foreign(_))
    }

    pub(in crate::routing::tables) fn is_lost(&self) -> bool {
        self.identity == Identity::Lost
    }

    /// Returns true if the node is lost, or is silent and no longer responds to checks with the status that it used to.
    pub(in crate::routing::tables) fn seems_gone(&self) -> bool {
        self.is_lost() || (self.is_silent() && self.responds_differently())
    }
}
