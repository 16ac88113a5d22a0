//! Releases the version that the Compose file names.

use std::time::Duration;

use clap::Args;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{Revision, ServiceVersion, Share};

use super::previous::{Previous, keep_image};
use super::replacement::{Replacement, Site};
use super::service::{Service, are_alike, replicas_of};
use crate::machine::compose::container::Container;
use crate::machine::compose::context::Record;
use crate::machine::compose::labels::Labels;
use crate::machine::driver::registry::RolloutChoice;
use crate::machine::driver::{machines, verdict};
use crate::machine::terminal::{say, warn};
use crate::machine::{CommandError, Result, eventually};

/// The agent creates a route just after it has registered the first node.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Args)]
pub(super) struct RolloutFlags {
    /// Give the version all requests once it is ready, without a canary phase
    #[arg(long)]
    now: bool,
    /// Release a version that was rolled back or replaced before
    #[arg(long)]
    again: bool,
    /// Abort the rollout of another version, if there is one
    #[arg(long)]
    replace: bool,
}

pub(super) async fn release(
    site: &Site<'_>,
    flags: &RolloutFlags,
    record: &mut Record<Option<Previous>>,
    failed: &mut Record<bool>,
) -> Result<()> {
    let Site { service, registry, .. } = site;
    failed.set(true)?;
    if let Some(obstacle) = service.definition.obstacle() {
        return Err(CommandError::Usage(format!(
            "{} cannot run twice, because {obstacle}. `docker compose up -d` replaces it with a short outage",
            service.name
        )));
    }

    check_dependencies(service).await?;
    site.await_registry().await?;
    let replacement = create(site).await?;
    let Replacement { version, new, old, .. } = &replacement;
    check(&replacement, flags).await?;
    registry.prepare_namespace().await?;
    let stable = registry.stable_version().await?;
    let rollout = begin(&replacement, flags).await?;

    let is_new = !new.iter().all(Container::is_running);
    let mut started = Ok(());
    if is_new {
        say(&format!("starting {} {version}", registry.namespace));
        warn_of_anonymous_volumes(old);
        started = service.start(new, old).await;
    }
    replacement.until_ready(started).await?;

    // The old nodes may have returned meanwhile, together with their agent.
    let rollout = if rollout.is_some() { rollout } else { begin(&replacement, flags).await? };
    match rollout {
        _ if flags.now => replacement.switch(rollout).await?,
        Some(id) if machines::pause_for_others(registry, id, is_new).await? => {
            say("Once the rollout has ended, run this command here again to remove the losing containers");
            return Ok(());
        }
        Some(id) => replacement.watch(id).await?,
        // No other version serves, so there is nothing to compare it with.
        None if registry.share(version).await? == Share::NONE => replacement.switch(None).await?,
        None if is_new && site.by_version(old).await?.contains_key(version) => {
            say("the version is unchanged, so there is no rollout");
        }
        None if !is_new && old.is_empty() => {
            say(
                "nothing has changed; for a new image under the same tag, run `docker compose build` or `docker compose pull` first",
            );
        }
        None => {}
    }

    remember(&replacement, stable, record).await?;
    failed.set(false)?;
    if let Err(error) = eventually(ROUTE_TIMEOUT, async || check_routes(site).await).await {
        warn(&error.describe().0);
    }
    replacement.succeed().await
}

async fn check_routes(Site { service, registry, .. }: &Site<'_>) -> Result<()> {
    let routes = registry.routes().await?;
    match service.labels.routes.iter().find(|route| !routes.contains(route)) {
        Some(route) => Err(CommandError::Unavailable(format!(
            "{} has not got the route {route}; see `kengerctl cluster status`",
            registry.namespace
        ))),
        None => Ok(()),
    }
}

/// A release touches no other service, because Compose might recreate a database.
async fn check_dependencies(service: &Service<'_>) -> Result<()> {
    for (name, dependency) in &service.definition.depends_on {
        if dependency.is_job() {
            warn(&format!(
                "a release does not run {name}; if this version needs that, run `docker compose run --rm {name}` first"
            ));
        } else if service.containers_of(name).await?.is_empty() {
            return Err(CommandError::Conflict(format!(
                "{} depends on {name}, which has no container; run `docker compose up -d {name}` first",
                service.name
            )));
        }
    }
    Ok(())
}

/// Creates the new containers that are missing, and starts none.
async fn create<'a>(site: &'a Site<'a>) -> Result<Replacement<'a>> {
    let service = &site.service;
    let existing = service.remove_unstarted().await?;
    let replicas = service.definition.replicas().max(replicas_of(&existing).unwrap_or_default());
    if let Some(container) = service.would_stop(existing.len()).await? {
        return Err(CommandError::Conflict(format!(
            "Compose would stop {container} to recreate a network whose definition has changed; undo that edit, or apply it \
             with `docker compose up -d` and a short outage"
        )));
    }

    // Only a container shows for certain what Compose makes of the file.
    let not_created = |cause: String| {
        CommandError::RolloutFailed(format!("cannot create a container of {}: {cause}", service.name))
    };
    service.create_first(existing.len()).await.map_err(|error| not_created(error.describe().0))?;
    let sample =
        service.containers().await?.into_iter().find(|container| container.state.status == "created");
    let sample = sample.ok_or_else(|| not_created("another command has started or removed it".to_owned()))?;
    let version = service.version_of(&sample).await?;

    match replicas.saturating_sub(existing.iter().filter(|container| are_alike(container, &sample)).count()) {
        0 => service.apply("rm", std::slice::from_ref(&sample)).await?,
        1 => {}
        missing => service.create(existing.len() + missing).await?,
    }
    let (new, old) =
        service.containers().await?.into_iter().partition(|container| are_alike(container, &sample));
    Ok(Replacement { site, version, new, old })
}

