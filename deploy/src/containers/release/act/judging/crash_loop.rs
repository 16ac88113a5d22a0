//! Ends a slow crash loop: a server that loads for many seconds and exits, again and again.
//!
//! The engine restarts such a container immediately, so it nearly always runs, and any run may be the one that migrates. A run that is
//! younger than all earlier ones has not come further than they did, so stopping it does no more harm than their exits have.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use super::failure::Failure;
use crate::Result;
use crate::containers::container::Container;
use crate::containers::release::docker::service::Service;

const EXITS_MIN: u64 = 3;
/// From a look at a container to its end.
const STOP_TIME: Duration = Duration::from_secs(3);
/// The runs of one loop differ in length. One has outlasted them once it is this many times as long as the longest.
const OUTLASTING_FACTOR: u32 = 2;
/// The number of further runs in which a safe moment may come.
const CHANCES_MAX: u64 = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    Limited,
    /// Nothing is stopped.
    Unlimited,
}

pub(crate) enum Outcome {
    /// All containers are stopped. The problem is a whole clause.
    Ended(Box<Failure>),
    Undecided,
    /// It is no crash loop, or may be migrating.
    LeftRunning,
}

pub(crate) struct CrashLoop {
    patience: Patience,
    /// By the containers' ids.
    runs: BTreeMap<String, Runs>,
}

impl CrashLoop {
    pub(crate) fn new(patience: Patience) -> Self {
        Self { patience, runs: BTreeMap::new() }
    }

    /// The engine keeps no list of runs, so this must see each look at the containers.
    pub(crate) fn observe(&mut self, containers: &[Container]) {
        for container in containers {
            self.runs.entry(container.id().to_owned()).or_default().observe(container);
        }
    }

    /// Stops the replicas of a service whose time is up, if that is safe for all of them.
    pub(crate) async fn try_to_end(
        &mut self,
        service: &Service<'_>,
        replicas: &[Container],
    ) -> Result<Outcome> {
        let verdicts = replicas.iter().map(|container| {
            let age = container.time_since_start().unwrap_or(Duration::MAX);
            self.runs.entry(container.id().to_owned()).or_default().judge(container, age)
        });
        match verdicts.max().filter(|_| self.patience == Patience::Limited) {
            None | Some(Verdict::Leave) => return Ok(Outcome::LeftRunning),
            Some(Verdict::Wait) => return Ok(Outcome::Undecided),
            Some(Verdict::Stop) => {}
        }

        // In its grace period, a program that ignores the signal would get further.
        let command = ["stop", "-t", "1"].into_iter().chain(replicas.iter().map(Container::id));
        service.host.docker(&Vec::from_iter(command)).await?;
        let first = &replicas[0];
        let problem = format!("{} has exited {} times while starting", first.name(), first.restart_count);
        Ok(Outcome::Ended(Box::new(Failure { has_ended: true, ..Failure::of(first, problem) })))
    }
}

/// The most cautious one of all replicas counts.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Stop,
    Wait,
    Leave,
}

/// The runs of one container whose start and end were seen.
#[derive(Default)]
struct Runs {
    /// The start of the run that was seen last, and the restarts before it.
    current: Option<(SystemTime, u64)>,
    shortest: Option<Duration>,
    longest: Duration,
    restarts_at_timeout: Option<u64>,
}

impl Runs {
    fn observe(&mut self, container: &Container) {
        let start = match self.current {
            _ if !container.is_running() => container.started_at(),
            Some((start, restarts)) if container.restart_count == restarts + 1 => Some(start),
            _ => None,
        };
        if let Some(length) = start.and_then(|start| container.finished_at()?.duration_since(start).ok()) {
            self.shortest = Some(self.shortest.map_or(length, |shortest| shortest.min(length)));
            self.longest = self.longest.max(length);
        }
        self.current = container
            .started_at()
            .filter(|_| container.is_running())
            .map(|start| (start, container.restart_count));
    }

    fn judge(&mut self, container: &Container, age: Duration) -> Verdict {
        let exits = container.restart_count;
        let chances = exits.saturating_sub(*self.restarts_at_timeout.get_or_insert(exits));
        let Some(shortest) = self.shortest.filter(|_| container.is_active()) else { return Verdict::Leave };

        if exits >= EXITS_MIN && (!container.is_running() || age < shortest.saturating_sub(STOP_TIME)) {
            Verdict::Stop
        } else if chances > CHANCES_MAX || (container.is_running() && age > OUTLASTING_FACTOR * self.longest)
        {
            Verdict::Leave
        } else {
            Verdict::Wait
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use serde_json::{from_value, json};

    use super::*;

    /// Looks each second at a container with runs of these lengths. Returns the first verdict after a timeout of 60 seconds, and its
    /// time.
    fn first_verdict(lengths: &[u64]) -> (Verdict, u64) {
        let mut runs = Runs::default();
        let mut start = 0;
        for (restarts, length) in lengths.iter().enumerate() {
            let time = humantime::format_rfc3339(UNIX_EPOCH + Duration::from_secs(start)).to_string();
            let state = json!({"Status": "running", "StartedAt": time, "FinishedAt": time});
            let container = from_value(json!({"State": state, "RestartCount": restarts})).unwrap();
            for age in 0..*length {
                runs.observe(&container);
                match (start + age >= 60).then(|| runs.judge(&container, Duration::from_secs(age))) {
                    None | Some(Verdict::Wait) => {}
                    Some(verdict) => return (verdict, start + age),
                }
            }
            start += length;
        }
        (Verdict::Wait, start)
    }

    #[test]
    fn only_a_run_that_is_younger_than_all_earlier_ones_is_stopped() {
        for (lengths, expected) in [
            (&[11; 20][..], (Verdict::Stop, 60)),
            // The fourth run is too old at the timeout.
            (&[11, 20, 15, 20, 20], (Verdict::Stop, 66)),
            (&[25; 20], (Verdict::Stop, 75)),
            (&[999], (Verdict::Leave, 60)),
            (&[11, 11, 11, 999], (Verdict::Leave, 60)),
            (&[15, 15, 15, 999], (Verdict::Leave, 76)),
            (&[28, 28, 999], (Verdict::Leave, 113)),
            (&[1, 20, 20, 20, 20, 20, 20, 20, 20, 20, 20], (Verdict::Leave, 161)),
        ] {
            assert_eq!(first_verdict(lengths), expected, "{lengths:?}");
        }
    }
}
