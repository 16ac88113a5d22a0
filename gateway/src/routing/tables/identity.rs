//! Decides whether what responds at a node's address is still that node. Reads no clock.
//!
//! A killed process stays online for its time to live, and another program can have its address within seconds. But far more often,
//! the node itself is back. So doubt only lowers a node's rank, and it takes evidence to exclude it.

use std::time::Duration;

use tokio::time::Instant;

use super::selection::Presence;
use crate::routing::nodes::endpoint::Interruption;

/// A heartbeat or a registration may reach the leader this long after it was sent.
const TRANSIT: Duration = Duration::from_secs(1);
/// A silent node is lost when others have served in its place for this long. Otherwise a program that has taken its address between
/// two checks would get the requests whenever those others restart.
const REPLACED_MAX: Duration = Duration::from_secs(600);

/// What the gateway knows about the owner of a node's address. [`Identity::after`] is the table of transitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Identity {
    /// The node is online, and nothing has interrupted it since the registry last heard from it.
    Confirmed,
    /// It is online, but connections have timed out since this time. The cause may be the network.
    Vanished(Instant),
    /// It is online, but its port has closed.
    Ended(End),
    /// After an interruption, its address responds to checks as another program would.
    Foreign(End),
    /// After its port has closed, another service has claimed the address.
    Claimed(End),
    /// It is offline, but perhaps it only cannot reach the registry.
    Silent(Silence),
    /// It is offline, and was interrupted or given up.
    Lost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct End {
    /// The node still ran at this time, so earlier claims come from services that share its address.
    alive_at: Instant,
    first_failure: Instant,
    last_failure: Instant,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Silence {
    has_failed: bool,
    is_forgotten: bool,
    replaced_since: Option<Instant>,
    expires_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// The node is new or online again, or no heartbeat can be expected of it.
    Reset,
    Registration,
    Heartbeat {
        is_reachable: bool,
    },
    /// The address has not accepted a connection.
    Interrupted {
        cause: Interruption,
        last_response: Instant,
    },
    /// Another service has registered the address, or has moved a host name to it.
    Claim,
    /// The registry misses the node's heartbeats. After a day it forgets the node.
    Offline {
        is_forgotten: bool,
    },
    /// A restored registry has never heard of the node, which says nothing about its heartbeats.
    Unlisted {
        ttl: Duration,
    },
    CheckFailed,
    /// A check has got the expected status.
    CheckPassed,
    /// A check that used to pass has got a status that suggests another program.
    ForeignResponse,
    /// A new table is in effect.
    Table {
        is_selected: bool,
        has_online_sibling: bool,
    },
    /// The address has not responded for long, another program responds, or [`Identity::given_up_at`] has passed.
    GivenUp,
}

impl Identity {
    /// Returns the state after an event that has happened at this time.
    #[must_use]
    pub(super) fn after(self, event: Event, at: Instant) -> Self {
        use Event::{
            CheckFailed, CheckPassed, Claim, ForeignResponse, GivenUp, Heartbeat, Interrupted, Offline,
            Registration, Reset, Table, Unlisted,
        };
        use Identity::{Claimed, Confirmed, Ended, Foreign, Lost, Silent, Vanished};

        match (self, event) {
            (_, Reset) => Confirmed,

            // Doubt begins.
            (Confirmed, Interrupted { cause: Interruption::Vanished, .. }) => Vanished(at),
            (Confirmed | Vanished(_), Interrupted { cause: Interruption::Ended, last_response }) => {
                Ended(End { alive_at: last_response.min(at), first_failure: at, last_failure: at })
            }
            (Ended(end), Interrupted { .. }) => Ended(End { last_failure: at, ..end }),
            (Foreign(end), Interrupted { .. }) => Foreign(End { last_failure: at, ..end }),
            (Claimed(end), Interrupted { .. }) => Claimed(End { last_failure: at, ..end }),

            // The registry hears from the node.
            (Vanished(since), Registration | Heartbeat { is_reachable: true }) if at >= since => Confirmed,
            (Ended(end) | Foreign(end) | Claimed(end), Registration) if at >= end.first_failure => Confirmed,
            (Ended(end) | Foreign(end) | Claimed(end), Heartbeat { is_reachable: true })
                if end.is_over(at) =>
            {
                Confirmed
            }
            // A process that registers before it listens may do so in several namespaces.
            (Ended(end), Registration) if at > end.alive_at => Ended(end.alive_until(at + TRANSIT)),
            (Foreign(end), Registration) if at > end.alive_at => Foreign(end.alive_until(at + TRANSIT)),
            (Ended(end), Heartbeat { .. }) => Ended(end.alive_until(at)),
            (Foreign(end), Heartbeat { .. }) => Foreign(end.alive_until(at)),

            // Evidence against it.
            (Ended(end) | Foreign(end), Claim) if at >= end.alive_at => Claimed(end),
            (Ended(end), ForeignResponse) => Foreign(end),
            (Vanished(since), ForeignResponse) => {
                Foreign(End { alive_at: since, first_failure: since, last_failure: since })
            }
            (Vanished(_) | Ended(_) | Foreign(_) | Claimed(_), Offline { .. })
            | (Foreign(_) | Claimed(_), Unlisted { .. })
            | (Silent(_), Interrupted { cause: Interruption::Ended, .. } | GivenUp) => Lost,

            // A server that is starting may not have its health path yet.
            (Foreign(end), CheckPassed) => Ended(end),

            // Silence.
            (Confirmed, Offline { is_forgotten }) => Silent(Silence { is_forgotten, ..Silence::default() }),
            (Confirmed, Unlisted { .. }) => Silent(Silence::default()),
            (Vanished(_) | Ended(_), Unlisted { ttl }) => {
                Silent(Silence { expires_at: Some(at + ttl), ..Silence::default() })
            }
            (Silent(silence), Offline { is_forgotten }) => Silent(Silence { is_forgotten, ..silence }),
            (Silent(silence), CheckFailed) => Silent(Silence { has_failed: true, ..silence }),
            (Silent(silence), Table { is_selected, has_online_sibling }) => {
                let is_replaced = has_online_sibling && (!is_selected || silence.is_forgotten);
                let replaced_since = is_replaced.then(|| silence.replaced_since.unwrap_or(at));
                Silent(Silence { replaced_since, ..silence })
            }

            // No news. These are spelled out, so that a new state or event does not compile without a decision.
            (
                Confirmed | Vanished(_) | Ended(_) | Foreign(_) | Claimed(_) | Silent(_) | Lost,
                Registration | Heartbeat { .. } | Claim | ForeignResponse | CheckPassed,
            )
            | (
                Confirmed | Vanished(_) | Ended(_) | Foreign(_) | Claimed(_) | Lost,
                CheckFailed | Table { .. } | GivenUp,
            )
            | (Vanished(_) | Silent(_), Interrupted { cause: Interruption::Vanished, .. })
            | (Silent(_) | Lost, Unlisted { .. })
            | (Lost, Interrupted { .. } | Offline { .. }) => self,
        }
    }

    /// Returns the state for a further address of the node's host name. Doubts and failed checks concern only one address.
    pub(super) fn at_new_address(self) -> Self {
        match self {
            Self::Silent(silence) => Self::Silent(Silence { has_failed: false, ..silence }),
            Self::Lost => Self::Lost,
            _ => Self::Confirmed,
        }
    }

    pub(super) fn presence(self) -> Presence {
        match self {
            Self::Confirmed => Presence::Online,
            Self::Vanished(_) | Self::Ended(_) => Presence::Doubted,
            Self::Foreign(_) | Self::Claimed(_) => Presence::Claimed,
            Self::Silent(_) => Presence::Silent,
            Self::Lost => Presence::Lost,
        }
    }

    pub(super) fn is_online(self) -> bool {
        !matches!(self, Self::Silent(_) | Self::Lost)
    }

    /// Returns since when an online node waits for the registry to hear from it.
    pub(super) fn in_doubt_since(self) -> Option<Instant> {
        match self {
            Self::Vanished(since) => Some(since),
            Self::Ended(end) | Self::Foreign(end) | Self::Claimed(end) => Some(end.first_failure),
            _ => None,
        }
    }

    pub(super) fn has_ended(self) -> bool {
        matches!(self, Self::Ended(_) | Self::Foreign(_) | Self::Claimed(_) | Self::Lost)
    }

    pub(super) fn has_failed_while_silent(self) -> bool {
        matches!(self, Self::Silent(Silence { has_failed: true, .. }))
    }

    pub(super) fn is_forgotten(self) -> bool {
        matches!(self, Self::Silent(Silence { is_forgotten: true, .. }))
    }

    /// Returns when a silent node is lost if nothing else happens.
    pub(super) fn given_up_at(self) -> Option<Instant> {
        let Self::Silent(silence) = self else { return None };
        silence.replaced_since.map(|since| since + REPLACED_MAX).into_iter().chain(silence.expires_at).min()
    }
}

impl End {
    /// A process that is stopping, or its sidecar, may send heartbeats after the port has closed.
    fn is_over(self, heartbeat_at: Instant) -> bool {
        heartbeat_at >= self.last_failure.max(self.first_failure + TRANSIT)
    }

    fn alive_until(self, at: Instant) -> Self {
        Self { alive_at: self.alive_at.max(at).min(self.first_failure), ..self }
    }
}

#[cfg(test)]
mod tests;
