//! Follows whether a target's address still belongs to its node.

use std::time::Duration;

use kenger_types::{NodeStatus, silence};
use tokio::time::Instant;

use super::Target;
use crate::routing::nodes::endpoint::{Interruption, Reachability};
use crate::routing::registry_view::{NodeRecord, Origin};
use crate::routing::tables::doubt::{Confirmation, Doubt};
use crate::routing::tables::selection::Presence;

/// A silent node that does not respond for longer is lost: another process may use its address by now.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(30);
/// So is a silent node in whose place others have served for this long. Otherwise a program that has taken its address between two
/// checks would get the requests whenever those others restart.
const REPLACED_MAX: Duration = Duration::from_secs(600);

impl Target {
    pub(super) fn update_presence(&mut self, known: &NodeRecord) {
        let has_returned = known.is_online() && self.presence != Presence::Online;
        if has_returned || known.node.id != self.node.id {
            self.presence = Presence::Online;
            self.doubt = None;
            self.replaced_since = None;
            self.has_failed_while_silent = false;
            if known.node.id != self.node.id || self.endpoint.is_unreachable() {
                self.endpoint.expect_start();
            }
        }

        self.is_forgotten = known.origin == Origin::Forgotten;
        if !known.is_online() && self.presence == Presence::Online {
            self.presence = if self.doubt.take().is_some() { Presence::Lost } else { Presence::Silent };
            self.update_lost();
        }
    }

    /// Marks a silent node as lost if another process may use its address by now.
    pub(in crate::routing::tables) fn update_lost(&mut self) {
        if self.presence != Presence::Silent {
            return;
        }

        let is_gone = match self.reachability {
            Reachability::Reachable => self.is_another_program(),
            Reachability::Unresponsive => self.reachability_since.elapsed() > UNRESPONSIVE_MAX,
            Reachability::Refusing => true,
        };
        if is_gone || self.given_up_at().is_some_and(|at| at <= Instant::now()) {
            self.presence = Presence::Lost;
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

    /// Records who serves by a new table. Returns the time at which [`Target::update_lost`] must be called.
    pub(in crate::routing::tables) fn record_replacement(
        &mut self,
        is_left_out: bool,
        has_online_sibling: bool,
    ) -> Option<Instant> {
        let is_replaced =
            self.presence == Presence::Silent && has_online_sibling && (is_left_out || self.is_forgotten);
        self.replaced_since = is_replaced.then(|| self.replaced_since.unwrap_or_else(Instant::now));
        self.given_up_at()
    }

    fn given_up_at(&self) -> Option<Instant> {
        Some(self.replaced_since? + REPLACED_MAX)
    }

    pub(in crate::routing::tables) fn interrupt(&mut self, cause: Interruption, at: Instant) {
        if self.presence == Presence::Online {
            self.doubt.get_or_insert(Doubt::new(cause, at)).add(cause, at);
        } else if cause == Interruption::Ended {
            self.presence = Presence::Lost;
        }
    }

    pub(in crate::routing::tables) fn confirm(&mut self, confirmation: Confirmation) {
        let is_reachable = !self.endpoint.is_unreachable();
        if self.doubt.take_if(|doubt| doubt.settle(confirmation, is_reachable)).is_some() && !is_reachable {
            self.endpoint.expect_start();
        }
    }

    /// Takes over what is known about the whole node from the best of its earlier targets.
    pub(in crate::routing::tables) fn succeed(&mut self, earlier: &Self) {
        self.presence = earlier.presence;
        self.replaced_since = earlier.replaced_since;

        // The first lookup of a name changes nothing about its node.
        if earlier.endpoint.address.is_none() && earlier.is_reachable() {
            self.doubt = earlier.doubt;
            self.is_trusted = earlier.is_trusted;
            self.is_new = earlier.is_new;
            self.joined_at = earlier.joined_at;
        }
    }

    pub(super) fn routing_presence(&self) -> Presence {
        self.doubt.map_or(self.presence, |doubt| doubt.presence(self.is_reachable()))
    }

    pub(super) fn awaits_heartbeat(&self) -> bool {
        self.doubt.is_some() && !self.is_serving
    }

    pub(in crate::routing::tables) fn in_doubt_since(&self) -> Option<Instant> {
        Some(self.doubt?.since)
    }

    /// See [`Candidate::lifetime`](crate::routing::tables::selection::Candidate::lifetime).
    pub(super) fn lifetime(&self) -> (u64, u64) {
        // Only those of silent nodes are used, and this spares a table of thousands of targets the cache misses.
        if self.routing_presence() != Presence::Silent {
            return (0, u64::MAX);
        }

        let node = &self.node;
        let offline_ms =
            if node.status == NodeStatus::Offline { node.updated_at.unix_ms() } else { u64::MAX };
        let ttl_seconds = node.ttl_seconds.map(|ttl| ttl.get().into());
        silence::lifetime(node.created_at.unix_ms(), offline_ms, ttl_seconds).into_inner()
    }

    pub(in crate::routing::tables) fn is_lost(&self) -> bool {
        self.presence == Presence::Lost
    }

    /// Returns whether it gets nothing until the registry hears from it.
    pub(in crate::routing::tables) fn has_ended(&self) -> bool {
        self.is_lost() || self.doubt.is_some_and(Doubt::has_ended)
    }

    /// Returns true if the node is lost, or is silent and no longer responds to checks with the status that it used to.
    pub(in crate::routing::tables) fn seems_gone(&self) -> bool {
        self.is_lost() || (self.presence == Presence::Silent && self.responds_differently())
    }
}
