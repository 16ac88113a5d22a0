//! Shortens a report that the registry would reject as too large. Rollouts can still be judged, the total of requests stays
//! right, and the report says whose stats it lacks.

use std::cmp::Reverse;
use std::mem::take;

use kenger_types::NamespaceName;
use kenger_types::gateway::{Diagnostics, GatewayReport, WithDiagnostics};
use kenger_types::limits::REPORT_MAX_BYTES;
use kenger_types::outcome::{Counter, Counts, Outcome};
use kenger_types::parse::check_json_size;
use kenger_types::step_report::{CohortCounts, PageState, PathCounts, StepReport};

type Report = WithDiagnostics<GatewayReport>;

/// A rollout with at most this many cohorts has few clients, and none of them may be left out.
const FEW_COHORTS: usize = 16;

/// Room for all configured paths, without their assets.
const BUSIEST_CHECKS: usize = 8;

/// Outside of rollouts, this many namespaces keep their stats until the details of rollouts have been thinned out.
const BUSIEST_NAMESPACES: usize = 128;
/// With more namespaces, or longer names, too little room would be left for everything else.
const NAMES_BYTES_MAX: usize = REPORT_MAX_BYTES * 3 / 4;
/// The JSON around the name of a namespace without stats.
const BYTES_PER_NAME: usize = r#""":{"versions":{}},"#.len();
/// A member adds the gateway's address before it checks the size.
const BYTES_MAX: usize = REPORT_MAX_BYTES - 64;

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
    drop_long_namespace_list,
    keep_busiest_stats,
    |report| steps(report).for_each(|step| step.paths.retain(|path| !path.details.is_empty())),
    |report| report.inner.nodes.retain(|node| node.problem.is_some()),
    |report| keep_worst_paths(report, 16),
    // Without the pages that work, a few removed ones would look like most of the site. `unvisited` still holds the rollout.
    |report| steps(report).for_each(|step| step.pages.retain(|page| page.state == PageState::Failed)),
    |report| report.inner.nodes.clear(),
    // A part of the votes would make the other nodes pass.
    |report| report.diagnostics.votes = None,
    |report| keep_worst_paths(report, 4),
    |report| sample_cohorts(report, 2),
    |report| sample_cohorts(report, 4),
    omit_all_stats,
    |report| sample_cohorts(report, 8),
    |report| keep_busiest_checks(report, BUSIEST_CHECKS),
    |report| {
        report.diagnostics.omitted.rollouts = report.diagnostics.rollouts.len() as u64;
        steps(report).for_each(keep_only_totals);
    },
    // The leader holds a rollout that the report should have, and lacks.
    |report| report.diagnostics.rollouts.clear(),
];

/// Drops data until the registry accepts the report.
pub(super) fn shrink_to_limit(report: &mut Report) {
    for reduce in REDUCTIONS {
        if fits(report) {
            return;
        }
        reduce(report);
    }
}

fn fits(report: &Report) -> bool {
    serde_json::to_string(report).is_ok_and(|json| json.len() <= BYTES_MAX && check_json_size(&json).is_ok())
}

fn steps(report: &mut Report) -> impl Iterator<Item = &mut StepReport> {
    report.diagnostics.rollouts.values_mut()
}

/// Omits the stats of the least busy namespaces, a third of them at a time.
fn keep_busiest_stats(report: &mut Report) {
    let Diagnostics { rollouts, requests_per_minute: rates, .. } = &report.diagnostics;
    let mut others: Vec<_> = report
        .namespaces
        .iter()
        .filter(|(name, traffic)| traffic.requests() > 0 && !rollouts.contains_key(*name))
        .map(|(name, traffic)| {
            let rate = rates.as_ref().and_then(|rates| rates.get(name)).copied();
            (Reverse((rate, traffic.requests())), name.clone())
        })
        .collect();
    others.sort();

    while others.len() > BUSIEST_NAMESPACES {
        let kept = BUSIEST_NAMESPACES.max(others.len() * 2 / 3);
        for (_, name) in others.split_off(kept) {
            omit_stats(report, &name);
        }
        if fits(report) {
            return;
        }
    }
}

fn omit_all_stats(report: &mut Report) {
    let names: Vec<_> = report.namespaces.keys().cloned().collect();
    for name in names {
        omit_stats(report, &name);
    }
}

fn omit_stats(report: &mut Report, name: &NamespaceName) {
    let requests = report.inner.namespaces.get_mut(name).map_or(0, |traffic| take(traffic).requests());
    let Diagnostics { omitted, requests_per_minute: rates, .. } = &mut report.diagnostics;
    omitted.namespaces += u64::from(requests > 0);
    omitted.requests = omitted.requests.saturating_add(requests);
    if let Some(rates) = rates {
        rates.remove(name);
    }
}

