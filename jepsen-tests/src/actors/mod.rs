//! The participants of a run. Each of them adds its observations to the history, through one [`Recorder`].
//!
//! [`Clients`] gives workloads their [`Client`]s, and starts watchers of the feed. Monitors ask each member
//! for its leader and its state. The [`Testbed`] is the cluster with everything that a nemesis can change.

mod client;
mod clients;
mod ctl;
mod monitor;
mod overload;
mod probe;
mod recorder;
mod storm;
mod testbed;
mod watcher;

pub use client::{Client, long_ttl, node_address, outcome_of, with_value};
pub use clients::Clients;
pub use ctl::{Ctl, CtlOutput};
pub use monitor::{monitor, read_state};
pub use overload::monitor_overload;
pub use probe::probe_writes;
pub use recorder::{Counts, Impaired, Recorder, member_process};
pub use storm::Storm;
pub use testbed::{Setup, Testbed};
pub(crate) use watcher::feed_item;
