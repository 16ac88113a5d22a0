//! Decides whether a failed release goes back, and otherwise keeps the old version from starting.

use super::attempt::{Attempt, Progress};
use super::{creation, dependencies, images, one_shots};
use crate::Result;
use crate::containers::container::Container;
use crate::containers::release::plan::role::Role;
use crate::containers::release::plan::{DATA_WARNING, Plan, Reaction};
use crate::containers::release::project::definition::Order;
use crate::driver::{self, Activity, Pause};
use crate::process::terminal::warn;

/// Returns `None` if the version is to be withdrawn. No job runs then.
pub(super) async fn after_failure(attempt: &mut Attempt<'_>) -> Result<Option<Pause>> {
    let plan = attempt.plan;
    let stops_first = plan.change.order == Order::StopFirst;
    let containers = attempt.service().containers_of_project().await?;
    let has_run = has_run(attempt, &containers);

    let is_new = |container: &&Container| container.is_in(&attempt.new);
    let is_active = attempt.has_late_dependency || containers.iter().filter(is_new).any(Container::is_active);
    let is_restarting = |container: &Container| container.is_active() && !container.is_running();
    let activity = if containers.iter().filter(is_new).any(is_restarting) {
        Activity::Restarting
    } else if is_active && attempt.progress != Progress::Ended {
        Activity::Running
    } else {
        Activity::Stopped
    };
    let service = attempt.service();
    let lasting = plan.companions.lasting();
    let started = plan.companions.started(&lasting).map(String::as_str);
    let stop_command =
        service.flags.compose_line(&Vec::from_iter(["stop", service.name].into_iter().chain(started)));
    let is_active_companion = |container: &Container| {
        container.is_active() && lasting.iter().any(|name| name == container.service())
    };
    let pause = Pause {
        activity,
        is_site: true,
        stop_command: (activity != Activity::Stopped || containers.iter().any(is_active_companion))
            .then_some(stop_command),
        old: attempt.way_back.as_ref().map(|way_back| way_back.previous.version.clone()),
        is_old_stopped: stops_first && plan.change.replaces,
    };

    // A canary that has been ready has ended its migration.
    let may_migrate = is_active && attempt.progress == Progress::Starting;
    let is_risky = may_migrate || (has_run && pause.is_old_stopped);
    let can_return = pause.old.is_some() || attempt.old.iter().any(Container::is_running);
    if (plan.reaction == Reaction::Pause && is_risky) || (pause.is_old_stopped && !can_return) {
        if pause.is_old_stopped
            && let Err(error) = retire_old(attempt, &containers).await
        {
            warn(&format!("`docker compose start` would start the old version: {}", error.describe().0));
        }
        if is_active && attempt.progress != Progress::Ready {
            name_waiting_companions(attempt);
        }
        return Ok(Some(pause));
    }

    if stops_first {
        dependencies::await_running_jobs(attempt).await?;
        one_shots::await_before_return(attempt).await?;
    }
    if has_run && !attempt.is_rollback() && plan.change.replaces && (stops_first || plan.steps.has_jobs()) {
        warn(DATA_WARNING);
    }
    Ok(None)
}

/// Precedes the first job or container of the version. The cluster then names the pause even if this command is killed.
pub(super) async fn announce(attempt: &Attempt<'_>) {
    if keeps_old_stopped(attempt.plan) {
        let version = &attempt.plan.change.version;
        driver::announce_pause(&attempt.session.registry, version, attempt.gap(), attempt.rollback_command())
            .await;
    }
}

fn keeps_old_stopped(Plan { reaction, change, .. }: &Plan) -> bool {
    *reaction == Reaction::Pause && change.order == Order::StopFirst && change.replaces
}

