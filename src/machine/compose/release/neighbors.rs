//! Looks after the project's other services once a service has new containers.

use std::collections::BTreeMap;

use super::readiness;
use super::service::Service;
use super::site::Site;
use crate::machine::compose::container::Container;
use crate::machine::compose::labels::Labels;
use crate::machine::driver::registry::Registry;
use crate::machine::terminal::{say, warn};
use crate::machine::{Result, driver};

/// Restarts the running dependants that have `restart: true`. Their failure is not that of the release.
pub(super) async fn restart_dependants(site: &Site<'_>) {
    let service = &site.service;
    for (name, _) in service.dependants().filter(|(_, dependency)| dependency.restart) {
        if let Err(error) = restart(site, name).await {
            warn(&format!("cannot restart {name}: {}", error.describe().0));
        }
    }
}

async fn restart(site: &Site<'_>, name: &str) -> Result<()> {
    let service = &site.service;
    let containers = service.running_at_start(name);
    let Some(first) = containers.first() else { return Ok(()) };

    say(&format!("restarting {name}"));
    if let Ok(Some(labels)) = Labels::parse(&first.config.labels, &BTreeMap::new()) {
        let registry = Registry::with_client(site.registry.client.clone(), labels.namespace);
        driver::hold_requests(&registry, readiness::gap(site, &containers, first, false)).await;
        site.drain_before_gap(&registry, &containers).await?;
    }

    if service.project.services.get(name).is_some_and(|dependant| dependant.joins_namespace_of(service.name))
    {
        // Its containers name the removed one by its id.
        return service.up(name, &["--detach", "--force-recreate"]).await;
    }
    service.compose(&["--progress=quiet", "restart", "--no-deps", name]).await
}

/// Names the dependants that may have resolved an address which the service no longer has, as nginx does at its start.
pub(super) async fn warn_of_moved_addresses(service: &Service<'_>, before: &[Container]) -> Result<()> {
    let after = service.containers().await?;
    let has_moved = |network: &String| {
        let address = |container: &Container| container.network_settings.networks.get(network)?.address();
        before.iter().filter_map(address).any(|old| !after.iter().any(|new| address(new) == Some(old)))
    };

    for (name, _) in service.dependants().filter(|(_, dependency)| !dependency.restart) {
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

/// Names the services that `docker compose up` would also have replaced, such as workers with the same image.
pub(super) async fn warn_of_outdated(service: &Service<'_>) {
    for (name, definition) in service.project.services.iter().filter(|(name, _)| *name != service.name) {
        if !service.had_containers(name) || service.would_recreate(name, None).await != Some(true) {
            continue;
        }
        let command = match Labels::parse(&definition.labels, &BTreeMap::new()) {
            Ok(Some(_)) => service.flags.release_line(&[name]),
            _ => service.flags.compose_line(&["up", "-d", "--no-deps", name]),
        };
        warn(&format!("{name} is outdated; to update it: {command}"));
    }
}
