//! Builds and runs the Rust tests, each in a process of its own.
//!
//! `cargo test` runs one test program at a time, and its tests share a process. cargo-nextest does what this module does, but
//! compiling it takes longer than the tests, and not every machine can download it.
//!
//! [`tiers`] says which tests belong to which tier, [`programs`] finds them, and [`pool`] runs them.

mod pool;
mod programs;
mod tiers;

pub(super) use pool::{PASSED, run};
pub(super) use programs::{Test, build_programs, build_tests, list, packages};
pub(super) use tiers::{CONTAINERS, MIXED_RELEASES, OLD_MEMBERS, ROLLING_UPGRADE, own_step, tier};

use super::Selection;

/// Returns the tests of the selected tiers, except those that have a dedicated step.
pub(super) fn selected<'a>(tests: &'a [Test], selection: &Selection) -> impl Iterator<Item = &'a Test> {
    tests.iter().filter(move |test| selection.has_tests_of(tier(test)) && own_step(&test.id).is_none())
}

/// Returns the tests whose id starts with `prefix`.
pub(super) fn named<'a>(tests: &'a [Test], prefix: &'a str) -> impl Iterator<Item = &'a Test> {
    tests.iter().filter(move |test| test.id.starts_with(prefix))
}