/// Precedes the start of any other service, and the wait for the version. A kill or a reboot must then leave the project as a pause
/// does. This cannot wait until a job runs: the engine fills each empty volume of a container that it creates.
pub(super) async fn prepare(attempt: &mut Attempt<'_>) {
    if !keeps_old_stopped(attempt.plan) || attempt.has_retired_old {
        return;
    }

    attempt.has_retired_old = true;
    if let Ok(containers) = attempt.service().containers_of_project().await {
        // A container may need a file that the job is yet to write. A pause tries again, and warns.
        let _ = retire_old(attempt, &containers).await;
    }
}

/// Undoes [`prepare`] for the jobs and one-shots, and brings the recorded jobs back. Otherwise `docker compose start` would run those
/// of the failed version. A job that has succeeded stays, because the old one may reject the migrated data.
pub(super) async fn withdraw_jobs(attempt: &Attempt<'_>) -> Result<()> {
    let previous = attempt.way_back.as_ref().map(|way_back| &way_back.previous);
    let mut jobs = attempt.service().containers_of_project().await?;
    jobs.retain(|job| {
        let is_recorded = previous.is_some_and(|previous| previous.jobs.contains_key(job.service()));
        let is_created = !job.has_started() && !job.is_in(&attempt.seen.containers);
        let has_succeeded = job.has_started() && !job.has_failed();
        let may_go =
            (is_recorded && !has_succeeded) || (is_created && runs_once(attempt.plan, job.service()));
        job.is_replica() && !job.is_active() && may_go
    });
    dependencies::withdraw_jobs(attempt.service(), &jobs, previous).await
}

/// They await the health of a service that may still become ready.
fn name_waiting_companions(attempt: &Attempt<'_>) {
    let service = attempt.service();
    let followers = attempt.plan.companions.followers();
    for name in followers.into_iter().filter(|name| service.project.awaits_health(name, service.name)) {
        warn(&format!("{name} starts only once this command has seen {} ready", service.name));
    }
}

/// Returns true if a job or the version has run, also in an earlier command. One that could not be created or started has not.
fn has_run(attempt: &Attempt<'_>, containers: &[Container]) -> bool {
    let Attempt { plan, seen, .. } = attempt;
    let has_run = |container: &Container| {
        match seen.containers.iter().find(|before| before.id() == container.id()) {
            // The engine also restarts the old version's servers.
            Some(before) if before.has_started() => {
                runs_once(plan, container.service()) && before.started_at() != container.started_at()
            }
            _ => container.has_started(),
        }
    };
    let is_part = |container: &&Container| {
        container.is_replica() && plan.created().any(|name| name == container.service())
    };

    attempt.has_run_before || attempt.has_run_hooks || containers.iter().filter(is_part).any(has_run)
}

fn runs_once(plan: &Plan, service: &str) -> bool {
    plan.parts.get(service).is_some_and(|part| matches!(part.role, Role::Job | Role::OneShot))
}

/// Leaves the project as a failed `docker compose up` does: each stopped container of the old version gives way to one that is only
/// created. Otherwise `docker compose restart` would start the old version, or its jobs. The records can bring it back.
async fn retire_old(attempt: &mut Attempt<'_>, containers: &[Container]) -> Result<()> {
    let service = attempt.service();
    let Some(way_back) = &attempt.way_back else { return Ok(()) };
    let recorded = Vec::from_iter(way_back.previous.with_companions(service.name).map(|(name, _)| name));
    let plan = attempt.plan;
    let may_go = |name: &&String| recorded.contains(&name.as_str()) || runs_once(plan, name);

    for name in service.project.in_start_order(plan.created().filter(may_go).cloned()) {
        let own = containers.iter().filter(|container| container.is_replica() && container.service() == name);
        let own = Vec::from_iter(own.cloned());
        let is_stopped_old =
            |container: &Container| !container.is_active() && container.is_in(&attempt.seen.containers);
        if own.is_empty() || !own.iter().all(is_stopped_old) {
            continue;
        }

        if name != service.name {
            creation::create_companion(attempt, &name).await?;
        } else if !attempt.old.is_empty() {
            images::pin(attempt, &name).await?;
            service.create_in_place(&own, attempt.plan.change.replicas).await?;
        }
    }
    Ok(())
}
