//! Starts and awaits the one-shots, such as a migration on which nothing depends. Their failure is only a warning.

use std::convert::Infallible;

use tokio::time::{Instant, sleep};

use super::attempt::{Attempt, Progress};
use super::creation;
use super::judging::crashes;
use super::traffic::drain;
use crate::Result;
use crate::containers::container::Container;
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::docker::service::names;
use crate::containers::release::plan::step::JOB_RESTARTS_MAX;
use crate::containers::release::session::Session;
use crate::process::terminal::{remark, say, warn};

pub(super) async fn start(attempt: &mut Attempt<'_>, services: &[String]) -> Result<()> {
    attempt.started_one_shots.extend_from_slice(services);
    let canary = if attempt.is_shielded { attempt.new.clone() } else { Vec::new() };
    let session = attempt.session;
    let started = tokio::select! {
        started = creation::update(attempt, services) => started,
        never = keep_drained(session, &canary) => match never {},
    };
    if let Err(error) = started {
        warn(&format!("{} did not start: {}", services.join(", "), error.describe().0));
    }
    if attempt.progress == Progress::Ready {
        attempt.late_one_shots = find_late(attempt, &[]).await?;
    }
    Ok(())
}

/// The canary registers while Compose creates the one-shots. If the registry fails, the next step reports that.
async fn keep_drained(session: &Session<'_>, canary: &[Container]) -> Infallible {
    loop {
        if !canary.is_empty()
            && let Ok((nodes, _)) = session.partition_nodes(canary).await
        {
            let _ = drain::begin(&session.registry.client, &nodes).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn started(attempt: &Attempt<'_>) -> Result<Vec<Container>> {
    attempt.service().containers_of_all(&attempt.started_one_shots).await
}

pub(super) async fn are_migrating(attempt: &Attempt<'_>) -> Result<bool> {
    Ok(started(attempt).await?.iter().any(may_be_migrating))
}

/// Returns those that have come too late for the version's first visitors, or for one of the servers that are `down`.
pub(super) async fn find_late(attempt: &Attempt<'_>, down: &[Container]) -> Result<Vec<Container>> {
    let mut late = started(attempt).await?;
    late.retain(|one_shot| one_shot.is_in(&attempt.late_one_shots) || is_late(one_shot, down));
    Ok(late)
}

pub(super) async fn await_before_canary(attempt: &mut Attempt<'_>, services: &[String]) -> Result<()> {
    let mut running = attempt.service().containers_of_all(services).await?;
    running.retain(may_be_migrating);
    if !running.is_empty() {
        say(&format!("the canary gets no requests until {} has ended", names(&running)));
    }
    await_end(attempt, &running).await
}

pub(super) async fn await_before_return(attempt: &mut Attempt<'_>) -> Result<()> {
    let mut running = started(attempt).await?;
    running.retain(may_be_migrating);
    if !running.is_empty() && !attempt.time_for_one_shots.is_zero() {
        say(&format!("waiting for {} before going back; to end it, use `docker stop`", names(&running)));
        await_end(attempt, &running).await?;
    }
    Ok(())
}

/// Returns early once the command's time for one-shots is used up.
pub(super) async fn await_end(attempt: &mut Attempt<'_>, one_shots: &[Container]) -> Result<()> {
    let deadline = Instant::now() + attempt.time_for_one_shots;
    while let Some(running) = attempt.service().refresh(one_shots).await?.into_iter().find(may_be_migrating) {
        if Instant::now() >= deadline {
            warn(&format!("{} has not ended, so the command continues without it", running.name()));
            break;
        }
        if attempt.is_shielded {
            // A canary that has restarted registers without its drain.
            drain::begin(
                &attempt.session.registry.client,
                &attempt.session.partition_nodes(&attempt.new).await?.0,
            )
            .await?;
        }
        sleep(POLL_INTERVAL).await;
    }
    attempt.time_for_one_shots = deadline.saturating_duration_since(Instant::now());
    Ok(())
}

/// Names those that may be why the new version has failed.
pub(super) async fn name_suspects(attempt: &Attempt<'_>) -> Result<()> {
    for container in started(attempt).await? {
        if let Some(problem) = problem(&container) {
            remark(&attempt.service().last_log_lines(&container).await);
            warn(&format!("{problem}, which may be the cause. The next release runs it again"));
        } else if container.is_active() {
            warn(&format!(
                "{} is still running, and may be migrating; let it end before you release again or roll back. If the new \
                 version needs it, depend on it with `condition: service_completed_successfully`. If it is a worker, give it \
                 `{}`, so that it goes back too",
                container.name(),
                attempt.service().project.definition(container.service()).restart_declarations()[0]
            ));
        }
    }
    Ok(())
}

/// Says how a one-shot has failed. With `restart: on-failure`, it may be running again.
pub(super) fn problem(one_shot: &Container) -> Option<String> {
    let is_retrying = one_shot.is_active() && one_shot.restart_count > 0;
    let retry = is_retrying.then(|| format!("{} has failed and was restarted", one_shot.name()));
    crashes::failure_of(one_shot).map(|failure| failure.problem).or(retry)
}

/// One that is restarted after each failure never exits, but counts as ended when a job would.
fn may_be_migrating(one_shot: &Container) -> bool {
    one_shot.is_active() && one_shot.restart_count < JOB_RESTARTS_MAX
}

/// Returns true if a one-shot still runs, or has succeeded after the start of a server that is `down`.
fn is_late(one_shot: &Container, down: &[Container]) -> bool {
    let has_missed_it = |server: &Container| server.started_at() < one_shot.finished_at();
    may_be_migrating(one_shot)
        || (!one_shot.is_active() && !one_shot.has_failed() && down.iter().any(has_missed_it))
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
