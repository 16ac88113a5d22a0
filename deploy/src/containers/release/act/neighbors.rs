//! Looks after the project's services that keep their containers.

use std::time::Duration;

use super::attempt::Attempt;
use super::judging::readiness::{self, Startup};
use super::traffic::drain;
use crate::containers::container::Container;
use crate::containers::release::plan::Dependant;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

/// Their failure is not that of the release.
pub(super) async fn restart_dependants(attempt: &Attempt<'_>) {
    for dependant in attempt.plan.dependants.iter().filter(|dependant| dependant.is_restarted) {
        if let Err(error) = restart(attempt, dependant).await {
            warn(&format!("cannot restart {}: {}", dependant.name, error.describe().0));
        }
    }
}

async fn restart(attempt: &Attempt<'_>, Dependant { name, namespace, .. }: &Dependant) -> Result<()> {
    let mut containers = attempt.seen.of_service(name);
    containers.retain(Container::is_active);
    let restart =
        async || attempt.service().compose(&["--progress=quiet", "restart", "--no-deps", name]).await;

    say(&format!("restarting {name}"));
    let (Some(namespace), Some(first)) = (namespace, containers.first()) else { return restart().await };
    let session = &attempt.session.other(name, namespace);
    let (nodes, _) = session.partition_nodes(&containers).await?;
    attempt.holds.raise(&session.registry, readiness::gap(session, &containers, first, false)).await;
    drain::before_gap(session, &containers).await?;
    restart().await?;
    if nodes.is_empty() {
        return Ok(());
    }

    // Its requests wait only while this command runs.
    match Startup::of(session, &containers).until_ready(Duration::ZERO).await? {
        Some(failure) => Err(CommandError::Unavailable(format!("it {}", failure.problem))),
        None => Ok(()),
    }
}

/// Names the dependants that may have resolved an address which the service no longer has.
pub(super) async fn warn_of_moved_addresses(attempt: &Attempt<'_>, before: &[Container]) -> Result<()> {
    let service = attempt.service();
    let after = service.containers().await?;
    let has_moved = |network: &String| {
        let address = |container: &Container| container.network_settings.networks.get(network)?.address();
        before.iter().filter_map(address).any(|old| !after.iter().any(|new| address(new) == Some(old)))
    };

    for Dependant { name, .. } in
        attempt.plan.dependants.iter().filter(|dependant| dependant.may_keep_address)
    {
        let containers = attempt.seen.of_service(name);
        if containers.iter().flat_map(|container| container.network_settings.networks.keys()).any(has_moved) {
            warn(&format!(
                "the address of {} has changed. If {name} keeps the old one, run `{}`, and add `restart: true` to its depends_on",
                service.name,
                service.flags.compose_line(&["restart", "--no-deps", name])
            ));
        }
    }
    Ok(())
}
