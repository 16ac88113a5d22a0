//! Counts what each version does.
//!
//! A gateway's [`meter`] counts one outcome per request, by [`cohort`] of clients and by path pattern. The leader receives the reports as
//! an [`observation`], and the [`ledger`] sums them. A [`signal`] reads a [`rate`] of bad requests from these sums.

pub(crate) mod burst;
pub(crate) mod cohort;
pub(crate) mod ledger;
pub(crate) mod meter;
pub(crate) mod observation;
pub(crate) mod rate;
pub(crate) mod signal;
mod stall;
pub(crate) mod word;
