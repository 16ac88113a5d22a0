//! Finds the companions that fail with a new version. They get no requests, so only their exits tell.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::failure::{Failure, exit_of};
use crate::Result;
use crate::containers::container::Container;
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::docker::service::Service;

/// A worker may load its code for many seconds before it finds a fault.
const WATCH_TIME: Duration = Duration::from_secs(15);
/// For one whose earlier runs have taken longer to crash.
const WATCH_TIME_MAX: Duration = Duration::from_secs(120);
/// The first may be that of a run which has begun before the migration ended.
const CRASHES_MAX: u64 = 2;

pub(crate) struct Watch {
    names: Vec<String>,
    last_seen: Vec<Container>,
    deadline: Instant,
}

impl Watch {
    pub(crate) async fn begin(service: &Service<'_>, names: Vec<String>) -> Result<Self> {
        let last_seen = service.containers_of_all(&names).await?;
        let mut time = WATCH_TIME;
        for container in last_seen.iter().filter(|container| container.restart_count > 0) {
            if !has_ended_cleanly(service, container).await {
                time = time.max(time_after_crash(container));
            }
        }
        Ok(Self { names, last_seen, deadline: Instant::now() + time })
    }

    /// Returns a container that is down with an error, or that the engine keeps restarting after errors. Its first crash extends the watch.
    pub(crate) async fn finish(mut self, service: &Service<'_>) -> Result<Option<Failure>> {
        let mut crashes = BTreeMap::<String, u64>::new();
        while !self.names.is_empty() {
            let is_over = Instant::now() >= self.deadline;
            let current = service.containers_of_all(&self.names).await?;
            if let Some(failure) =
                current.iter().filter(|container| !container.is_active()).find_map(failure_of)
            {
                return Ok(Some(failure));
            }

            let mut has_crashed = false;
            for container in &current {
                let before = self.last_seen.iter().find(|before| before.id() == container.id());
                let restarts =
                    before.map_or(0, |before| container.restart_count.saturating_sub(before.restart_count));
                // Some workers end with 0 after a number of tasks, and rely on their restart policy.
                if restarts == 0 || has_ended_cleanly(service, container).await {
                    continue;
                }

                let count = crashes.entry(container.id().to_owned()).or_default();
                *count += restarts;
                if *count >= CRASHES_MAX {
                    return Ok(Some(crash_loop_of(container)));
                }
                self.deadline = self.deadline.max(Instant::now() + time_after_crash(container));
                has_crashed = true;
            }

            if is_over && !has_crashed {
                return Ok(current.iter().find_map(failure_of));
            }
            self.last_seen = current;
            sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }
}

/// Returns how long a restarted container must run to show that it has recovered: twice as long as its earlier runs, on average.
fn time_after_crash(container: &Container) -> Duration {
    let earlier =
        container.created_at().and_then(|created| container.started_at()?.duration_since(created).ok());
    let runs = u32::try_from(container.restart_count).unwrap_or(u32::MAX).max(1);
    (2 * earlier.unwrap_or_default() / runs).clamp(WATCH_TIME, WATCH_TIME_MAX)
}

/// Returns true if the engine has restarted a container after an error, and it has not recovered since.
pub(crate) async fn is_crashing(service: &Service<'_>, container: &Container) -> bool {
    if container.restart_count == 0 || !container.is_running() {
        return container.is_active() && container.has_failed();
    }

    let has_recovered = container.time_since_start().is_some_and(|time| time >= time_after_crash(container));
    !has_recovered && last_exit_code(service, container).await.is_none_or(|code| code != "0")
}

/// An unknown exit is no evidence against the version.
async fn has_ended_cleanly(service: &Service<'_>, container: &Container) -> bool {
    last_exit_code(service, container).await.is_none_or(|code| code == "0")
}

/// A restart resets the exit code, so only the engine's recent events have it. Those of other containers may have displaced it.
async fn last_exit_code(service: &Service<'_>, container: &Container) -> Option<String> {
    let own = format!("--filter=container={}", container.id());
    let format = "--format={{.Actor.Attributes.exitCode}}";
    let command = ["events", "--since=1h", "--until=0s", "--filter=event=die", &own, format];
    service.host.docker_quietly(&command).await.ok()?.lines().last().map(str::to_owned)
}

/// Finds the containers that are down with an error now.
pub(crate) async fn find_failures(service: &Service<'_>, names: &[String]) -> Result<Vec<Failure>> {
    Ok(service.containers_of_all(names).await?.iter().filter_map(failure_of).collect())
}

/// Returns a container that is down with an error, or that runs only between two crashes.
pub(crate) async fn find_culprit(service: &Service<'_>, names: &[String]) -> Result<Option<Failure>> {
    for container in service.containers_of_all(names).await? {
        if let Some(failure) = failure_of(&container) {
            return Ok(Some(failure));
        }
        if container.restart_count >= CRASHES_MAX && is_crashing(service, &container).await {
            return Ok(Some(crash_loop_of(&container)));
        }
    }
    Ok(None)
}

fn crash_loop_of(container: &Container) -> Failure {
    Failure::of(container, format!("{} keeps crashing", container.name()))
}

pub(crate) fn failure_of(container: &Container) -> Option<Failure> {
    let event = match container.has_started() {
        false => "did not start".to_owned(),
        true if container.has_failed() => exit_of(container),
        true => return None,
    };
    Some(Failure::of(container, format!("{} {event}", container.name())))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_slow_crash_is_awaited_longer() {
        for (started, restarts, seconds) in [
            ("00:00:04", 1, 15),
            ("00:01:30", 3, 60),
            ("00:01:30", 30, 15),
            ("05:00:00", 1, 120),
            ("unknown", 1, 15),
        ] {
            let state = json!({"StartedAt": format!("2027-01-01T{started}.123456789Z")});
            let container =
                json!({"Created": "2027-01-01T00:00:00.1Z", "RestartCount": restarts, "State": state});
            assert_eq!(
                time_after_crash(&from_value(container).unwrap()).as_secs(),
                seconds,
                "{started} {restarts}"
            );
        }
    }
}
