//! Secures the return to the old containers before a release changes anything, and takes it after a stop-first release has failed.

use std::collections::BTreeMap;
use std::time::Duration;

use kenger_types::ServiceVersion;

use super::neighbors;
use crate::containers::container::Container;
use crate::containers::release::judging::readiness::{Restarts, Startup};
use crate::containers::release::judging::{checks, crashes, visitors};
use crate::containers::release::parts::companions::{self, Companions};
use crate::containers::release::parts::hooks;
use crate::containers::release::plan::Plan;
use crate::containers::release::project::definition::Order;
use crate::containers::release::project::service::{Service, are_alike, names};
use crate::containers::release::records::Unfinished;
use crate::containers::release::records::images::{self, Saved};
use crate::containers::release::records::previous::Previous;
use crate::containers::release::traffic::site::Site;
use crate::process::terminal::{remark, say, warn};
use crate::{CommandError, Result};

const UNKNOWN_VERSION: &str = "original";

/// Returns the record for a plan, or `None` if there is nothing to go back to. `earlier` is that of an interrupted or stuck release.
/// Without `saved`, no image is made.
pub(super) async fn secure(
    site: &Site<'_>,
    plan: &Plan,
    mut earlier: Option<Unfinished>,
    saved: Option<&mut Saved>,
) -> Result<Option<Unfinished>> {
    let stable = site.registry.stable_version().await?;
    let (version, containers) = choose(site, plan, stable.as_ref()).await?;
    let (nodes, _) = site.partition_nodes(&containers).await?;
    // A version that has never become ready is not worth going back to.
    let has_served = !nodes.is_empty() || (version.is_some() && version == stable);
    let overtaken = earlier
        .take_if(|earlier| has_served && !containers.iter().any(|old| earlier.previous.describes(old)));

    let mut recorder = Recorder { order: plan.order, saved, substitutes: BTreeMap::new() };
    let mut unfinished = match earlier {
        Some(earlier) => earlier,
        None if containers.is_empty() => return Ok(None),
        None => match recorder.record(&site.service, &containers, version.or(stable)).await {
            Ok(previous) => {
                let mut unfinished =
                    Unfinished { previous, findings: None, traffic: None, image: String::new() };
                if let Some(overtaken) = overtaken.as_ref().filter(|overtaken| overtaken.findings.is_some()) {
                    // The version that serves has never passed, so its failures must not excuse those of the next one.
                    unfinished.findings.clone_from(&overtaken.findings);
                    unfinished.traffic.clone_from(&overtaken.traffic);
                } else if plan.judges && plan.order == Order::StopFirst && !nodes.is_empty() {
                    unfinished.findings = Some(checks::baseline(site, &containers[0]).await?);
                    unfinished.traffic =
                        visitors::traffic(&site.registry, &unfinished.previous.version).await.ok();
                }
                unfinished
            }
            Err(error) => {
                warn(&format!("there will be no way back to {}: {}", names(&plan.old), error.describe().0));
                return Ok(None);
            }
        },
    };

    let previous = &mut unfinished.previous;
    for name in &plan.companions.all() {
        if !previous.companions.contains_key(name) {
            let mut record = recorder.record_companion(&site.service.other(name)).await?;
            if let Some(record) = &mut record {
                record.was_crashing = is_excused(&site.service, name, overtaken.as_ref()).await?;
            }
            previous.companions.insert(name.to_owned(), record);
        }
    }
    previous.replaced_by = plan.version.clone();
    previous.order = Some(plan.order);
    previous.one_shots.clone_from(&plan.companions.one_shots);
    unfinished.image.clone_from(&plan.model.image);
    Ok(Some(unfinished))
}

