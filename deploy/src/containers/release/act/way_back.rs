//! Undoes an attempt that has failed.

use std::time::Duration;

use super::attempt::{Attempt, Progress};
use super::judging::readiness::Startup;
use super::judging::visitors::Visitors;
use super::traffic::drain;
use super::{companions, hooks, neighbors};
use crate::containers::container::Container;
use crate::containers::release::docker::service::names;
use crate::containers::release::project::definition::Order;
use crate::containers::release::records::previous::Previous;
use crate::process::terminal::say;
use crate::{CommandError, Result};

/// Makes room for the old containers, if they need it. The workers stop only when the old ones replace them, so that no visitor waits
/// for them.
pub(super) async fn stop_new(attempt: &mut Attempt<'_>) -> Result<()> {
    if attempt.plan.change.order == Order::StartFirst || attempt.way_back.is_none() {
        return Ok(());
    }

    let service = attempt.service();
    service.host.defer_signals().await?;
    let new = service.refresh(&attempt.new).await?;
    let drained = drain::before_gap(attempt.session, &new).await;
    attempt.pause_dependants().await;
    let sidecars = companions::stop(service, &attempt.plan.companions.sidecars).await;
    service.apply("stop", &new).await.and(sidecars).and(drained)
}

/// Returns false if there is no other version to serve, so that the new containers stay.
pub(super) async fn take(attempt: &mut Attempt<'_>) -> Result<bool> {
    match (attempt.plan.change.order, attempt.way_back.clone()) {
        (Order::StartFirst, _) => remove_canary(attempt).await,
        (Order::StopFirst, Some(way_back)) => restore(attempt, &way_back.previous).await.map(|()| true),
        (Order::StopFirst, None) => resume_remaining(attempt).await,
    }
}

/// The new containers leave only once the old ones have their requests back.
async fn remove_canary(attempt: &Attempt<'_>) -> Result<bool> {
    let Attempt { session, new, old, progress, .. } = attempt;
    if drain::losers(session, new, old).await? {
        attempt.service().remove(new).await?;
        if let Some(visitors) = count_visitors(attempt).await {
            visitors.report_errors(&session.registry).await;
        }
        return Ok(true);
    }

    // They are all that is left, so no shield may keep requests from them.
    drain::end(&session.registry.client, session.partition_nodes(new).await?.0).await?;
    match !old.is_empty() && *progress == Progress::Ended {
        true => Err(CommandError::Unavailable("the old version does not serve either".to_owned())),
        false => Ok(false),
    }
}

/// Replaces the stopped new containers with the old ones, and starts those if they were running.
async fn restore(attempt: &mut Attempt<'_>, previous: &Previous) -> Result<()> {
    let service = attempt.service();
    let registry = &attempt.session.registry;
    companions::restore_dependencies(service, &attempt.plan.companions.dependencies, Some(previous)).await?;
    previous.take_over(service).await?;
    let before = previous.containers()?;
    if !before.iter().any(Container::is_active) {
        companions::restore(
            service,
            &attempt.plan.returning_workers(),
            Some(previous),
            &attempt.plan.companions.stopped,
        )
        .await;
        return Ok(());
    }

    say(&format!("starting {} again", previous.version));
    let containers = service.containers().await?;
    let (resumed, visitors) =
        tokio::join!(resume(attempt, &containers, Some(previous)), count_visitors(attempt));
    resumed?;
    attempt.end_pause().await;

    say(&format!("{} serves again", previous.version));
    if let Some(visitors) = visitors {
        visitors.report_errors(registry).await;
    }
    neighbors::warn_of_moved_addresses(attempt, &before).await
}

/// The old version may fail on what the new one or its job has left.
async fn count_visitors(attempt: &Attempt<'_>) -> Option<Visitors> {
    let way_back = attempt.way_back.as_ref()?;
    Visitors::begin(&attempt.session.registry, &way_back.previous.version).await
}

/// Without a record, only containers that still exist can return.
async fn resume_remaining(attempt: &Attempt<'_>) -> Result<bool> {
    let service = attempt.service();
    let running = Vec::from_iter(attempt.old.iter().filter(|old| old.is_running()).cloned());
    if running.is_empty() {
        return Ok(false);
    }

    let remaining = service.refresh(&running).await?;
    if remaining.is_empty() {
        return Err(CommandError::NotFound(format!("there is no way back to {}", names(&running))));
    }
    companions::restore_dependencies(service, &attempt.plan.companions.dependencies, None).await?;
    resume(attempt, &remaining, None).await.map(|()| true)
}

/// Lets containers serve again that were drained or stopped, together with their sidecars and workers.
async fn resume(attempt: &Attempt<'_>, containers: &[Container], record: Option<&Previous>) -> Result<()> {
    let service = attempt.service();
    let started = hooks::start(service, containers).await;
    let followers = [attempt.plan.companions.sidecars.clone(), attempt.plan.returning_workers()].concat();
    companions::restore(service, &followers, record, &attempt.plan.companions.stopped).await;
    let has_started = started?;

    // A proxy may have exited until one of them was back.
    let current = service.refresh(containers).await?;
    let containers =
        if followers.is_empty() || current.len() < containers.len() { containers } else { &current };
    if let Some(failure) = Startup::of(attempt.session, containers).until_ready(Duration::ZERO).await? {
        failure.show_log(service).await;
        return Err(CommandError::Unavailable(format!(
            "the old version does not serve either; it {}",
            failure.problem
        )));
    }

    if has_started {
        neighbors::restart_dependants(attempt).await;
    }
    Ok(())
}
