//! Performs the steps of a plan, and repeats one that may have failed only because it came too early.

use std::time::Duration;

use super::attempt::{Attempt, Progress};
use super::judging::failure::Failure;
use super::judging::visitors::Visitors;
use super::traffic::drain;
use super::{
    canary, companions, creation, dependencies, hooks, mounts, neighbors, one_shots, pause, probation,
};
use crate::containers::container::Container;
use crate::containers::release::docker::service::names;
use crate::containers::release::plan::Change;
use crate::containers::release::plan::step::{Action, Need, Step};
use crate::containers::release::project::definition::Order;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

/// Ends at the first failure of the version.
pub(super) async fn run(attempt: &mut Attempt<'_>, steps: &[Step]) -> Result<Option<Failure>> {
    // Nothing is started for a version that has exited immediately, unless it gets a second chance.
    let mut postponed = Vec::new();
    for step in steps {
        if attempt.progress == Progress::Ended && matches!(step, Step::BringAlong(_) | Step::StartOneShots(_))
        {
            postponed.push(step);
        } else if let Some(failure) = perform(attempt, step).await? {
            postponed.push(step);
            let failure = retry(attempt, &std::mem::take(&mut postponed), step, failure).await?;
            if failure.is_some() {
                return Ok(failure);
            }
        }
    }
    Ok(None)
}

/// Removes the two causes of a failure that are no fault of the version, and performs the `pending` steps again.
async fn retry(
    attempt: &mut Attempt<'_>,
    pending: &[&Step],
    failed: &Step,
    mut failure: Failure,
) -> Result<Option<Failure>> {
    if await_migration(attempt, failed, &failure).await? {
        let Some(again) = repeat(attempt, pending).await? else { return Ok(None) };
        failure = again;
    }

    let may_be_proxy =
        attempt.plan.change.order == Order::StopFirst && matches!(failed, Step::AwaitReady | Step::Probation);
    if !may_be_proxy || failure.has_ended {
        return Ok(Some(failure));
    }
    if probation::restart_stale_proxy(attempt).await? {
        let Some(again) = repeat(attempt, &[failed]).await? else { return Ok(None) };
        failure = again;
    }
    probation::blame_server(attempt, failure).await.map(Some)
}

/// Returns the result of the last step.
async fn repeat(attempt: &mut Attempt<'_>, steps: &[&Step]) -> Result<Option<Failure>> {
    if attempt.visitors.is_some() {
        attempt.count_visitors().await;
    }
    if attempt.progress == Progress::Ended {
        attempt.progress = Progress::Starting;
    }

    let mut failure = None;
    for step in steps {
        failure = perform(attempt, step).await?;
    }
    Ok(failure)
}

/// A program may fail until a one-shot has migrated its data, on which the old version may then fail. So this waits for the one-shots,
/// and restarts the servers that are down. Returns false if no one-shot can be the cause.
async fn await_migration(attempt: &mut Attempt<'_>, failed: &Step, failure: &Failure) -> Result<bool> {
    if attempt.started_one_shots.is_empty() {
        return Ok(false);
    }

    let service = attempt.service();
    let (subject, servers) = match failed {
        Step::AwaitDependency(Need { name, action: Action::Replace, .. }) => {
            ("the start", service.containers_of(name).await?)
        }
        Step::AwaitReady => {
            let dependencies = attempt.working(&attempt.plan.companions.dependencies);
            ("the start", [service.containers_of_all(&dependencies).await?, attempt.new.clone()].concat())
        }
        Step::Probation if !failure.has_ended => ("a test", Vec::new()),
        _ => return Ok(false),
    };
    let find_down = async || -> Result<Vec<Container>> {
        Ok(service.refresh(&servers).await?.into_iter().filter(|server| !server.is_running()).collect())
    };

    let late = one_shots::find_late(attempt, &find_down().await?).await?;
    if late.is_empty() {
        return Ok(false);
    }
    say(&format!(
        "{subject} has failed while {} was running, so it is repeated once that has ended. To end the wait, use \
         `docker stop`",
        names(&late)
    ));
    // However they end, because the version may have recovered meanwhile.
    one_shots::await_end(attempt, &late).await?;
    service.apply("restart", &find_down().await?).await.map(|()| true)
}

