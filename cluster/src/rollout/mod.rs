//! Plans rollouts, and drives them while this member leads.
//!
//! [`plan`] turns a request into the command that starts a rollout. Each second, [`driver`] gives the reports of all gateways and callers to
//! [`kenger_judge`], and proposes its decision about each release. The command names the rollout as the leader saw it, and has no
//! effect if the rollout has changed since. [`query_runner`] evaluates its Prometheus queries, by which [`veto`] overrides the judge.
//! [`advice`] names the pages that its checks leave out. [`start_timeout`] says how long a version without [`crashes`] may be absent.
//!
//! In a namespace with automatic rollouts, [`hold`] keeps requests away from new versions, [`queue`] remembers which of them still
//! wait, and [`starter`] gives the newest one its turn.

mod advice;
mod crashes;
mod driver;
mod hold;
mod plan;
mod query_runner;
mod queue;
mod start_timeout;
mod starter;
mod veto;

pub use crashes::{Crash, RecentCrashes};
pub(crate) use driver::RolloutDriver;
pub use hold::has_auto_rollouts;
pub(crate) use hold::hold_command;
pub use plan::RolloutPlan;
pub(crate) use query_runner::QueryRunner;
pub(crate) use starter::RolloutStarter;