/// Returns true if a companion is crashing already. As with checks, the version of an `overtaken` release excuses nothing new.
async fn is_excused(service: &Service<'_>, name: &str, overtaken: Option<&Unfinished>) -> Result<bool> {
    let before = overtaken.and_then(|overtaken| overtaken.previous.companions.get(name)?.as_ref());
    if before.is_some_and(|before| !before.was_crashing) {
        return Ok(false);
    }

    for container in service.containers_of(name).await? {
        if crashes::is_crashing(service, &container).await {
            warn(&format!(
                "{} is crashing already, so its crashes do not count against the release",
                container.name()
            ));
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the old containers of the version that is stable, or was before the plan's version won.
/// Containers without labels do not tell their version, and neither do stopped ones whose image is gone.
async fn choose(
    site: &Site<'_>,
    plan: &Plan,
    stable: Option<&ServiceVersion>,
) -> Result<(Option<ServiceVersion>, Vec<Container>)> {
    let won = site.registry.rollouts().await?.into_iter().find(|rollout| rollout.to == plan.version);
    let mut versions = site.by_version(&plan.old).await?;
    let mut candidates = stable.into_iter().chain(won.as_ref().map(|rollout| &rollout.from));
    let chosen =
        candidates.find_map(|candidate| versions.remove_entry(candidate)).or_else(|| versions.pop_first());

    let (version, containers) = chosen.unzip();
    let containers = containers.as_ref().unwrap_or(&plan.old);
    Ok((
        version,
        containers.iter().filter(|container| are_alike(container, &containers[0])).cloned().collect(),
    ))
}

struct Recorder<'a> {
    order: Order,
    saved: Option<&'a mut Saved>,
    /// By the ids of dropped images, those that were saved for them. A worker often has that of the service.
    substitutes: BTreeMap<String, String>,
}

impl Recorder<'_> {
    async fn record(
        &mut self,
        service: &Service<'_>,
        containers: &[Container],
        version: Option<ServiceVersion>,
    ) -> Result<Previous> {
        let version = version.map_or_else(|| UNKNOWN_VERSION.parse(), Ok)?;
        // After an overlap, the old containers still exist when the release fails.
        let needs_own_files = self.order == Order::StopFirst && service.copied_file().is_some();
        let image = self.image(service, &containers[0], needs_own_files).await?;

        let mut previous = Previous::read(service, containers, &image, version).await?;
        previous.has_own_files = needs_own_files;
        Ok(previous)
    }

    async fn record_companion(&mut self, service: &Service<'_>) -> Result<Option<Previous>> {
        let containers = service.containers().await?;
        let Some(first) = containers.first() else { return Ok(None) };
        let mut record = self.record(service, &containers, service.version_of(first).await.ok()).await;
        match &mut record {
            // Compose replaces them in place.
            Ok(record) => record.order = Some(Order::StopFirst),
            Err(error) => {
                warn(&format!("there will be no way back to {}: {}", names(&containers), error.describe().0));
            }
        }
        Ok(record.ok())
    }

    /// Returns the id of an image from which the container can be created again.
    async fn image(
        &mut self,
        service: &Service<'_>,
        container: &Container,
        needs_own_files: bool,
    ) -> Result<String> {
        let original = self.substitutes.get(&container.image).unwrap_or(&container.image);
        if !needs_own_files && service.host.image(original).await.is_ok() {
            return Ok(original.clone());
        }

        let Some(saved) = &mut self.saved else {
            return Err(CommandError::Other("saving its files would delay the rollback".to_owned()));
        };
        let image = images::save(service, container, needs_own_files, saved).await?;
        if !needs_own_files {
            self.substitutes.insert(container.image.clone(), image.clone());
        }
        Ok(image)
    }
}

/// Replaces the stopped new containers with the old ones, and starts those if they were running.
pub(super) async fn take(site: &Site<'_>, previous: &Previous) -> Result<()> {
    let service = &site.service;
    let companions = Companions::with(service, previous.companions.keys().cloned());
    companions::restore_dependencies(service, &companions, &previous.companions).await?;
    previous.take_over(service).await?;
    let before = previous.containers()?;
    if !before.iter().any(Container::is_active) {
        companions::restore(service, &companions.workers, &previous.companions).await;
        return Ok(());
    }

    say(&format!("starting {} again", previous.version));
    resume(site, &service.containers().await?, &companions, &previous.companions).await?;
    say(&format!("{} serves again", previous.version));
    neighbors::warn_of_moved_addresses(service, &before, &companions).await
}

/// Lets containers serve again that were drained or stopped, together with their sidecars and workers.
pub(super) async fn resume(
    site: &Site<'_>,
    containers: &[Container],
    companions: &Companions,
    records: &BTreeMap<String, Option<Previous>>,
) -> Result<()> {
    let service = &site.service;
    let started = hooks::start(service, containers).await;
    let followers = [companions.sidecars.as_slice(), &companions.workers].concat();
    companions::restore(service, &followers, records).await;
    let has_started = started?;

    // A proxy may have exited until one of them was back.
    let current = service.refresh(containers).await?;
    let containers =
        if followers.is_empty() || current.len() < containers.len() { containers } else { &current };
    let startup = Startup { site, containers, restarts: Restarts::One };
    if let Some(failure) = startup.until_ready(Duration::ZERO).await? {
        if let Some(container) = &failure.culprit {
            remark(&service.last_log_lines(container).await);
        }
        return Err(CommandError::Unavailable(format!(
            "the old version does not serve either; it {}",
            failure.problem
        )));
    }

    if has_started {
        neighbors::restart_dependants(site, companions).await;
    }
    Ok(())
}
