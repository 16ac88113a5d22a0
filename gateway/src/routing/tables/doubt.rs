//! Decides whether what responds at an online node's address is still that node.
//!
//! A killed process stays online for its time to live, and another program can have its address within seconds. Any web server passes
//! a health check, so only the registry can tell that the node itself is back.

use std::time::Duration;

use kenger_types::api::NodeHeard;
use tokio::time::Instant;

use super::selection::Presence;
use crate::routing::nodes::endpoint::Interruption;

/// The last heartbeat of a process may reach the leader this long after its end.
const HEARTBEAT_TRANSIT: Duration = Duration::from_secs(1);

/// What the registry has said about a node.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Confirmation {
    /// The response to a question that was sent at this time.
    Heard(NodeHeard, Instant),
    /// The gateway cannot reach a leader.
    Unavailable,
    /// The cluster has a member of release 0.6, so health checks alone decide.
    Unsupported,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Doubt {
    cause: Interruption,
    pub(super) since: Instant,
    last_failure: Instant,
    is_registry_unavailable: bool,
}

impl Doubt {
    pub(super) fn new(cause: Interruption, since: Instant) -> Self {
        Self { cause, since, last_failure: since, is_registry_unavailable: false }
    }

    /// Adds a further failed connection.
    pub(super) fn add(&mut self, cause: Interruption, now: Instant) {
        self.last_failure = now;
        if cause == Interruption::Ended && !self.has_ended() {
            self.cause = cause;
            self.since = now;
        }
    }

    pub(super) fn has_ended(self) -> bool {
        self.cause == Interruption::Ended
    }

    /// Returns whether the doubt is over.
    pub(super) fn settle(&mut self, confirmation: Confirmation, is_reachable: bool) -> bool {
        self.is_registry_unavailable = matches!(confirmation, Confirmation::Unavailable);
        let Confirmation::Heard(heard, asked_at) = confirmation else { return !self.is_registry_unavailable };
        let is_after = |ms_ago: Option<u64>, time: Instant| {
            ms_ago.and_then(|ms| asked_at.checked_sub(Duration::from_millis(ms))).is_some_and(|at| at >= time)
        };

        // A process that is stopping, or its sidecar, may send heartbeats after the port has closed.
        let counts_from =
            if self.has_ended() { self.last_failure.max(self.since + HEARTBEAT_TRANSIT) } else { self.since };
        heard.is_static
            || is_after(heard.registered_ms_ago, self.since)
            || (is_reachable && is_after(heard.heard_ms_ago, counts_from))
    }

    /// Returns how tables treat the node. Neither a broken network nor an outage of the registry may take a service down, so in
    /// these cases the node serves if most others cannot, as a silent one does.
    pub(super) fn presence(self, is_reachable: bool) -> Presence {
        if self.has_ended() && !self.is_registry_unavailable {
            Presence::Ended
        } else if is_reachable {
            Presence::Silent
        } else {
            Presence::Online
        }
    }
}
