//! The plan that `rollout start` prints.

use std::time::Duration;

use kenger_types::rollout::{RolloutSettings, Steps};
use kenger_types::rollout_plan::{Checks, QUERY_DELAY_SECONDS, estimate};

use crate::output::Table;

/// The plan recommends `--check` if waiting for requests adds more than this.
const TRAFFIC_DELAY_MAX_SECONDS: u64 = 600;

/// The requests that a rollout can expect.
#[derive(Debug, Clone, Copy)]
pub(super) struct Traffic {
    pub(super) requests_per_second: f64,
    pub(super) checks: Checks,
    pub(super) has_queries: bool,
}

/// Returns a table of the steps, followed by their total time.
pub(super) fn describe_steps(steps: &Steps, settings: &RolloutSettings, traffic: Traffic) -> String {
    let mut estimates = estimate(steps, settings, traffic.checks, traffic.requests_per_second);
    if let Some(first) = estimates.first_mut().filter(|_| traffic.has_queries) {
        first.seconds = first.seconds.map(|seconds| seconds.max(QUERY_DELAY_SECONDS));
    }
    let open_ended = if settings.manual { "until promoted" } else { "needs traffic" };

    let mut table = Table::new(&[">STEP", ">SHARE", ">AT LEAST"]);
    for ((step, share), estimate) in (1..).zip(steps.iter()).zip(&estimates) {
        // The last step begins below 100%, and reaches that only if the leader ends it.
        let share = if settings.manual { estimate.share } else { share };
        table.row([
            step.to_string(),
            share.to_string(),
            estimate.seconds.map_or(open_ended.to_owned(), duration),
        ]);
    }

    let total: Option<u64> = estimates.iter().map(|estimate| estimate.seconds.map(u64::from)).sum();
    let mut lines = vec![table.render()];
    lines.push(match total {
        Some(seconds) => format!("a good version is done about {} after step 1 begins", duration(seconds)),
        None if settings.manual => {
            "`rollout promote` ends each step; after the last one, the new version gets 100%".to_owned()
        }
        None => "without requests or reported direct calls, the rollout cannot finish".to_owned(),
    });

    let has_requests = traffic.requests_per_second > 0.0;
    let shortest =
        u64::from(steps.count() - 1) * u64::from(settings.step_seconds) + u64::from(settings.bake_seconds);
    let is_delayed = total.is_some_and(|seconds| seconds > shortest + TRAFFIC_DELAY_MAX_SECONDS);
    if traffic.checks == Checks::None && (!has_requests || is_delayed) {
        lines.push("to test both versions with synthetic requests, start again with `--check PATH --replace --again`".to_owned());
    }
    lines.join("\n")
}

/// Formats requests per second, with decimals for low rates.
pub(super) fn rate_text(rate: f64) -> String {
    let scale = match rate {
        10.0.. => 1.0,
        0.5.. => 10.0,
        _ => 100.0,
    };
    ((rate * scale).round() / scale).to_string()
}

/// Formats seconds without rounding, so that the steps add up to the total: `1h 2m 5s`.
fn duration(seconds: impl Into<u64>) -> String {
    humantime::format_duration(Duration::from_secs(seconds.into())).to_string()
}

#[cfg(test)]
mod tests {
    use kenger_types::rollout_plan::steps;

    use super::*;

    const IDLE: Traffic = Traffic { requests_per_second: 0.0, checks: Checks::None, has_queries: false };

    fn plan(traffic: Traffic, manual: bool) -> String {
        let settings = RolloutSettings { manual, ..RolloutSettings::default() };
        let text = describe_steps(&steps(traffic.requests_per_second), &settings, traffic);
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_plan_has_the_steps_and_the_total() {
        let traffic = Traffic { requests_per_second: 1.0, ..IDLE };
        let text = plan(traffic, false);
        for part in ["1 25% 2m", "2 50% 1m", "3 100% 10m", "about 13m"] {
            assert!(text.contains(part), "{part}: {text}");
        }

        let with_queries = plan(Traffic { has_queries: true, ..traffic }, false);
        assert!(with_queries.contains("1 25% 4m") && with_queries.contains("about 15m"), "{with_queries}");

        let manual = plan(traffic, true);
        assert!(manual.contains("3 95% until promoted"), "{manual}");
    }

    #[test]
    fn checks_are_recommended_only_if_traffic_is_lacking() {
        for (requests_per_second, checks, expected) in [
            (0.0, Checks::None, true),
            (0.1, Checks::None, true),
            (1.0, Checks::None, false),
            (0.0, Checks::Standard, false),
        ] {
            let text = plan(Traffic { requests_per_second, checks, ..IDLE }, false);
            assert_eq!(text.contains("--check"), expected, "{text}");
        }
        assert!(plan(IDLE, false).contains("cannot finish"));
    }
}
