//! The position of a data directory: the last vote and the last committed entry in it.

use serde::{Deserialize, Serialize};

use crate::raft_types::{LogId, Vote};

/// Both values are durable and never decrease. So a directory with a lower position than before is an old copy or has
/// lost writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
}

impl Position {
    /// Clears the vote's `committed` flag, which is synced later. After a crash, a directory without the flag
    /// must not count as an old copy.
    pub(crate) fn new(vote: Option<Vote>, committed: Option<LogId>) -> Self {
        Self { vote: vote.map(|vote| Vote { committed: false, ..vote }), committed }
    }

    /// Combines the higher vote and the later entry.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            vote: if other.vote > self.vote { other.vote } else { self.vote },
            committed: self.committed.max(other.committed),
        }
    }
}
