//! Checkers: each decides from a history alone whether one promise was kept.
//!
//! A checker never talks to the cluster. So a stored history can be judged again, and histories written by
//! hand (`corpus/`) show that each checker can fail.

mod agreement;
mod availability;
mod batches;
mod coverage;
mod durability;
mod feed;
mod finding;
mod heartbeats;
mod linearizable;
mod majority;
mod membership;
mod recovery;
mod revisions;
mod rollouts;
mod sanity;
mod status;
mod tolerance;
mod verdicts;

pub use finding::{Checker, Finding, PROBLEMS_MAX, Problem, Verdict};
pub use verdicts::{COVERAGE, Conclusion, HISTORY_FILE, VERDICTS_FILE, Verdicts, read_history};

use crate::history::{History, ParsedHistory};

/// Returns all checkers, in the order in which reports list them.
pub fn all() -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(linearizable::Linearizable),
        Box::new(revisions::Revisions),
        Box::new(feed::Feed),
        Box::new(heartbeats::Heartbeats),
        Box::new(durability::Durability),
        Box::new(agreement::Agreement),
        Box::new(batches::Batches),
        Box::new(recovery::Recovery),
        Box::new(tolerance::Tolerance),
        Box::new(majority::Majority),
        Box::new(status::Status),
        Box::new(membership::Membership),
        Box::new(availability::Availability),
        Box::new(rollouts::Rollouts),
        Box::new(coverage::Coverage),
        Box::new(sanity::Sanity),
    ]
}

/// Runs all checkers. The run has passed if every verdict is a pass ([`Verdict::is_pass`]).
pub fn judge(history: &History) -> Vec<Finding> {
    let history = ParsedHistory::of(history);
    all().iter().map(|checker| checker.check(&history)).collect()
}
