//! Backups, and the start of a new cluster from one.
//!
//! A backup is a file with the whole replicated state and the id of its cluster ([`Backup`]). Raft's log is not part
//! of it.
//!
//! `kenger restore` and `kenger recover` put such a file into a data directory as a [`Seed`]. When the member starts the
//! next time, it founds a new cluster with this state (`membership/bootstrap.rs`). The new cluster has an id of its own,
//! and its state names the cluster that it replaces. So gateways follow it, and members of the replaced cluster are
//! refused. `recover` makes the file from the data directory of a member, for a cluster that has lost its majority
//! ([`Survivor`]).
//!
//! Modules import each other in one direction: `file`, `stored_member` ← `schedule`, `seed` ← `succession` ← `survivor`.

mod file;
mod schedule;
mod seed;
mod stored_member;
mod succession;
mod survivor;
#[cfg(test)]
mod tests;

pub(crate) use file::BackupHead;
#[cfg(test)]
pub(crate) use file::sample;
pub use file::{Backup, BackupError, BackupFile, directory_key};
pub use schedule::Schedule;
pub(crate) use seed::Seed;
pub use seed::{COPY_PREFIX, is_replaced_by_restore, is_superseded, restore};
pub use succession::ReplacedState;
pub use survivor::{LastEntry, Survivor};
