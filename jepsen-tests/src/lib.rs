//! Tests clusters of real `kenger serve` processes under faults.
//!
//! Modules import only from those before them: [`harness`], [`history`] ← [`actors`] ← [`nemesis`],
//! [`workload`] ← [`run`], and [`history`] ← [`check`] ← [`report`], [`mutants`]. `run` also uses `check`.
//! [`deploys`] and [`releases`] use the harness only. The simulation in `sim/` shares the actors, workloads and checkers.
//!
//! Errors of the harness panic, because they fail the test.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "errors of the harness fail the test")]

pub mod actors;
pub mod check;
pub mod deploys;
pub mod history;
pub mod mutants;
pub mod nemesis;
pub mod releases;
pub mod report;
pub mod run;
pub mod workload;

pub use kenger_harness as harness;
