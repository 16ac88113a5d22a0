//! Translates the reports of gateways of release 0.3, which know neither paths nor redirects nor cohorts.

use kenger_types::gateway::{BadUsers, StepTraffic, VersionTraffic};
use kenger_types::latency;
use kenger_types::outcome::{Counter, Counts, LATENCY_BOUNDS, Outcome, latency_bound_us};
use kenger_types::reason;
use kenger_types::step_report::{CohortCounts, StepReport};

/// Returns the equivalent report, without the health of the versions.
pub(crate) fn translate(traffic: &StepTraffic) -> StepReport {
    let mut cohort = CohortCounts::default();
    cohort.canary = counts(&traffic.canary, &traffic.canary_users);
    cohort.stable = counts(&traffic.stable, &traffic.stable_users);

    let mut report = StepReport::new(traffic.rollout, traffic.step, traffic.seconds);
    report.cohorts.push(cohort);
    if traffic.has_stopped {
        report.set_stopped(reason::canary_failed());
    }
    report
}

fn counts(traffic: &VersionTraffic, users: &BadUsers) -> Counts {
    // The status of a late response is unknown, so it is no evidence of success.
    let bad = traffic.failed().saturating_add(traffic.refusals);
    let good_heads = traffic.heads.count().saturating_sub(traffic.errors.saturating_add(traffic.refusals));
    let successes = good_heads.min(traffic.requests.saturating_sub(bad));
    // The 4xx responses of a single sticky client are left out, like those of a broken client in a cohort.
    let ignored = if users.refused.count() == 1 { traffic.refusals } else { 0 };

    let mut counts = Counts::ZERO;
    for (counter, count) in [
        (Counter::Requests, traffic.requests.saturating_sub(ignored)),
        (Counter::Accepted, successes),
        (Counter::Ended(Outcome::Success), successes),
        (Counter::Ended(Outcome::ClientError), traffic.refusals - ignored),
        (Counter::Ended(Outcome::ServerError), traffic.errors),
        (Counter::Ended(Outcome::NoResponse), traffic.failures),
        (Counter::Ended(Outcome::Abandoned), traffic.late),
    ] {
        counts.increase(counter, count);
    }
    for bound in 0..LATENCY_BOUNDS {
        let bucket = latency::bucket(latency_bound_us(bound));
        counts.increase(Counter::SlowerThan(bound), traffic.heads.count_from(bucket + 1));
    }
    counts
}