async fn perform(attempt: &mut Attempt<'_>, step: &Step) -> Result<Option<Failure>> {
    let service = attempt.service();
    match step {
        Step::AwaitEarlierJobs(containers) => dependencies::await_earlier_jobs(attempt, containers).await?,
        Step::TestMounts => mounts::test(attempt).await?,
        // Visitors may be failing until a rollback has ended.
        Step::CountVisitors if attempt.is_rollback() => {
            attempt.visitors =
                Visitors::try_to_begin(&attempt.session.registry, &attempt.plan.change.version).await;
        }
        Step::CountVisitors => attempt.count_visitors().await,

        Step::StopWorkers(workers) => {
            say(&format!("stopping {} before {}", workers.join(", "), service.name));
            attempt.stop_old_companions(workers).await?;
        }
        Step::HoldRequests => _ = attempt.holds.raise(&attempt.session.registry, attempt.gap()).await,
        Step::DrainOld => {
            say(&format!("stopping {} first", names(&attempt.old)));
            drain::before_gap(attempt.session, &attempt.old).await?;
            attempt.pause_dependants().await;
        }
        Step::StopOld => attempt.stop_old(&attempt.old).await?,
        Step::StopCompanions(names) => attempt.stop_old_companions(names).await?,

        Step::StartDependency(need) => {
            if attempt.plan.created().any(|name| *name == need.name) {
                pause::prepare(attempt).await;
            }
            return dependencies::start(attempt, need).await;
        }
        Step::AwaitDependency(need) => return dependencies::await_condition(attempt, need).await,
        Step::RestoreDependencies(names) => {
            companions::restore_dependencies(service, names, attempt.target.as_ref()).await?;
        }
        Step::CreateBeside(count) => creation::create_beside(attempt, *count).await?,
        Step::RunHooks => {
            attempt.has_run_hooks = true;
            return hooks::pre_start(service, attempt.new.first().unwrap_or(&attempt.model)).await;
        }
        Step::StartOneShots(names) => {
            pause::prepare(attempt).await;
            one_shots::start(attempt, names).await?;
        }
        Step::AwaitOneShots(names) => one_shots::await_before_canary(attempt, names).await?,

        Step::ShieldCanary => canary::shield(attempt).await?,
        Step::ExposeCanary => canary::expose(attempt).await?,
        Step::Start => return start(attempt).await,
        Step::BringAlong(names) => {
            if let Err(error) = give_version(attempt, names).await {
                warn(&format!("{} did not start: {}", names.join(", "), error.describe().0));
            }
        }
        Step::AwaitReady => return await_ready(attempt).await,
        Step::ResumeDependants => {
            neighbors::restart_dependants(attempt).await;
            attempt.end_pause().await;
        }
        Step::Probation => return probation::judge(attempt).await,

        Step::Follow(names) => follow(attempt, names).await?,
        Step::RemoveOld => canary::remove_old(attempt).await?,
        Step::WatchCompanions(names) => return attempt.watch_companions(names).await?.finish(service).await,
        Step::RemoveJobs(containers) => dependencies::remove_ended_jobs(attempt, containers).await?,
        Step::WatchVisitors => {
            if attempt.visitors.is_none() {
                attempt.count_visitors().await;
            }
            if let Some(visitors) = &attempt.visitors {
                visitors.report_errors(&attempt.session.registry).await;
            }
        }
    }
    Ok(None)
}

async fn start(attempt: &mut Attempt<'_>) -> Result<Option<Failure>> {
    let Change { namespace, version, .. } = &attempt.plan.change;
    say(&format!("starting {namespace} {version}"));
    attempt.has_run_hooks |= !attempt.service().definition.pre_start.is_empty();
    let started = start_containers(attempt).await;

    let mut new = attempt.service().containers().await?;
    // A rollback may have restarted old ones.
    let is_restored =
        |container: &Container| attempt.target.as_ref().is_some_and(|record| record.describes(container));
    new.retain(|container| !container.is_in(&attempt.old) || is_restored(container));
    for container in &mut new {
        let before = attempt.new.iter().find(|before| before.id() == container.id() && before.is_active());
        container.restart_count = before.map_or(0, |before| before.restart_count);
    }
    if !new.iter().any(Container::is_active) {
        attempt.progress = Progress::Ended;
    }
    attempt.new = new;

    let problem = match started {
        Err(error) => format!("did not start: {}", error.describe().0),
        Ok(()) if attempt.new.is_empty() => "has no container".to_owned(),
        Ok(()) => return Ok(None),
    };
    Ok(Some(Failure { culprit: attempt.new.first().cloned(), ..Failure::new(problem) }))
}

async fn start_containers(attempt: &mut Attempt<'_>) -> Result<()> {
    let service = attempt.service();
    match (&attempt.target, attempt.plan.change.order) {
        (None, _) => creation::start_service(attempt).await,
        (Some(_), Order::StartFirst) => hooks::start(service, &attempt.new).await.map(drop),
        (Some(record), Order::StopFirst) => {
            record.take_over(service).await?;
            hooks::start(service, &service.containers().await?).await.map(drop)
        }
    }
}

async fn await_ready(attempt: &mut Attempt<'_>) -> Result<Option<Failure>> {
    pause::prepare(attempt).await;
    if let Some(failure) = attempt.startup().until_ready(Duration::ZERO).await? {
        return Ok(Some(failure));
    }

    attempt.progress = Progress::Ready;
    attempt.late_one_shots = one_shots::find_late(attempt, &[]).await?;
    if attempt.plan.change.order == Order::StartFirst {
        canary::forgive_restarts(attempt).await?;
    }
    Ok(None)
}

async fn follow(attempt: &mut Attempt<'_>, names: &[String]) -> Result<()> {
    // Ctrl-C between their stop and their start would leave them down.
    attempt.service().host.defer_signals().await?;
    give_version(attempt, names).await.map_err(|error| {
        CommandError::Unconfirmed(format!(
            "{} has won, but {} did not follow: {}\nFix that, and run this command again",
            attempt.plan.change.version,
            names.join(", "),
            error.describe().0
        ))
    })
}

async fn give_version(attempt: &mut Attempt<'_>, names: &[String]) -> Result<()> {
    match attempt.target.as_ref() {
        None => creation::update(attempt, names).await?,
        target => {
            companions::restore(attempt.service(), names, target, &attempt.plan.companions.stopped).await;
        }
    }
    Ok(())
}
