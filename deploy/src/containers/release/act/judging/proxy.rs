//! Finds out why a labelled proxy reaches no server: its upstream is still starting, has ended, or has moved.

use tokio::time::{Instant, sleep};

use super::failure::{Failure, exit_of};
use super::readiness::recovery_timeout;
use super::{checks, crashes};
use crate::Result;
use crate::containers::container::{Container, HealthStatus};
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::docker::service::{Service, names};
use crate::containers::release::session::Session;
use crate::driver::CRASH_LOOP_RESTARTS;
use crate::process::terminal::say;

/// Waits while the `front` reaches no server, and one of the `dependencies` may still be starting. Returns false if that is not so.
///
/// A proxy is ready long before a server that loads its code. Until that one listens or exits, 502 says nothing about the version.
pub(crate) async fn await_start(
    session: &Session<'_>,
    front: &Container,
    dependencies: &[String],
) -> Result<bool> {
    let starting = find_starting(session, dependencies).await?;
    if starting.is_empty() || !checks::lacks_upstream(session, front).await? {
        return Ok(false);
    }

    say(&format!(
        "waiting for {} to start, because {} reaches no server yet",
        names(&starting),
        front.name()
    ));
    let deadline = Instant::now() + recovery_timeout(session);
    let may_come =
        async || Ok(Instant::now() < deadline && !find_starting(session, dependencies).await?.is_empty());
    checks::await_upstream(session, front, may_come).await.map(|()| true)
}

/// Returns the containers whose first run is within its time and not healthy yet. After a crash, the other rules decide.
async fn find_starting(session: &Session<'_>, dependencies: &[String]) -> Result<Vec<Container>> {
    if !find_crashing(&session.service, dependencies).await?.is_empty() {
        return Ok(Vec::new());
    }

    let mut containers = session.service.containers_of_all(dependencies).await?;
    containers.retain(|container| {
        container.is_running()
            && container.restart_count == 0
            && container.state.health.status != HealthStatus::Healthy
            && container.time_since_start().is_some_and(|age| age < recovery_timeout(session))
    });
    Ok(containers)
}

/// Returns the failure of one of the `dependencies` that has exited for good, if the `front` serves nothing without it.
pub(crate) async fn find_end(
    session: &Session<'_>,
    front: &Container,
    dependencies: &[String],
) -> Result<Option<Failure>> {
    let service = &session.service;
    let crashing = find_crashing(service, dependencies).await?.concat();
    if crashing.is_empty() || !checks::lacks_upstream(session, front).await? {
        return Ok(None);
    }
    if !crashing.iter().all(has_ended) {
        say(&format!(
            "{} has exited, so {} reaches no server; waiting for it to recover",
            names(&crashing),
            front.name()
        ));
    }

    // Its `restart` policy gets as many tries as that of a labelled container.
    let deadline = Instant::now() + recovery_timeout(session);
    loop {
        let crashing = find_crashing(service, dependencies).await?;
        if let Some([ended, ..]) = crashing.iter().find(|all| all.iter().all(has_ended)).map(Vec::as_slice) {
            let problem = format!("failed: its back end {} {}", ended.name(), exit_of(ended));
            return Ok(Some(Failure { has_ended: true, ..Failure::of(ended, problem) }));
        }

        if crashing.is_empty() || Instant::now() >= deadline {
            return Ok(None);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the containers of the `dependencies`, if the `front` reaches no server.
pub(crate) async fn find_unreached(
    session: &Session<'_>,
    front: &Container,
    dependencies: &[String],
) -> Result<Vec<Container>> {
    if dependencies.is_empty() || !checks::lacks_upstream(session, front).await? {
        return Ok(Vec::new());
    }
    session.service.containers_of_all(dependencies).await
}

/// Returns one of the `dependencies` that has recovered from a restart, if the `front` does not reach it. A restart can change its
/// address, which nginx resolves only at its own start.
pub(crate) async fn find_moved(
    session: &Session<'_>,
    front: &Container,
    dependencies: &[String],
) -> Result<Option<Container>> {
    let service = &session.service;
    let mut restarted = service.containers_of_all(dependencies).await?;
    restarted.retain(|dependency| dependency.is_running() && dependency.started_at() > front.started_at());
    if restarted.is_empty() || !checks::lacks_upstream(session, front).await? {
        return Ok(None);
    }

    for dependency in restarted {
        if recovers(service, &dependency).await? {
            return Ok(Some(dependency));
        }
    }
    Ok(None)
}

/// Waits until the container's run has ended, or has lasted too long to count as crashing.
async fn recovers(service: &Service<'_>, container: &Container) -> Result<bool> {
    while crashes::is_crashing(service, container).await {
        sleep(POLL_INTERVAL).await;
        let is_same_run = |now: &Container| now.is_running() && now.restart_count == container.restart_count;
        if !service.refresh(std::slice::from_ref(container)).await?.iter().any(is_same_run) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the containers of each service whose replicas are all down or crashing.
async fn find_crashing(service: &Service<'_>, names: &[String]) -> Result<Vec<Vec<Container>>> {
    let mut found = Vec::new();
    for name in names {
        let containers = service.containers_of(name).await?;
        let mut are_crashing = !containers.is_empty();
        for container in &containers {
            are_crashing &= container.has_failed() || crashes::is_crashing(service, container).await;
        }
        if are_crashing {
            found.push(containers);
        }
    }
    Ok(found)
}

fn has_ended(container: &Container) -> bool {
    container.has_failed() && (!container.is_active() || container.restart_count >= CRASH_LOOP_RESTARTS)
}
