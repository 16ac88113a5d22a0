//! Finds the leader, and does the work that only the leader can do: it appends commands to the log, names the
//! index for a linearizable read, and transfers leadership. [`LeaderCall`] brings the requests of a follower
//! to the leader.
//!
//! Modules import each other in one direction: `contact`, `leadership`, `standing` ← `observer` (who leads) ← `call` ←
//! `proposer` (writes, through `group_commit`), `reader` (reads, through `rounds`). `failover` uses `observer`.
//!
//! Imported by `health`, `membership`, `lease` and `member`.

mod call;
mod contact;
mod failover;
mod first_write;
mod group_commit;
mod leadership;
mod observer;
mod proposer;
mod reader;
mod reviewed;
mod rounds;
mod standing;
mod transfer;

pub(crate) use call::LeaderCall;
pub(crate) use contact::LeaderContact;
pub(crate) use failover::Failover;
pub(crate) use first_write::FirstWrite;
pub use leadership::Leadership;
pub(crate) use leadership::{LeadTerm, Leader, LeadershipChanges};
pub(crate) use observer::Observer;
pub(crate) use proposer::Proposer;
pub(crate) use reader::Reader;
pub use reviewed::ReviewedOutcome;
pub(crate) use rounds::Rounds;
pub(crate) use standing::Standing;
pub(crate) use transfer::{responsive_voters, transfer_leadership};
