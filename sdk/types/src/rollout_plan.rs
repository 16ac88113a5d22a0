//! The steps of a rollout at a given request rate, and how long they take. The leader decides by the same numbers.

use crate::Share;
use crate::rollout::{ANSWERS_MIN, RolloutSettings, Steps};

/// Successful responses of the canary that each step but the last needs. The last one needs [`ANSWERS_MIN`].
pub const STEP_SUCCESSES_MIN: u64 = 30;
/// Successful checks that the last step needs instead of [`ANSWERS_MIN`] in a namespace with automatic rollouts.
pub const AUTO_CHECKS_MIN: u64 = 60;
/// Maximum rate of synthetic checks from one gateway to each version, for all paths together.
pub const CHECKS_PER_SECOND: u32 = 4;
/// The share that the stable version keeps in the last step if `promote` begins it.
pub const PROMOTED_REFERENCE_SHARE: Share = Share::percent(5);
/// No step of a rollout with queries ends until the canary has served for this long.
///
/// By default, Prometheus and VictoriaMetrics discover a node within 70 seconds, and scrape it once a minute. A rate needs two scrapes,
/// and VictoriaMetrics hides the last 30 seconds from queries. The rest is for the leader's next query.
pub const QUERY_DELAY_SECONDS: u32 = 240;

/// In the last step, the stable version keeps about this many requests per second as the reference.
const REFERENCE_PER_SECOND: f64 = 2.0;

/// From this rate on, a rollout has all default steps and times.
const BUSY_PER_SECOND: f64 = 200.0;

/// A canary node may get this many times the requests that a stable node had before the rollout.
const LOAD_MAX: u64 = 2;

/// A faster pace for a site without traffic, where a longer step would only repeat the same checks.
///
/// It takes 45 seconds with a fast check. A check of 300 ms is sent every 600 ms, which makes it 65 seconds.
pub mod quiet {
    use crate::Share;
    use crate::rollout::Steps;

    /// Below this rate, [`automatic_times`](super::automatic_times) differ from this pace by only a few seconds.
    pub const REQUESTS_PER_SECOND: f64 = 2.0;
    /// Replaces the default of [`RolloutSettings::step_seconds`](crate::rollout::RolloutSettings::step_seconds).
    pub const STEP_SECONDS: u32 = 10;
    /// Replaces the default of [`RolloutSettings::bake_seconds`](crate::rollout::RolloutSettings::bake_seconds).
    pub const BAKE_SECONDS: u32 = 30;

    /// Returns 25% and 100%.
    pub fn steps() -> Steps {
        vec![Share::percent(25), Share::ALL].try_into().unwrap_or_default()
    }
}

/// Returns the step time and the bake time of an automatic rollout, in seconds. They grow evenly from the [`quiet`] pace to the default one.
pub fn automatic_times(requests_per_second: f64) -> (u32, u32) {
    let busyness = (requests_per_second / BUSY_PER_SECOND).clamp(0.0, 1.0);
    let between = |quiet: u32, busy: u32| quiet + (f64::from(busy - quiet) * busyness) as u32;
    let RolloutSettings { step_seconds, bake_seconds, .. } = RolloutSettings::default();
    (between(quiet::STEP_SECONDS, step_seconds), between(quiet::BAKE_SECONDS, bake_seconds))
}

/// As [`steps_within`], for an automatic rollout. If it begins at 25%, it has only the [`quiet`] steps.
pub fn automatic_steps(requests_per_second: f64, capacity: Share) -> Steps {
    let steps = steps_within(requests_per_second, capacity);
    if steps.share(1) == quiet::steps().share(1) { quiet::steps() } else { steps }
}

/// Returns the largest share that canary nodes with this total weight may get.
pub fn capacity(canary_weight: u64, stable_weight: u64) -> Share {
    let hundredths = (LOAD_MAX * canary_weight * u64::from(Share::ALL.get())).checked_div(stable_weight);
    hundredths
        .and_then(|hundredths| Share::from_hundredths(u16::try_from(hundredths).ok()?).ok())
        .unwrap_or(Share::ALL)
}

/// Returns the default steps. Shares that would get too few requests for a quick verdict are left out.
pub fn steps(requests_per_second: f64) -> Steps {
    steps_within(requests_per_second, Share::ALL)
}

