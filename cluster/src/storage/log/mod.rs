//! Raft's log: reads use the entries in memory, writes go to the storage thread.

mod position;
mod reader;
mod recovery;
mod shared;
mod store;
mod tail;

pub(crate) use position::Position;
pub(super) use recovery::{Recovered, recover};
pub(crate) use store::{LogStore, VoteSync};
