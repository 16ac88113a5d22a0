//! Turns what the registry and the checks say about a target into the events of its [`Identity`].

use std::time::Duration;

use kenger_types::api::NodeHeard;
use kenger_types::{NodeStatus, silence};
use tokio::time::Instant;

use super::Target;
use crate::routing::nodes::endpoint::Reachability;
use crate::routing::registry_view::{NodeRecord, Origin};
use crate::routing::tables::identity::{Event, Identity};
use crate::routing::tables::selection::Presence;

/// A silent node that does not respond for longer is lost: another process may use its address by now.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(30);

/// What the registry has said about a node.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Confirmation {
    /// The response to a question that was sent at this time.
    Heard(NodeHeard, Instant),
    /// The cluster has a member of release 0.6, so health checks alone decide.
    Unsupported,
}

impl Target {
    pub(in crate::routing::tables) fn identity(&self) -> Identity {
        self.identity
    }

    pub(in crate::routing::tables) fn record(&mut self, event: Event, at: Instant) {
        self.identity = self.identity.after(event, at);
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
            Reachability::Reachable => self.is_another_program(),
            Reachability::Unresponsive => now - self.reachability_since > UNRESPONSIVE_MAX,
            Reachability::Refusing => true,
        };
        if is_gone || self.identity.given_up_at().is_some_and(|at| at <= now) {
            self.record(Event::GivenUp, now);
        }
    }

    /// A sick service responds with 5xx or 429, but keeps its health path.
    fn is_another_program(&self) -> bool {
        self.responds_differently() && matches!(self.check_status(), Some(300..=407))
    }

    fn responds_differently(&self) -> bool {
        self.history.had_expected_status()
            && self.check_status().is_some()
            && self.history.passes(true) == Some(false)
    }

    pub(in crate::routing::tables) fn confirm(&mut self, confirmation: Confirmation) {
        if self.identity.in_doubt_since().is_none() {
            return;
        }

        let is_reachable = !self.endpoint.is_unreachable();
        match confirmation {
            Confirmation::Heard(heard, asked_at) if !heard.is_static => {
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
            Confirmation::Heard(..) | Confirmation::Unsupported => self.record(Event::Reset, Instant::now()),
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

    /// See [`Candidate::lifetime`](crate::routing::tables::selection::Candidate::lifetime).
    pub(super) fn lifetime(&self) -> (u64, u64) {
        // Only those of silent nodes are used, and this spares a table of thousands of targets the cache misses.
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

    pub(in crate::routing::tables) fn is_claimed(&self) -> bool {
        self.identity.presence() == Presence::Claimed
    }

    pub(in crate::routing::tables) fn is_lost(&self) -> bool {
        self.identity == Identity::Lost
    }

    /// Returns true if the node is lost, or is silent and no longer responds to checks with the status that it used to.
    pub(in crate::routing::tables) fn seems_gone(&self) -> bool {
        self.is_lost() || (self.is_silent() && self.responds_differently())
    }
}