/// No namespaces means all, so drains and rollouts still wait for this gateway.
fn drop_long_namespace_list(report: &mut Report) {
    let bytes: usize = report.namespaces.keys().map(|name| name.as_str().len() + BYTES_PER_NAME).sum();
    if bytes > NAMES_BYTES_MAX {
        omit_all_stats(report);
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
    use kenger_types::gateway::NamespaceTraffic;
    use kenger_types::step_report::OutcomeDetail;
    use kenger_types::{ClusterId, ProcessId, Revision};

    use super::*;

    /// Returns the report about four releases of 16 busy services, each with one broken path.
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
            (0..64).map(|index| (format!("s{index}").parse().unwrap(), step.clone())).collect();
        report
    }

    /// Returns a report with many busy services, of which the last one has the most requests.
    fn busy_services(count: u64, name_bytes: usize) -> Report {
        let mut report = large_release(5);
        report.diagnostics.rollouts.retain(|name, _| name.as_str() == "s0");
        for index in 1..=count {
            let name: NamespaceName = format!("n{index:0name_bytes$}").parse().unwrap();
            let mut traffic = NamespaceTraffic::default();
            let version = traffic.versions.entry("v1".to_owned()).or_default();
            version.requests = index;
            (0..20).for_each(|bucket| version.heads.add(bucket, 123_456));
            report.inner.namespaces.insert(name.clone(), traffic);
            report.diagnostics.requests_per_minute.get_or_insert_default().insert(name, index);
        }
        report
    }

    #[test]
    fn two_thousand_busy_services_keep_their_stats() {
        let mut report = busy_services(2_000, 20);
        shrink_to_limit(&mut report);
        assert_eq!(report, busy_services(2_000, 20));
    }

    #[test]
    fn the_requests_of_omitted_services_are_counted_and_rollouts_stay() {
        for (count, name_bytes, is_listed) in [(4_000, 60, true), (10_000, 5, true), (10_000, 63, false)] {
            let mut report = busy_services(count, name_bytes);
            let rollouts = report.diagnostics.rollouts.clone();
            shrink_to_limit(&mut report);

            assert!(fits(&report));
            assert_eq!(report.diagnostics.rollouts, rollouts);
            assert_eq!(report.namespaces.len() as u64, if is_listed { count } else { 0 });

            let omitted = report.diagnostics.omitted;
            let kept: Vec<_> =
                report.namespaces.values().map(NamespaceTraffic::requests).filter(|n| *n > 0).collect();
            assert_eq!(kept, Vec::from_iter(omitted.namespaces + 1..=count));
            assert_eq!(omitted.requests, (1..=omitted.namespaces).sum::<u64>());
            assert_eq!(kept.len() > 1_000, is_listed);
        }
    }

    #[test]
    fn very_many_rollouts_keep_their_totals() {
        let mut report = large_release(5);
        let mut step = steps(&mut report).next().unwrap().clone();
        step.paths.truncate(4);
        report.diagnostics.rollouts =
            (0..800).map(|index| (format!("s{index}").parse().unwrap(), step.clone())).collect();
        shrink_to_limit(&mut report);

        assert!(fits(&report));
        let requests = steps(&mut report).map(|step| step.cohorts[0].canary.get(Counter::Requests));
        assert_eq!(requests.collect::<Vec<_>>(), [5 * 123_456; 800]);
        assert_eq!(report.diagnostics.omitted.rollouts, 800);
    }

    #[test]
    fn many_checked_pages_do_not_displace_rollouts() {
        let mut report = large_release(5);
        steps(&mut report).for_each(|step| step.checks = take(&mut step.paths));
        shrink_to_limit(&mut report);

        assert_eq!(steps(&mut report).filter(|step| step.checks[0].pattern == "GET /100").count(), 64);
    }

    #[test]
    fn a_large_release_keeps_its_broken_paths_and_a_sample_of_its_clients() {
        for (cohorts, kept) in [(5, 5), (77, 10)] {
            let mut report = large_release(cohorts);
            shrink_to_limit(&mut report);

            assert!(fits(&report));
            assert_eq!(report.diagnostics.rollouts.len(), 64);
            for step in steps(&mut report) {
                assert_eq!((step.paths[0].pattern.as_str(), step.cohorts.len()), ("GET /100", kept));
            }
        }
    }
}
