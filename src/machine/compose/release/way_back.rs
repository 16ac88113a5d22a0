//! Secures the return to the old containers before a release changes anything, and takes it after a stop-first release has failed.

use std::time::Duration;

use kenger_types::ServiceVersion;

use super::definition::Order;
use super::plan::Plan;
use super::previous::Previous;
use super::readiness::Startup;
use super::records::Unfinished;
use super::service::{are_alike, names};
use super::site::Site;
use super::{checks, hooks, images, neighbors};
use crate::machine::compose::container::Container;
use crate::machine::terminal::{remark, say, warn};
use crate::machine::{CommandError, Result};

const UNKNOWN_VERSION: &str = "original";

/// Returns the record for a plan, or `None` if there is nothing to go back to. `earlier` is that of an interrupted or stuck release.
pub(super) async fn secure(
    site: &Site<'_>,
    plan: &Plan,
    earlier: Option<Unfinished>,
) -> Result<Option<Unfinished>> {
    let stable = site.registry.stable_version().await?;
    let (version, containers) = choose(site, plan, stable.as_ref()).await?;
    let (nodes, _) = site.partition_nodes(&containers).await?;
    // A version that has never become ready is not worth going back to.
    let has_served = !nodes.is_empty() || (version.is_some() && version == stable);
    let earlier =
        earlier.filter(|earlier| !has_served || containers.iter().any(|old| earlier.previous.describes(old)));

    let (mut previous, findings) = match earlier {
        Some(earlier) => (earlier.previous, earlier.findings),
        None if containers.is_empty() => return Ok(None),
        None => match record(site, plan, &containers, version.or(stable)).await {
            Ok(previous) if plan.runs_checks && !nodes.is_empty() => {
                (previous, Some(checks::baseline(site, &containers[0]).await?))
            }
            Ok(previous) => (previous, None),
            Err(error) => {
                warn(&format!("there will be no way back to {}: {}", names(&plan.old), error.describe().0));
                return Ok(None);
            }
        },
    };

    previous.replaced_by = plan.version.clone();
    previous.order = Some(plan.order);
    Ok(Some(Unfinished { previous, findings, image: plan.model.image.clone() }))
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

async fn record(
    site: &Site<'_>,
    plan: &Plan,
    containers: &[Container],
    version: Option<ServiceVersion>,
) -> Result<Previous> {
    let service = &site.service;
    let version = version.map_or_else(|| UNKNOWN_VERSION.parse(), Ok)?;
    let needs_own_files =
        plan.order == Order::StopFirst && service.project.copied_file(&service.definition).is_some();
    let image = images::secure(service, &containers[0], needs_own_files).await?;
    Previous::read(service, containers, &image, version).await
}

/// Replaces the stopped new containers with the old ones, and starts those if they were running.
pub(super) async fn take(site: &Site<'_>, previous: &Previous) -> Result<()> {
    previous.take_over(&site.service).await?;
    let before = previous.containers()?;
    if !before.iter().any(Container::is_active) {
        return Ok(());
    }

    say(&format!("starting {} again", previous.version));
    resume(site, &site.service.containers().await?).await?;
    say(&format!("{} serves again", previous.version));
    neighbors::warn_of_moved_addresses(&site.service, &before).await
}

/// Lets containers serve again that were drained or stopped.
pub(super) async fn resume(site: &Site<'_>, containers: &[Container]) -> Result<()> {
    let service = &site.service;
    let has_started = start(site, containers).await?;
    let startup = Startup { site, containers, order: Order::StopFirst };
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
        neighbors::restart_dependants(site).await;
    }
    Ok(())
}

/// Starts containers without Compose, which would run `pre_start` hooks. Returns false if all were running.
pub(super) async fn start(Site { service, .. }: &Site<'_>, containers: &[Container]) -> Result<bool> {
    let stopped = Vec::from_iter(containers.iter().filter(|container| !container.is_active()).cloned());
    service.apply("start", &stopped).await?;
    if let Err(error) = hooks::post_start(service, &stopped).await {
        warn(&format!("a post_start hook has failed in {}: {}", names(&stopped), error.describe().0));
    }
    Ok(!stopped.is_empty())
}
