//! Describes the containers that the file asks for: by a [`sample`] if that leaves nothing behind, and otherwise by an estimate.

use super::compose::Forecast;
use super::engine::Inventory;
use crate::containers::container::Container;
use crate::containers::release::docker::sample;
use crate::containers::release::docker::service::Service;
use crate::containers::release::snapshot::{Lack, Sample, Template};
use crate::{CommandError, Result};

/// Also returns the engine's description, unless the result is an estimate.
pub(super) async fn examine(
    service: &Service<'_>,
    inventory: &mut Inventory,
    forecast: &Forecast,
    taken: Option<Container>,
) -> Result<(Sample, Option<Container>)> {
    let mut model = match (taken, find_lack(service, inventory, forecast)) {
        (Some(taken), _) => taken,
        (None, None) => sample::take(service, &inventory.containers).await?,
        (None, lacks) => {
            if let Some(Lack::Image(name)) = &lacks {
                inventory.tags.remove(name);
            }
            let networks = service.project.networks_of(&service.definition);
            let is_isolated = !networks.is_empty() && is_isolated(service, &networks).await?;
            let template = estimate(service, inventory)?;
            return Ok((Sample { lacks, is_isolated, version_beside: None, template }, None));
        }
    };

    inventory.add_images(service, [model.image.clone()].into()).await?;
    let image = inventory.images.get(&model.image);
    let image =
        image.ok_or_else(|| CommandError::Other(format!("cannot inspect the image of {}", service.name)))?;
    let user = &service.definition.user;
    model.config.user.clone_from(if user.is_empty() { &image.config.user } else { user });

    let template = inventory.template(service, &as_replacement(service, &model, inventory));
    let version_beside =
        Some(service.version_of(&model, image)?).filter(|beside| template.version.as_ref() != Some(beside));
    let networks = Vec::from_iter(model.network_settings.networks.keys());
    let is_isolated = !model.borrows_network() && is_isolated(service, &networks).await?;
    Ok((Sample { lacks: None, is_isolated, version_beside, template }, Some(model)))
}

/// Where a replacement would get a new anonymous volume, Compose gives it whatever its predecessor has there.
fn as_replacement(service: &Service<'_>, model: &Container, inventory: &Inventory) -> Container {
    let predecessor = inventory.replicas_of(service.name).into_iter().next().unwrap_or_default();
    let mut replacement = model.clone();
    for mount in replacement.mounts.iter_mut().filter(|mount| service.project.is_anonymous_volume(mount)) {
        if let Some(inherited) = predecessor.mount_at(&mount.destination) {
            *mount = inherited.clone();
        }
    }
    replacement
}

fn find_lack(service: &Service<'_>, inventory: &Inventory, forecast: &Forecast) -> Option<Lack> {
    let project = &service.project;
    let image = project.image_of(service.name);
    if service.definition.fetches_image(inventory.tags.contains_key(&image))
        || project.renews_image_of(service.name)
    {
        return Some(Lack::Image(image));
    }

    let sampled = project.with_dependencies(service.name);
    if forecast.creates_network || forecast.disturbed.keys().any(|name| sampled.contains(name)) {
        return Some(Lack::Network);
    }

    let mounts = || inventory.containers.iter().flat_map(|container| &container.mounts);
    let volumes = sampled.iter().filter_map(|name| project.services.get(name)).flat_map(|own| &own.volumes);
    let named = volumes.filter(|volume| volume.kind == "volume");
    let mut sources =
        service.definition.volumes.iter().chain(named).filter_map(|volume| project.source_of(volume));
    let new = sources.find(|source| !mounts().any(|mount| mount.has_source(source)));
    new.map(|source| Lack::Mount(source.to_owned()))
}

/// Without the image, its `VOLUME`s are unknown.
fn estimate(service: &Service<'_>, inventory: &Inventory) -> Result<Template> {
    let labels = service.labels()?;
    let lenders = service
        .definition
        .volumes_from
        .iter()
        .filter_map(|from| service.project.services.get(from.trim_end_matches(":rw")));
    let volumes = Vec::from_iter(lenders.chain([&service.definition]).flat_map(|own| &own.volumes));
    let id = inventory.tags.get(&service.project.image_of(service.name));
    let of_image =
        id.and_then(|id| inventory.images.get(id)).into_iter().flat_map(|image| image.config.volumes.keys());
    let of_image = of_image.filter(|path| !service.definition.mounts_at(path));

    let anonymous = volumes.iter().filter(|volume| volume.is_anonymous()).map(|volume| &volume.target);
    let writable = volumes.iter().filter(|volume| volume.is_writable_data()).map(|volume| &volume.target);
    Ok(Template {
        version: labels.version,
        namespace: Some(labels.namespace),
        image: id.cloned().unwrap_or_default(),
        anonymous_volumes: anonymous
            .chain(of_image.clone())
            .map(|path| (path.clone(), "new".to_owned()))
            .collect(),
        writable: writable.chain(of_image).cloned().collect(),
    })
}

async fn is_isolated(service: &Service<'_>, networks: &[&String]) -> Result<bool> {
    let mut agents = service.host.containers(&["label=com.docker.compose.service=agent".to_owned()]).await?;
    agents.retain(|agent| agent.config.entrypoint == ["kenger"]);
    let reaches = |agent: &Container| {
        let uses_published_ports =
            agent.config.env.iter().any(|variable| variable.starts_with("KENGER_ADDRESS="));
        uses_published_ports || agent.network_settings.has_any(networks)
    };
    Ok(!agents.is_empty() && !agents.iter().any(reaches))
}
