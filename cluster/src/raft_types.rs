//! The types that openraft is instantiated with. They are below `raft`, because `storage` stores them and
//! `peer` sends them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kenger_state::{Applied, Output, Proposal, Rejection};
use kenger_types::{Incarnation, Revision};
use openraft::AsyncRuntime;
use openraft::impls::TokioRuntime;
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft::vote::RaftTerm;
use rand::RngExt;
use serde::{Deserialize, Serialize};

/// Raft runs on tokio, and takes its randomness from the seed of [`seeded`], so that a simulation can repeat
/// a run.
pub(crate) type Runtime = DeterministicRng<TokioRuntime>;

/// Runs `start` with a seed for the randomness of Raft. Tasks that it spawns inherit the seed. A Raft node
/// that is created elsewhere panics when it needs its first random number.
pub(crate) fn seeded<F: Future>(seed: u64, start: F) -> impl Future<Output = F::Output> {
    Runtime::scope(seed, start)
}

openraft::declare_raft_types!(
    pub(crate) TypeConfig:
        // Raft copies an entry for each follower, and for `apply`.
        D = Arc<Proposal>,
        R = Reply,
        Term = Term,
        NodeId = u64,
        Node = MemberNode,
        AsyncRuntime = Runtime,
);

/// A candidate raises the term by at most this much.
const TERM_STEP_MAX: u64 = 1 << 16;

/// A term of Raft. A candidate raises it by a random number, so that not even a member whose data directory
/// went back in time chooses a term twice. Otherwise two different entries could have the same log id, and
/// members would disagree without noticing it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Term(pub(crate) u64);

impl From<u64> for Term {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl RaftTerm for Term {
    fn next(&self) -> Self {
        Self(self.0 + Runtime::thread_rng().random_range(1..=TERM_STEP_MAX))
    }

    fn as_u64(&self) -> Option<u64> {
        Some(self.0)
    }
}

pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;

pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;

/// Each write changes the metrics several times. Tasks that wait for a rare change pause this long after each look.
pub(crate) const METRICS_PAUSE: Duration = Duration::from_millis(20);

/// A member in the replicated membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberNode {
    /// `host:port` where the other members reach it.
    pub(crate) peer: String,
    /// `host:port` of its HTTP API.
    pub(crate) api: String,
    /// Identifies its data directory. All members refuse another directory under the same id.
    pub(crate) incarnation: Incarnation,
}

/// The answer of an applied entry to its proposer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The entry was not a command.
    None,
    Command {
        /// The revision after the command.
        revision: Revision,
        result: Result<Output, Rejection>,
    },
}

impl Reply {
    pub(crate) fn of(applied: &Applied) -> Self {
        Reply::Command { revision: applied.revision, result: applied.result.clone() }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reply::None => f.write_str("none"),
            Reply::Command { revision, result } => {
                write!(f, "revision {revision}, {}", if result.is_ok() { "done" } else { "rejected" })
            }
        }
    }
}
