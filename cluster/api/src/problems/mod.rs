//! The one list of current problems. Any member can put it together, from the status of the members, their own reports,
//! the gateways and its state.
//!
//! To add a problem, declare it and its remedy in `kenger_types::reason`. Then add a rule to `rules`, or, if only one
//! member can see it, call [`Member::raise_problem`](kenger_cluster::Member::raise_problem).
//!
//! Modules import each other in one direction: `rules`, `containers`, `crashes`, `groups`, `heartbeats` and `pauses` (what is a problem) ← `list` ←
//! `tracker` (when one starts and ends) ← `watcher`.

pub(crate) mod containers;
mod crashes;
mod groups;
mod heartbeats;
mod list;
pub(crate) mod pauses;
mod rules;
mod tracker;
mod watcher;

pub(crate) use heartbeats::lost_nodes;
pub(crate) use list::{REPORT_TIMEOUT, Sources, is_visible};
pub(crate) use rules::API_CERTIFICATE_WARNING_MS;
pub(crate) use watcher::dismiss_gateway;
pub use watcher::watch_problems;
