//! Judges a version that has replaced the stable one without a rollout, by the reference test of [`rollback`](super::rollback).

use kenger_types::gateway::VersionTraffic;

use super::comparison::Comparison;
use super::rollback::{CONCURRENT_LIMIT, Suspicion};
use crate::measure::rate::Rate;
use crate::measure::signal::{Outcomes, Signal};

/// Compares the server failures of a version's first seconds with those that its predecessor had.
#[derive(Debug)]
pub struct Probation {
    baseline: Rate,
    suspicion: Suspicion,
}

impl Probation {
    /// `baseline` has the requests to the old version.
    pub fn new(baseline: &VersionTraffic) -> Self {
        Self { baseline: failures(baseline), suspicion: Suspicion::default() }
    }

    /// Adds the new version's requests of one second.
    pub fn add(&mut self, latest: &VersionTraffic) {
        let rates = Comparison {
            latest_canary: failures(latest),
            baseline: self.baseline,
            is_alone: true,
            ..Comparison::default()
        };
        self.suspicion.add(Signal::Ended(Outcomes::SERVER_FAILURES), &rates, false);
    }

    /// Returns true if the new version is worse. As in a rollout, that takes evidence in at least four separate seconds.
    pub fn has_failed(&self) -> bool {
        self.suspicion.reference_score() >= CONCURRENT_LIMIT
    }
}

fn failures(traffic: &VersionTraffic) -> Rate {
    Rate { bad: traffic.broken().min(traffic.requests) as f64, total: traffic.requests as f64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_failures_that_the_old_version_lacked_count() {
        let traffic = |(errors, requests)| VersionTraffic { requests, errors, ..VersionTraffic::default() };
        for (baseline, seconds, has_failed) in [
            ((0, 100), [(10, 10); 6], true),
            ((0, 100), [(1, 1); 6], true),
            ((0, 1_000), [(4, 8); 6], true),
            ((0, 100), [(0, 10); 6], false),
            ((0, 100), [(0, 0); 6], false),
            // It has warmed up.
            ((0, 100), [(50, 50), (10, 10), (5, 10), (0, 10), (0, 10), (0, 10)], false),
            ((50, 100), [(5, 10); 6], false),
            // Nothing is known about the old version.
            ((0, 0), [(10, 10); 6], false),
        ] {
            let mut probation = Probation::new(&traffic(baseline));
            seconds.into_iter().for_each(|second| probation.add(&traffic(second)));
            assert_eq!(probation.has_failed(), has_failed, "{baseline:?} {seconds:?}");
        }
    }
}
