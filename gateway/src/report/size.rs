//! Shortens a report that the registry would reject as too large, so that rollouts can still be judged.

use std::cmp::Reverse;

use kenger_types::gateway::{GatewayReport, NamespaceTraffic, WithDiagnostics};
use kenger_types::limits::REPORT_MAX_BYTES;
use kenger_types::outcome::{Counter, Counts, Outcome};
use kenger_types::step_report::{CohortCounts, PageState, PathCounts, StepReport};

type Report = WithDiagnostics<GatewayReport>;

/// A rollout with at most this many cohorts has few clients, and none of them may be left out.
const FEW_COHORTS: usize = 16;

/// Room for all configured paths, without their assets.
const BUSIEST_CHECKS: usize = 8;

/// Outside of rollouts, this many namespaces keep their stats in a report that is too large.
const BUSIEST_NAMESPACES: usize = 128;
const MANY_NAMESPACES: usize = 1_024;
/// Leaves room for everything else.
const NAMESPACES_BYTES_MAX: usize = REPORT_MAX_BYTES * 3 / 4;

/// Each drops more important data than the one before.
const REDUCTIONS: [fn(&mut Report); 18] = [
    // The texts remain.
    |report| report.diagnostics.coded_problems.clear(),
    // Without the names, `more_draining` applies to all namespaces.
    |report| {
        if report.diagnostics.more_draining_in.len() > BUSIEST_NAMESPACES {
            report.diagnostics.more_draining_in.clear();
        }
    },
    keep_busiest_stats,
    // If the names alone are too long, dropping anything else first would not help.
    |report| {
        if report.namespaces.len() > MANY_NAMESPACES {
            drop_long_namespace_list(report);
        }
    },
    |report| steps(report).for_each(|step| step.paths.retain(|path| !path.details.is_empty())),
    |report| report.inner.nodes.retain(|node| node.problem.is_some()),
    |report| keep_worst_paths(report, 16),
    // Without the pages that work, a few removed ones would look like most of the site. `unvisited` still holds the rollout.
    |report| steps(report).for_each(|step| step.pages.retain(|page| page.state == PageState::Failed)),
    |report| report.inner.nodes.clear(),
    |report| keep_worst_paths(report, 4),
    |report| sample_cohorts(report, 2),
    |report| sample_cohorts(report, 4),
    |report| {
        for traffic in report.inner.namespaces.values_mut() {
            traffic.versions.clear();
            traffic.undrawn.clear();
        }
    },
    |report| sample_cohorts(report, 8),
    |report| keep_busiest_checks(report, BUSIEST_CHECKS),
    drop_long_namespace_list,
    |report| steps(report).for_each(keep_only_totals),
    |report| report.diagnostics.rollouts.clear(),
];

