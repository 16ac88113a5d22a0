//! What a gateway tells the leader about the health of a node, so that lookups can avoid it.

use super::{StrictVersions, Target};
use crate::routing::tables::selection::Health;

/// Ordered so that the best address of a host name decides for its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::routing::tables) enum Vote {
    Passes,
    Fails,
    /// A node that has never responded may only be out of this gateway's reach.
    Abstains,
}

impl Target {
    /// Goes by the checks alone: an ejection depends on this gateway's requests.
    pub(in crate::routing::tables) fn vote(&self, strict: &StrictVersions) -> Vote {
        match self.health(strict) {
            _ if !self.has_responded => Vote::Abstains,
            Health::Healthy => Vote::Passes,
            Health::Unhealthy | Health::Starting | Health::Unreachable => Vote::Fails,
        }
    }
}
