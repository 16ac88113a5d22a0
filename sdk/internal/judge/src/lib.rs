//! Decides whether the new version of a service (the *canary*) may replace the stable one. No I/O and no clock.
//!
//! Two tests run every second. One looks for evidence that the canary is worse, and rolls it back. The other looks for evidence
//! that it works, and lets it advance. With neither, the rollout holds, so a blind spot never promotes.
//!
//! Each module uses only those above it:
//!
//! | modules | job |
//! |---|---|
//! | `cohort`, `meter` | a gateway counts one outcome per request, by cohort of clients and by path pattern |
//! | `rate`, `signal` | statistics, and the ways in which a canary can be worse |
//! | `ledger`, `legacy` | the sums of all gateways' reports |
//! | `comparison`, `population`, `path` | which requests are compared with which |
//! | `rollback`, `promotion` | the two tests |
//! | `verdict`, `analysis` | the rollback test for all signals and paths, which a gateway also runs alone |
//! | `observation`, `progress`, `decision`, `watch` | the leader's decision, with time, health and capacity |
//!
//! `tests/rollouts` drives all of it with simulated traffic.

mod analysis;
mod cohort;
mod comparison;
mod decision;
mod ledger;
mod legacy;
mod meter;
mod observation;
mod path;
mod population;
mod progress;
mod promotion;
mod rate;
mod restarts;
mod rollback;
mod signal;
mod verdict;
mod watch;

pub use analysis::Analysis;
pub use decision::{Decision, Finding, decide};
pub use meter::{Attempt, Client, Meter};
pub use observation::{Observation, StepReports, VersionNodes};
pub use watch::{Assessment, DEAD_SECONDS, Watch};

/// One of the two versions in a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arm {
    Canary,
    Stable,
}

/// Maximum number of status codes, nodes and cohorts that describe an outcome.
const EXAMPLES_MAX: usize = 4;

fn add_example<T: PartialEq>(examples: &mut Vec<T>, example: T) {
    if examples.len() < EXAMPLES_MAX && !examples.contains(&example) {
        examples.push(example);
    }
}