/// Rejects the releases that would take traffic from something without a comparison.
async fn check(
    Replacement { site, version, new, old }: &Replacement<'_>,
    flags: &RolloutFlags,
) -> Result<()> {
    let Site { service, registry, .. } = site;
    let namespace = &registry.namespace;
    let mut earlier =
        old.iter().filter_map(|container| Labels::parse(&container.config.labels, &[].into()).ok()?);
    if let Some(other) = earlier.find(|labels| labels.namespace != *namespace) {
        return Err(CommandError::Conflict(format!(
            "a release cannot move {} from the namespace {} to {namespace}; use `docker compose up -d`",
            service.name, other.namespace
        )));
    }
    if let Some(addition) = &service.addition
        && !new.iter().all(Container::is_running)
        && let Some(halted) = old.iter().find(|container| container.is_halted())
    {
        return Err(CommandError::Conflict(format!(
            "{addition} needs Compose, which would also start the old container {}; start or remove that first",
            halted.name()
        )));
    }
    if flags.now {
        return Ok(());
    }

    if service.labels.version.is_some() && site.by_version(old).await?.contains_key(version) {
        return Err(CommandError::Conflict(format!(
            "{version} runs already, with another image or configuration; change the label kenger.version, or add --now"
        )));
    }
    if registry.read().await?.is_some()
        && registry.serving().await?.len() > 1
        && registry.active_rollout().await?.is_none()
    {
        return Err(CommandError::Conflict(format!(
            "several versions serve {namespace}; choose the stable one with `kengerctl split set`, or add --now"
        )));
    }
    Ok(())
}

/// Starts or joins the version's rollout, unless it needs none.
async fn begin(replacement: &Replacement<'_>, flags: &RolloutFlags) -> Result<Option<Revision>> {
    let Replacement { site: Site { registry, .. }, version, new, .. } = replacement;
    if flags.now {
        return registry.begin_switch(version).await;
    }

    let rollouts = registry.rollouts().await?;
    let last = rollouts.iter().find(|rollout| [&rollout.from, &rollout.to].contains(&version));
    let failed = last.filter(|rollout| rollout.to == *version && has_failed(rollout));
    if let Some(rollout) = failed
        && !flags.again
        && new.iter().any(|container| container.state.status != "created")
        && registry.share(version).await? == Share::NONE
    {
        // It has ended while no command was watching.
        return replacement.fail(&verdict::failure(registry, rollout).await, None).await;
    }

    if let Some(active) = rollouts.iter().find(|rollout| rollout.state.is_active() && rollout.to != *version)
    {
        if !flags.replace
            && !registry.gives_way(active).await?
            && registry.has_online_node(&active.to).await?
        {
            return Err(CommandError::Conflict(format!(
                "the rollout of {} has not ended; wait for it, or abort it with --replace",
                active.to.label()
            )));
        }
        registry.abort().await?;
    }

    // A version that did not start has had no verdict. The cause may be gone, such as a database that was down.
    let again = flags.again
        || failed.is_some_and(|rollout| rollout.state == RolloutState::Aborted && rollout.step == 0);
    let rollout =
        registry.begin_rollout(version, RolloutChoice { again, replace: false, is_automatic: false }).await?;
    if rollout.is_some() && !new.iter().any(Container::is_running) {
        machines::start_paused(registry, version).await?;
    }
    Ok(rollout)
}

pub(super) fn has_failed(rollout: &Rollout) -> bool {
    matches!(rollout.state, RolloutState::RolledBack | RolloutState::Aborted)
}

/// Unlike `docker compose up`, a release cannot hand these over, because both containers run.
fn warn_of_anonymous_volumes(old: &[Container]) {
    for container in old {
        for mount in container.mounts.iter().filter(|mount| mount.is_anonymous_volume()) {
            warn(&format!(
                "the new containers do not get {} of {}; its data stays in the volume {}",
                mount.destination,
                container.name(),
                mount.name
            ));
        }
    }
}

/// Records what `--rollback` returns to. `stable` is the version that was stable when this command began.
async fn remember(
    Replacement { site, version, new, old }: &Replacement<'_>,
    stable: Option<ServiceVersion>,
    record: &mut Record<Option<Previous>>,
) -> Result<()> {
    let mut old = site.by_version(old).await?;
    let rollouts = eventually(verdict::PATIENCE, async || site.registry.rollouts().await).await?;
    let won = rollouts.into_iter().find(|rollout| rollout.to == *version);
    let mut candidates = stable.into_iter().chain(won.map(|rollout| rollout.from));
    if let Some((replaced, containers)) = candidates.find_map(|candidate| old.remove_entry(&candidate)) {
        record.set(Some(Previous::read(&site.service, &containers[0], replaced, version.clone()).await?))?;
        keep_image(&site.service, &containers[0], "previous").await;
    }
    if let Some(container) = new.first() {
        keep_image(&site.service, container, "current").await;
    }
    Ok(())
}
