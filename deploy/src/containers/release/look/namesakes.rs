//! Finds the nodes of other projects that Docker's DNS returns while a service of this project is down.

use std::collections::BTreeMap;

use kenger_sdk::NodeQuery;

use super::engine::Inventory;
use crate::Result;
use crate::containers::container::Container;
use crate::containers::metadata;
use crate::containers::release::session::Session;

/// Returns the names of their containers, by the names of the services.
pub(super) async fn find(session: &Session<'_>, inventory: &Inventory) -> Result<BTreeMap<String, String>> {
    let service = &session.service;
    let project = &service.project;
    let others = project.with_containers().map(|(name, _)| name).filter(|name| *name != service.name);
    // A service in the network of another one has no name.
    let others =
        Vec::from_iter(others.filter(|name| !project.networks_of(&project.definition(name)).is_empty()));
    if others.is_empty() {
        return Ok(BTreeMap::new());
    }

    let nodes = session.registry.client.nodes(&NodeQuery::default()).await?.data;
    let ids = nodes.iter().filter_map(|node| node.metadata.get(metadata::CONTAINER_ID));
    let ids = Vec::from_iter(ids.filter(|id| inventory.containers.iter().all(|own| own.id() != *id)));
    // Those of other machines are missing.
    let foreign: Vec<Container> = service.host.inspect_existing("container", &ids).await?;

    let networks = project.networks_of(&service.definition);
    let has_name = |container: &Container, name: &str| {
        let mut shared =
            networks.iter().filter_map(|network| container.network_settings.networks.get(*network));
        container.is_running()
            && shared.any(|endpoint| {
                container.name() == name || endpoint.aliases.iter().any(|alias| alias == name)
            })
    };
    let namesake = |name: &str| {
        let found = foreign.iter().find(|container| has_name(container, name))?;
        Some((name.to_owned(), found.name().to_owned()))
    };
    Ok(others.into_iter().filter_map(namesake).collect())
}
