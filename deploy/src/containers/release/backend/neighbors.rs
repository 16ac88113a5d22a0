//! Looks after the project's services that keep their containers.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::containers::container::Container;
use crate::containers::labels::Labels;
use crate::containers::release::judging::readiness::{self, Restarts, Startup};
use crate::containers::release::parts::companions::Companions;
use crate::containers::release::project::service::Service;
use crate::containers::release::traffic::site::Site;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

/// Returns the services that have `restart: true` on the released one or a changed dependency, and do not get new containers anyway.
fn restarted_dependants<'a>(service: &'a Service<'_>, companions: &Companions) -> Vec<&'a str> {
    let has_changed = |name: &String| name == service.name || companions.dependencies.contains(name);
    let restarted = service.project.services.iter().filter(|(name, own)| {
        *name != service.name
            && !companions.contains(name)
            && own.has_containers()
            && own.depends_on.iter().any(|(needed, dependency)| dependency.restart && has_changed(needed))
    });
    restarted.map(|(name, _)| name.as_str()).collect()
}

/// Their failure is not that of the release.
pub(super) async fn restart_dependants(site: &Site<'_>, companions: &Companions) {
    for name in restarted_dependants(&site.service, companions) {
        if let Err(error) = restart(site, name).await {
            warn(&format!("cannot restart {name}: {}", error.describe().0));
        }
    }
}

async fn restart(site: &Site<'_>, name: &str) -> Result<()> {
    let containers = site.service.running_at_start(name);
    let Some(first) = containers.first() else { return Ok(()) };
    let restart = async || site.service.compose(&["--progress=quiet", "restart", "--no-deps", name]).await;

    say(&format!("restarting {name}"));
    let Ok(Some(labels)) = Labels::parse(&first.config.labels, &BTreeMap::new()) else {
        return restart().await;
    };
    let site = &site.other(name, labels);
    let (nodes, _) = site.partition_nodes(&containers).await?;
    site.holds.raise(&site.registry, readiness::gap(site, &containers, first, false)).await;
    site.drain_before_gap(&containers).await?;
    restart().await?;
    if nodes.is_empty() {
        return Ok(());
    }

    // Its requests wait only while this command runs.
    let startup = Startup { site, containers: &containers, restarts: Restarts::One };
    match startup.until_ready(Duration::ZERO).await? {
        Some(failure) => Err(CommandError::Unavailable(format!("it {}", failure.problem))),
        None => Ok(()),
    }
}

/// Names the dependants that may have resolved an address which the service no longer has, as nginx does at its start.
pub(super) async fn warn_of_moved_addresses(
    service: &Service<'_>,
    before: &[Container],
    companions: &Companions,
) -> Result<()> {
    let after = service.containers().await?;
    let has_moved = |network: &String| {
        let address = |container: &Container| container.network_settings.networks.get(network)?.address();
        before.iter().filter_map(address).any(|old| !after.iter().any(|new| address(new) == Some(old)))
    };

    for (name, _) in
        service.dependants().filter(|(name, dependency)| !dependency.restart && !companions.contains(name))
    {
        let containers = service.running_at_start(name);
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