/// As [`steps`], but begins with a smaller share if the first one would exceed the canary's [`capacity`].
pub fn steps_within(requests_per_second: f64, capacity: Share) -> Steps {
    let percent = match requests_per_second {
        BUSY_PER_SECOND.. => 1,
        10.0.. => 5,
        _ => 25,
    };
    let first_max = Share::percent(percent).min(capacity);

    let all = Steps::default();
    let first = all.iter().filter(|share| *share <= first_max).max().unwrap_or(Share::NONE);
    let shares: Vec<_> = all.iter().filter(|share| *share >= first).collect();
    shares.try_into().unwrap_or_default()
}

/// Returns the share that the stable version keeps in the last step: 5% to 25%.
pub fn reference_share(requests_per_second: f64) -> Share {
    let percent = (100.0 * REFERENCE_PER_SECOND / requests_per_second) as u16;
    Share::percent(percent.clamp(5, 25))
}

/// The [stage at 100%](full_load_seconds) lasts up to this many times as long if clients are few, or a known write has not reached
/// the canary.
pub const FULL_LOAD_EXTENSION: u32 = 6;

/// Returns for how long the canary has all requests at the end of the last step: a third of the bake time, from 3 to 60 seconds.
pub fn full_load_seconds(settings: &RolloutSettings) -> u32 {
    (settings.bake_seconds / 3).clamp(3, 60)
}

/// The expected course of one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct StepEstimate {
    /// The share that the canary gets, which is below 100% in the last step too, until [its end](full_load_seconds).
    pub share: Share,
    /// The duration if all requests succeed. `None`: the step needs traffic, or `promote`.
    pub seconds: Option<u32>,
    /// The time until a canary that fails all requests is rolled back. `None` without requests.
    pub rollback_seconds: Option<u32>,
}

/// The synthetic checks of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Checks {
    /// It has none.
    None,
    /// A step needs as many of them as it would need client requests.
    Standard,
    /// The namespace has automatic rollouts, so the last step needs [`AUTO_CHECKS_MIN`].
    Auto,
}

/// Estimates each step, for independent clients and checks that respond quickly.
pub fn estimate(
    steps: &Steps,
    settings: &RolloutSettings,
    checks: Checks,
    requests_per_second: f64,
) -> Vec<StepEstimate> {
    let has_checks = checks != Checks::None;
    let checks_per_second = if has_checks { f64::from(CHECKS_PER_SECOND) } else { 0.0 };
    let estimate = |planned: Share| {
        let (share, time, successes) = match planned {
            Share::ALL if settings.manual && steps.count() > 1 => (PROMOTED_REFERENCE_SHARE.rest(), 0, 0),
            Share::ALL => (reference_share(requests_per_second).rest(), settings.bake_seconds, ANSWERS_MIN),
            _ => (planned, settings.step_seconds, STEP_SUCCESSES_MIN),
        };
        let fraction = f64::from(share.get()) / f64::from(Share::ALL.get());
        let canary_per_second = requests_per_second * fraction;

        let check_successes = if checks == Checks::Auto { successes.min(AUTO_CHECKS_MIN) } else { successes };
        let by_clients = seconds_for(successes as f64, canary_per_second);
        let by_checks = seconds_for(check_successes as f64, checks_per_second);
        let seconds = match settings.quiet_ok && !has_checks {
            true => Some(0),
            false => by_clients.into_iter().chain(by_checks).min(),
        };
        let rollbacks =
            [rollback_seconds(fraction, canary_per_second), rollback_seconds(0.5, checks_per_second)];
        StepEstimate {
            share,
            seconds: seconds.map(|seconds| seconds.max(time)).filter(|_| !settings.manual),
            rollback_seconds: rollbacks.into_iter().flatten().min(),
        }
    };
    steps.iter().map(estimate).collect()
}

/// Approximates the two rollback tests; the simulation of `kenger-judge` checks the result.
fn rollback_seconds(share: f64, canary_per_second: f64) -> Option<u32> {
    let concurrent = seconds_for(5.0 + 22.0 * share / (1.0 - share), canary_per_second)?.saturating_add(3);
    let persistent = seconds_for(12.0, canary_per_second)?.max(32);
    Some(concurrent.min(persistent))
}

fn seconds_for(requests: f64, per_second: f64) -> Option<u32> {
    (per_second > 0.0).then(|| (requests / per_second).ceil() as u32)
}
