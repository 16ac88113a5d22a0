//! Counts what each version does.
//!
//! A gateway's [`meter`] counts one outcome per request, by [`cohort`] of clients and by path pattern. The reports of all direct callers
//! become one more report in [`calls`]. The leader receives the reports as an [`observation`], and the [`ledger`] sums them in an [`account`] each.
//! A [`signal`] reads a [`rate`] of bad requests from these sums.

pub(crate) mod account;
pub(crate) mod burst;
pub(crate) mod calls;
pub(crate) mod cohort;
pub(crate) mod ledger;
pub(crate) mod meter;
pub(crate) mod observation;
pub(crate) mod rate;
pub(crate) mod signal;
mod stall;
pub(crate) mod word;

use kenger_types::outcome::Outcome;
use kenger_types::step_report::OutcomeDetail;

use crate::add_example;

/// Adds an example of an outcome, and returns the detail that has it.
fn add_detail(
    details: &mut Vec<OutcomeDetail>,
    outcome: Outcome,
    status: Option<u16>,
    cohort: u8,
) -> &mut OutcomeDetail {
    let index = details.iter().position(|detail| detail.outcome == outcome).unwrap_or_else(|| {
        details.push(OutcomeDetail::new(outcome));
        details.len() - 1
    });

    let detail = &mut details[index];
    add_example(&mut detail.cohorts, cohort);
    if let Some(status) = status {
        add_example(&mut detail.statuses, status);
    }
    detail
}
