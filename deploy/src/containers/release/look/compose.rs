//! Asks Compose what `up` would do to the project.
//!
//! One dry run covers all services. A service gets a separate one only if that of all cannot speak for it.

use std::collections::{BTreeMap, BTreeSet};

use super::engine::Inventory;
use crate::Result;
use crate::containers::container::Container;
use crate::containers::release::docker::arguments::NO_DEPS;
use crate::containers::release::docker::dry_run::DryRun;
use crate::containers::release::docker::service::Service;
use crate::containers::release::snapshot::{Freshness, Instance};

#[derive(Default)]
pub(super) struct Forecast {
    /// For each service whose dry run has succeeded, the containers that it would replace.
    outdated: BTreeMap<String, BTreeSet<String>>,
    /// By service, a container that Compose would stop despite `--no-recreate`, because its network has changed.
    pub(super) disturbed: BTreeMap<String, String>,
    pub(super) creates_network: bool,
}

/// Services, each with the number of its containers. A dry run with another number would add or remove some.
type Scales<'a> = Vec<(&'a str, usize)>;

impl Forecast {
    pub(super) async fn ask(service: &Service<'_>, inventory: &Inventory) -> Result<Self> {
        let project = &service.project;
        let all = Vec::from_iter(
            project.with_containers().map(|(name, _)| (name, inventory.replicas_of(name).len())),
        );
        let mut forecast = Self::default();

        let candidates = may_need_networks(service, inventory);
        let created = all.iter().copied().filter(|(name, _)| candidates.contains(*name));
        forecast.find_disturbed(service, &created.collect()).await?;

        // Without its image, a dry run may fail.
        let has_image = |name: &str| inventory.tags.contains_key(&project.image_of(name));
        let existing = all.iter().copied().filter(|(name, count)| *count > 0 && has_image(name));
        forecast.find_outdated(service, inventory, &existing.collect()).await?;
        Ok(forecast)
    }

    pub(super) fn freshness_of(&self, container: &Instance) -> Freshness {
        match self.outdated.get(&container.service) {
            Some(outdated) if outdated.contains(&container.name) => Freshness::Outdated,
            Some(_) => Freshness::Current,
            None => Freshness::Unknown,
        }
    }

    async fn find_disturbed(&mut self, service: &Service<'_>, scales: &Scales<'_>) -> Result<()> {
        let flags = [NO_DEPS, "--no-recreate"];
        let stopped = |run: &DryRun| run.containers(&["Stopping"]).next().map(str::to_owned);
        let together = service.dry_run(scales, &flags).await?;
        if together.has_succeeded && stopped(&together).is_none() && !together.creates_network() {
            return Ok(());
        }

        let sampled = service.project.with_dependencies(service.name);
        for &(name, count) in scales {
            let alone = service.dry_run(&[(name, count)], &flags).await?;
            self.disturbed.extend(stopped(&alone).map(|container| (name.to_owned(), container)));
            self.creates_network |= sampled.contains(name) && alone.creates_network();
        }
        Ok(())
    }

    async fn find_outdated(
        &mut self,
        service: &Service<'_>,
        inventory: &Inventory,
        scales: &Scales<'_>,
    ) -> Result<()> {
        if scales.is_empty() {
            return Ok(());
        }

        let together = service.dry_run(scales, &[NO_DEPS]).await?.recreated();
        for &(name, count) in scales {
            let own =
                inventory.replicas_of(name).iter().map(|container| container.name().to_owned()).collect();
            let outdated = match together.as_ref().map(|all| all & &own) {
                Some(outdated) if outdated.is_empty() || !service.follows_dependencies(name) => {
                    Some(outdated)
                }
                _ => service.would_recreate(name, count).await?,
            };
            self.outdated.extend(outdated.map(|outdated| (name.to_owned(), outdated)));
        }
        Ok(())
    }
}

/// Returns all services for which some plan or a sample would let Compose set up the networks.
fn may_need_networks(service: &Service<'_>, inventory: &Inventory) -> BTreeSet<String> {
    let project = &service.project;
    let relatives = project.services.keys().filter(|name| project.share_code(name, service.name));
    let mut found = BTreeSet::from_iter(relatives.flat_map(|name| project.with_sidecars(name)));

    for (name, dependency) in Vec::from_iter(found.iter().flat_map(|name| project.dependencies_of(name))) {
        if dependency.is_job() || !inventory.replicas_of(&name).iter().any(Container::is_active) {
            found.insert(name);
        }
    }
    found.extend(project.with_dependencies(service.name));
    found
}
