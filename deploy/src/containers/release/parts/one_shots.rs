//! Starts the services again that had exited, such as a migration on which nothing depends. As with `docker compose up`, the
//! new version does not wait for them.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::companions::{self, Companions};
use super::jobs::RESTARTS_MAX;
use crate::Result;
use crate::containers::container::Container;
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::project::service::{Service, names};
use crate::process::terminal::{remark, say, warn};

/// A service that an operator has stopped can look like a one-shot, and then never ends.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// How far the released service has come.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Moment {
    BeforeStart,
    Started,
    Ready,
}

/// Those that have yet to start, each with the earliest moment that its `depends_on` allows.
#[derive(Default)]
pub(crate) struct OneShots(Vec<(String, Moment)>);

impl OneShots {
    /// Leaves out those that the `unfinished` release has started, unless they have failed.
    pub(crate) async fn prepare(
        service: &Service<'_>,
        companions: &Companions,
        unfinished: &[String],
    ) -> Result<Self> {
        let mut pending = Vec::new();
        for name in &companions.one_shots {
            let containers = service.containers_of(name).await?;
            if unfinished.contains(name)
                && containers.iter().all(|container| container.has_started() && !container.has_failed())
                && service.would_recreate(name, Some(containers.len().max(1))).await == Some(false)
            {
                continue;
            }

            let needs = |other: &str| service.project.depends_on(name, other);
            let moment = if companions::needs_health(service, name) {
                Moment::Ready
            } else if needs(service.name) || companions.followers().into_iter().any(needs) {
                Moment::Started
            } else {
                Moment::BeforeStart
            };
            pending.push((name.clone(), moment));
        }
        Ok(Self(pending))
    }

    pub(crate) fn precede_service(&self) -> bool {
        self.0.iter().any(|(_, moment)| *moment == Moment::BeforeStart)
    }

    pub(crate) async fn start(&mut self, service: &Service<'_>, now: Moment) {
        self.start_if(service, now, |_| true).await;
    }

    /// A failure is only a warning.
    pub(super) async fn start_if(
        &mut self,
        service: &Service<'_>,
        now: Moment,
        may_start: impl Fn(&str) -> bool,
    ) {
        let due = self.0.extract_if(.., |(name, moment)| *moment <= now && may_start(name));
        let due = Vec::from_iter(due.map(|(name, _)| name));
        if let Err(error) = companions::update(service, &due).await {
            warn(&format!("{} did not start: {}", due.join(", "), error.describe().0));
        }
    }

    /// Returns the containers of those that this release has started.
    pub(crate) async fn started(
        &self,
        service: &Service<'_>,
        companions: &Companions,
    ) -> Result<Vec<Container>> {
        let started = companions.one_shots.iter().filter(|name| !self.0.iter().any(|(own, _)| own == *name));
        companions::containers(service, &Vec::from_iter(started.cloned())).await
    }

    /// Names those that may be why the new version has failed.
    pub(crate) async fn name_suspects(&self, service: &Service<'_>, companions: &Companions) -> Result<()> {
        for container in self.started(service, companions).await? {
            if let Some(problem) = problem(&container) {
                remark(&service.last_log_lines(&container).await);
                warn(&format!("{problem}, which may be the cause. The next release runs it again"));
            } else if container.is_active() {
                warn(&format!(
                    "{} is still running, and may be migrating; let it end before you release again or roll back. If the new \
                     version needs it, depend on it with `condition: service_completed_successfully`",
                    container.name()
                ));
            }
        }
        Ok(())
    }
}

/// Says how a one-shot has failed. With `restart: on-failure`, it may be running again.
pub(crate) fn problem(one_shot: &Container) -> Option<String> {
    let event = match one_shot.state.exit_code {
        _ if !one_shot.has_started() => "did not start".to_owned(),
        code if one_shot.has_failed() => format!("exited with code {code}"),
        _ if one_shot.is_active() && one_shot.restart_count > 0 => "has failed and was restarted".to_owned(),
        _ => return None,
    };
    Some(format!("{} {event}", one_shot.name()))
}

/// One that is restarted after each failure never exits, but counts as ended when a job would.
pub(crate) fn may_be_migrating(one_shot: &Container) -> bool {
    one_shot.is_active() && one_shot.restart_count < RESTARTS_MAX
}

/// Returns true if a one-shot still runs, or has succeeded too late for one of the containers that have `failed`.
pub(crate) fn is_late(one_shot: &Container, failed: &[Container]) -> bool {
    let time = |text: &str| humantime::parse_rfc3339(text).ok();
    let has_missed_it = |other: &Container| time(&other.state.started_at) < time(&one_shot.state.finished_at);
    may_be_migrating(one_shot)
        || (!one_shot.is_active() && !one_shot.has_failed() && failed.iter().any(has_missed_it))
}

/// Waits for one-shots that were `running` when a step of the release failed. Returns false if there are none.
///
/// The step is repeated however they end, because the version may have recovered meanwhile.
pub(crate) async fn await_end(service: &Service<'_>, running: &[Container], step: &str) -> Result<bool> {
    if running.is_empty() {
        return Ok(false);
    }

    say(&format!(
        "{step} has failed while {} was running, so it is repeated once that has ended",
        names(running)
    ));
    let deadline = Instant::now() + WAIT_MAX;
    while Instant::now() < deadline && service.refresh(running).await?.iter().any(may_be_migrating) {
        sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_start_is_repeated_only_if_it_has_overlapped_a_migration_that_can_succeed() {
        let failed = [from_value(json!({"State": {"StartedAt": "2027-01-01T00:00:05.5Z"}})).unwrap()];
        for (status, code, restarts, finished, expected) in [
            ("running", 0, 0, "00", true),
            ("restarting", 1, 2, "04", true),
            ("restarting", 1, 10, "06", false),
            ("running", 0, 10, "06", false),
            ("exited", 0, 0, "05.51", true),
            ("exited", 0, 0, "05", false),
            ("exited", 1, 0, "06", false),
        ] {
            let state = json!({"Status": status, "ExitCode": code, "FinishedAt": format!("2027-01-01T00:00:{finished}Z")});
            let one_shot = from_value(json!({"State": state, "RestartCount": restarts})).unwrap();
            assert_eq!(is_late(&one_shot, &failed), expected, "{state}");
        }
    }
}
