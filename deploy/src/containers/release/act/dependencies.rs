//! Runs the jobs, and starts the servers that a version needs. A job has no timeout and is never killed, because it may be migrating.
//!
//! The problem of each failure is a whole clause, such as `migrate exited with code 1`.

use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::attempt::Attempt;
use super::creation;
use super::judging::failure::{Failure, exit_of};
use super::judging::readiness::recovery_timeout;
use crate::Result;
use crate::containers::container::{Container, HealthStatus};
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::docker::service::Service;
use crate::containers::release::plan::step::{Action, JOB_RESTARTS_MAX, Need, Step};
use crate::containers::release::records::previous::Previous;
use crate::process::terminal::{say, warn};

/// How long the engine may fail during the wait for a job.
const ENGINE_PATIENCE: Duration = Duration::from_secs(60);

pub(super) async fn await_earlier_jobs(attempt: &mut Attempt<'_>, containers: &[String]) -> Result<()> {
    for name in containers {
        say(&format!("waiting for the job {name}; to end it: docker stop {name}"));
    }

    attempt.earlier_jobs = attempt.seen.named(containers);
    while !attempt.service().refresh(&attempt.earlier_jobs).await?.iter().all(has_ended) {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(super) async fn remove_ended_jobs(attempt: &Attempt<'_>, containers: &[String]) -> Result<()> {
    let mut jobs = attempt.service().refresh(&attempt.seen.named(containers)).await?;
    jobs.retain(|job| !job.is_active());
    withdraw_jobs(attempt.service(), &jobs, attempt.target.as_ref()).await
}

/// Replaces the containers of jobs by those in the record, which do not run: `docker compose start` does not start a service whose job
/// has no container. Removes the others, unless they hold volumes.
pub(super) async fn withdraw_jobs(
    service: &Service<'_>,
    jobs: &[Container],
    record: Option<&Previous>,
) -> Result<()> {
    for name in BTreeSet::from_iter(jobs.iter().map(Container::service)) {
        if let Some(old) = record.and_then(|record| record.jobs.get(name))
            && service.host.has_image(&old.model()?.image).await?
        {
            match old.take_over(&service.other(name)).await {
                Ok(()) => continue,
                Err(error) => warn(&format!("{name} does not get its old container: {}", error.describe().0)),
            }
        }

        let own = Vec::from_iter(jobs.iter().filter(|job| job.service() == name).cloned());
        match own.iter().any(|job| service.holds_volume(job)) {
            true => warn(&format!(
                "{name} holds a volume, so it stays, and `docker compose restart` would run it"
            )),
            false => service.apply("rm", &own).await?,
        }
    }
    Ok(())
}

/// An error may have ended the wait for a job, and the old version must not start under its migration.
pub(super) async fn await_running_jobs(attempt: &Attempt<'_>) -> Result<()> {
    let jobs = attempt.plan.steps.jobs.iter().filter_map(|step| match step {
        Step::AwaitDependency(need) if need.dependency.is_job() => Some(&need.name),
        _ => None,
    });
    for name in jobs {
        if !read_patiently(attempt.service(), name).await?.iter().all(has_ended) {
            say(&format!("waiting for the job {name} before going back; to end it, use `docker stop`"));
            await_success(attempt.service(), name).await?;
        }
    }
    Ok(())
}

/// The engine may be restarting, while its containers keep running.
async fn read_patiently(service: &Service<'_>, name: &str) -> Result<Vec<Container>> {
    let deadline = Instant::now() + ENGINE_PATIENCE;
    loop {
        match service.containers_of(name).await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

async fn create_and_start(attempt: &mut Attempt<'_>, need: &Need) -> Result<()> {
    let service = attempt.service();
    let name = &need.name;
    if need.action == Action::Replace {
        return creation::update(attempt, slice::from_ref(name)).await;
    }

    creation::create_dependency(attempt, need).await?;
    // Compose has replaced those that differ from the file.
    let earlier = service.refresh(&attempt.earlier_jobs).await?;
    if earlier.iter().any(|job| job.service() == name && job.state.exit_code == 0) {
        return Ok(());
    }

    if need.action == Action::Launch {
        attempt.started_one_shots.push(name.clone());
    }
    say(&format!("running {name}"));
    service.up(name, &["--detach", "--no-recreate"]).await
}

pub(super) async fn start(attempt: &mut Attempt<'_>, need: &Need) -> Result<Option<Failure>> {
    let name = &need.name;
    let started = create_and_start(attempt, need).await;
    let failure =
        started.err().map(|error| Failure::new(format!("{name} did not start: {}", error.describe().0)));
    Ok(unless_optional(need, failure))
}

pub(super) async fn await_condition(attempt: &mut Attempt<'_>, need: &Need) -> Result<Option<Failure>> {
    let failure = match need.dependency.is_job() {
        true => await_success(attempt.service(), &need.name).await?,
        false => await_health(attempt, need).await?,
    };
    let failure = unless_optional(need, failure);

    let still_runs =
        |failure: &Failure| !failure.has_ended && failure.culprit.as_ref().is_some_and(Container::is_running);
    attempt.has_late_dependency = need.action == Action::Replace && failure.as_ref().is_some_and(still_runs);
    Ok(failure)
}

async fn await_success(service: &Service<'_>, name: &str) -> Result<Option<Failure>> {
    loop {
        let containers = read_patiently(service, name).await?;
        if let Some(failed) = containers.iter().find(|job| has_ended(job) && job.has_failed()) {
            if failed.is_active() {
                service.apply("stop", slice::from_ref(failed)).await?;
            }
            return Ok(Some(Failure::of(failed, format!("{name} {}", exit_of(failed)))));
        }
        if containers.iter().all(has_ended) {
            return Ok(None);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A companion may be migrating, so it can run unhealthy for a while.
async fn await_health(attempt: &Attempt<'_>, Need { name, action, .. }: &Need) -> Result<Option<Failure>> {
    let service = attempt.service();
    let is_companion = *action == Action::Replace;
    let deadline = Instant::now() + recovery_timeout(attempt.session);
    loop {
        let containers = service.containers_of(name).await?;
        let is_down =
            |server: &Container| has_ended(server) || server.state.health.status == HealthStatus::Unhealthy;
        if !containers
            .iter()
            .any(|server| is_down(server) || server.state.health.status == HealthStatus::Starting)
        {
            return Ok(None);
        }

        let is_patient = is_companion && Instant::now() < deadline;
        if let Some(failed) =
            containers.iter().find(|server| is_down(server) && !(is_patient && server.is_running()))
        {
            return Ok(Some(Failure::of(failed, format!("{name} is unhealthy"))));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn unless_optional(need: &Need, failure: Option<Failure>) -> Option<Failure> {
    if failure.is_some() && !need.dependency.is_required() {
        warn(&format!("the optional dependency {} has failed", need.name));
        return None;
    }
    failure
}

fn has_ended(container: &Container) -> bool {
    !container.is_active() || (!container.is_running() && container.restart_count >= JOB_RESTARTS_MAX)
}