/// Drops data until the report has at most [`REPORT_MAX_BYTES`].
pub(super) fn shrink_to_limit(report: &mut Report) {
    for reduce in REDUCTIONS {
        if json_bytes(report) <= REPORT_MAX_BYTES {
            return;
        }
        reduce(report);
    }
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

fn steps(report: &mut Report) -> impl Iterator<Item = &mut StepReport> {
    report.diagnostics.rollouts.values_mut()
}

fn keep_busiest_stats(report: &mut Report) {
    let rollouts = &report.diagnostics.rollouts;
    let mut others: Vec<_> =
        report.inner.namespaces.iter_mut().filter(|(name, _)| !rollouts.contains_key(*name)).collect();
    others.sort_by_key(|(_, traffic)| Reverse(traffic.requests()));

    for (name, traffic) in others.into_iter().skip(BUSIEST_NAMESPACES) {
        *traffic = NamespaceTraffic::default();
        if let Some(rates) = &mut report.diagnostics.requests_per_minute {
            rates.remove(name);
        }
    }
}

/// No namespaces means all, so drains and rollouts still wait for this gateway.
fn drop_long_namespace_list(report: &mut Report) {
    if json_bytes(&report.namespaces) > NAMESPACES_BYTES_MAX {
        report.inner.namespaces.clear();
    }
}

fn keep_busiest_checks(report: &mut Report, count: usize) {
    for step in steps(report) {
        step.checks.sort_by_key(|check| Reverse(check.canary.get(Counter::Requests)));
        step.checks.truncate(count);
    }
}

fn keep_worst_paths(report: &mut Report, count: usize) {
    for step in steps(report) {
        step.paths.sort_by(|a, b| missing_successes(b).total_cmp(&missing_successes(a)));
        step.paths.truncate(count);
    }
}

/// Returns how many more successes the canary would have at the stable version's success rate.
fn missing_successes(path: &PathCounts) -> f64 {
    let requests =
        |counts: &Counts| counts.get(Counter::Requests).saturating_sub(counts.get(Counter::Dismissed)) as f64;
    let successes = |counts: &Counts| counts.get(Counter::Ended(Outcome::Success)) as f64;
    let stable_rate = (successes(&path.stable) + 1.0) / (requests(&path.stable) + 1.0);
    stable_rate * requests(&path.canary) - successes(&path.canary)
}

/// Keeps every nth cohort, including that of independent requests. The sample ignores the outcomes, so it is unbiased.
fn sample_cohorts(report: &mut Report, nth: u8) {
    for step in steps(report).filter(|step| step.cohorts.len() > FEW_COHORTS) {
        step.cohorts.retain(|counts| counts.cohort.is_multiple_of(nth));
    }
}

/// Keeps what shows that a canary fails as a whole: its requests, those of the stable version, and their health.
fn keep_only_totals(step: &mut StepReport) {
    let mut totals = CohortCounts::default();
    for counts in &step.cohorts {
        totals.canary.add(&counts.canary);
        totals.stable.add(&counts.stable);
    }

    step.cohorts = vec![totals];
    step.paths.clear();
    step.checks.clear();
    step.pages.clear();
    step.unchecked.clear();
}

#[cfg(test)]
mod tests {
    use kenger_types::step_report::OutcomeDetail;
    use kenger_types::{ClusterId, ProcessId, Revision};

    use super::*;

    /// Returns the report about 16 busy services, each with one broken path.
    fn large_release(cohorts: u8) -> Report {
        let busy = || Counts::from_fn(|index| if index == Counter::Dismissed.index() { 0 } else { 123_456 });
        let mut step = StepReport::new(Revision(1), 1, 1);
        for cohort in 0..cohorts {
            let mut counts = CohortCounts::default();
            counts.cohort = cohort;
            counts.canary = busy();
            counts.baseline = busy();
            step.cohorts.push(counts);
        }
        for index in 0..StepReport::PATHS_MAX {
            let mut path = PathCounts::default();
            path.pattern = format!("GET /{index}");
            path.canary = busy();
            path.stable = busy();
            path.details.extend((index % 2 == 0).then(|| OutcomeDetail::new(Outcome::ServerError)));
            step.paths.push(path);
        }
        step.paths[100].canary.increase(Counter::Requests, 12);

        let report = serde_json::json!({
            "gateway": "a", "process": ProcessId(1), "seq": 1, "cluster_id": ClusterId(1), "revision": 1, "version": "0",
            "uptime_ms": 1, "namespaces": {},
        });
        let mut report: Report = serde_json::from_value(report).unwrap();
        report.diagnostics.rollouts =
            (0..16).map(|index| (format!("s{index}").parse().unwrap(), step.clone())).collect();
        report
    }

    #[test]
    fn very_many_rollouts_keep_their_totals() {
        let mut report = large_release(5);
        let mut step = steps(&mut report).next().unwrap().clone();
        step.paths.truncate(4);
        report.diagnostics.rollouts =
            (0..200).map(|index| (format!("s{index}").parse().unwrap(), step.clone())).collect();
        shrink_to_limit(&mut report);

        assert!(json_bytes(&report) <= REPORT_MAX_BYTES);
        let requests = steps(&mut report).map(|step| step.cohorts[0].canary.get(Counter::Requests));
        assert_eq!(requests.collect::<Vec<_>>(), [5 * 123_456; 200]);
    }

    #[test]
    fn many_checked_pages_do_not_displace_rollouts() {
        let mut report = large_release(5);
        steps(&mut report).for_each(|step| step.checks = std::mem::take(&mut step.paths));
        shrink_to_limit(&mut report);

        assert_eq!(steps(&mut report).filter(|step| step.checks[0].pattern == "GET /100").count(), 16);
    }

    #[test]
    fn many_routed_namespaces_do_not_displace_rollouts() {
        let mut traffic = NamespaceTraffic::default();
        let version = traffic.versions.entry("v1".to_owned()).or_default();
        (0..40).for_each(|bucket| version.heads.add(bucket, 123_456));

        for (count, listed) in [(1_000, 1_000), (4_000, 0)] {
            let mut report = large_release(5);
            report.diagnostics.rollouts.retain(|name, _| name.as_str() == "s0");
            report.inner.namespaces =
                (0..count).map(|index| (format!("n{index:060}").parse().unwrap(), traffic.clone())).collect();
            shrink_to_limit(&mut report);

            assert!(json_bytes(&report) <= REPORT_MAX_BYTES);
            assert_eq!((report.namespaces.len(), report.diagnostics.rollouts.len()), (listed, 1));
        }
    }

    #[test]
    fn a_large_release_keeps_its_broken_paths_and_a_sample_of_its_clients() {
        for (cohorts, kept) in [(5, 5), (77, 10)] {
            let mut report = large_release(cohorts);
            shrink_to_limit(&mut report);

            assert!(json_bytes(&report) <= REPORT_MAX_BYTES);
            assert_eq!(report.diagnostics.rollouts.len(), 16);
            for step in steps(&mut report) {
                assert_eq!((step.paths[0].pattern.as_str(), step.cohorts.len()), ("GET /100", kept));
            }
        }
    }
}
