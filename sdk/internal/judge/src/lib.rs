//! Decides whether the new version of a service (the *canary*) may replace the stable one. No I/O and no clock.
//!
//! Two tests run every second. One looks for evidence that the canary is worse, and rolls it back. The other looks for evidence
//! that it works, and lets it advance. With neither, the rollout holds. Neither sees a path that no client or check requests.
//!
//! The work has three stages, each of which uses only the earlier ones: `measure`, `compare` and `decide`.
//!
//! `tests/rollouts` drives all of it with simulated traffic, and `tests/corpus` has the releases that it must judge correctly.

mod compare;
mod decide;
mod measure;

pub use compare::analysis::Analysis;
pub use compare::page::{PageResponse, PageTest};
pub use compare::probation::Probation;
pub use decide::coverage::regression;
pub use decide::decision::{Decision, Finding, decide};
pub use decide::watch::{Assessment, Watch};
pub use kenger_types::outcome::Arm;
pub use measure::calls::CallLedger;
pub use measure::meter::{Attempt, Client, History, Meter, Pattern, without_query};
pub use measure::observation::{Observation, OnlineNode, StepReports};
pub use measure::word::Word;

/// A version or a path that does not work is given up after this time, which is enough for a restart.
pub const DEAD_SECONDS: u32 = 20;

/// Maximum number of status codes, nodes and cohorts that describe an outcome.
const EXAMPLES_MAX: usize = 4;

fn add_example<T: PartialEq>(examples: &mut Vec<T>, example: T) {
    if examples.len() < EXAMPLES_MAX && !examples.contains(&example) {
        examples.push(example);
    }
}
