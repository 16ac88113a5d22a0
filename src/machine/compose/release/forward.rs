//! Releases the version that the Compose file names.

use clap::Args;
use kenger_types::Share;
use kenger_types::rollout::{Rollout, RolloutState};

use super::definition::Order;
use super::jobs::Jobs;
use super::plan::Plan;
use super::records::Records;
use super::replacement::{Replacement, carry_out};
use super::service::{LOCAL_IMAGE, Service, are_alike, replicas_of};
use super::site::Site;
use super::{images, sample};
use crate::machine::compose::container::Container;
use crate::machine::compose::labels::Labels;
use crate::machine::driver::registry::is_switch;
use crate::machine::driver::{Deployment, Options, verdict};
use crate::machine::terminal::{remark, say, warn};
use crate::machine::{CommandError, Result};

#[derive(Args)]
pub(super) struct RolloutFlags {
    /// Give the version all requests once it is ready, without a canary phase or checks
    #[arg(long)]
    now: bool,
    /// Release a version that was rolled back or replaced before
    #[arg(long)]
    again: bool,
    /// Abort the rollout of another version, if there is one
    #[arg(long)]
    replace: bool,
}

pub(super) async fn release(site: &Site<'_>, flags: &RolloutFlags, records: &mut Records) -> Result<()> {
    let Site { service, registry, .. } = site;
    records.failed.set(true)?;
    site.await_registry().await?;
    let existing = service.remove_unstarted().await?;
    records.forget_superseded(service, &existing).await?;
    check_file(service, &existing).await?;

    if let Some(first) = existing.first().filter(|_| records.unfinished.get().is_none()) {
        // A pull or a build may be about to drop it. If one has already, the way back makes a new image.
        let _ = images::tag(service, &first.image, images::CURRENT).await;
    }
    let mut plan = plan(site, existing, flags).await?;
    check(site, &plan, flags).await?;
    registry.prepare_namespace().await?;
    let options = options(site, &plan, flags).await?;

    // The file names the old version again, so that is no longer a way back.
    let way_back = records.unfinished.get().as_ref().map(|unfinished| &unfinished.previous);
    if way_back
        .is_some_and(|previous| previous.version == plan.version && previous.replaced_by != plan.version)
    {
        records.unfinished.set(None)?;
    }

    if let Some(lost) = unwatched_defeat(site, &plan, flags).await? {
        let mut deployment =
            Deployment::new(registry, Replacement::new(site, records, plan), options).await?;
        return Err(deployment.fail(&verdict::failure(registry, &lost).await).await);
    }

    if plan.needs_start() {
        plan.jobs = Jobs::prepare(service).await?;
        if !options.is_immediate && site.by_version(&plan.old).await?.contains_key(&plan.version) {
            say("the version is unchanged, so there is no rollout");
        }
    } else if plan.old.is_empty() && records.unfinished.get().is_none() {
        run_only_jobs(service).await?;
    }
    carry_out(Deployment::new(registry, Replacement::new(site, records, plan), options).await?).await
}

/// Rejects a file for which Compose would fail, or disturb other services.
async fn check_file(service: &Service<'_>, existing: &[Container]) -> Result<()> {
    if service.definition.pre_start.iter().any(|hook| hook.per_replica) {
        return Err(CommandError::Usage(
            "a release runs each pre_start hook once; remove per_replica".to_owned(),
        ));
    }
    match service.would_stop(existing.len()).await? {
        Some(container) => Err(CommandError::Conflict(format!(
            "Compose would stop {container} to recreate a network whose definition has changed; undo that edit, or apply it \
             with `docker compose up -d` and a short outage"
        ))),
        None => Ok(()),
    }
}

/// Chooses the order. For an overlap, it also creates the new containers, and starts none.
async fn plan(site: &Site<'_>, existing: Vec<Container>, flags: &RolloutFlags) -> Result<Plan> {
    let service = &site.service;
    let running = replicas_of(&existing).filter(|_| service.definition.obstacle().is_none());
    let replicas = service.definition.replicas().max(running.unwrap_or_default());

    let mut model = sample::take(service, &existing).await?;
    let hazards = service.hazards(&model, &existing, replicas);
    hazards.check(service.name)?;
    say(&hazards.explain(service.name));

    let (order, _) = hazards.decide();
    let (new, old) = match order {
        Order::StopFirst if are_up_to_date(site, &existing, &model).await? => (existing, Vec::new()),
        Order::StopFirst => (Vec::new(), existing),
        Order::StartFirst => {
            model = create_beside(service, &existing, replicas).await?;
            let (new, old): (_, Vec<_>) =
                service.containers().await?.into_iter().partition(|one| are_alike(one, &model));
            warn_of_anonymous_volumes(&old);
            (new, old)
        }
    };

    let version = service.version_of(&model).await?;
    let runs_checks = order == Order::StopFirst && !flags.now;
    Ok(Plan { version, order, model, replicas, restored: None, new, old, jobs: Jobs::default(), runs_checks })
}

/// One that has never started may still have the temporary name that Compose gives a replacement.
async fn are_up_to_date(site: &Site<'_>, existing: &[Container], model: &Container) -> Result<bool> {
    let service = &site.service;
    let same = site.by_version(existing).await?.remove(&service.version_of(model).await?);
    Ok(same.is_some_and(|same| same.len() == existing.len() && same.iter().all(Container::has_started))
        && service.would_recreate(service.name, Some(existing.len())).await == Some(false))
}

/// Creates the new containers that are missing, and returns the description of one.
async fn create_beside(service: &Service<'_>, existing: &[Container], replicas: usize) -> Result<Container> {
    let first = service.create_one_more(existing, LOCAL_IMAGE).await?;
    match replicas.saturating_sub(existing.iter().filter(|container| are_alike(container, &first)).count()) {
        0 => service.apply("rm", std::slice::from_ref(&first)).await?,
        1 => {}
        missing => service.create(existing.len() + missing).await?,
    }
    Ok(first)
}

/// Rejects the releases that would take traffic from something without a comparison.
async fn check(site: &Site<'_>, plan: &Plan, flags: &RolloutFlags) -> Result<()> {
    let Plan { version, new, old, .. } = plan;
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
    if plan.stops_first() {
        return check_network(service, &plan.model).await;
    }

    if let Some(addition) = service.addition()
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

/// The agent would report this only after the old version has stopped.
async fn check_network(service: &Service<'_>, model: &Container) -> Result<()> {
    let mut agents = service.host.containers(&["label=com.docker.compose.service=agent".to_owned()]).await?;
    agents.retain(|agent| agent.config.entrypoint == ["kenger"]);
    let reaches = |agent: &Container| {
        let uses_published_ports =
            agent.config.env.iter().any(|variable| variable.starts_with("KENGER_ADDRESS="));
        let mut networks = agent.network_settings.networks.iter();
        uses_published_ports
            || networks.any(|(name, endpoint)| model.network_settings.has_network(name, endpoint))
    };

    if model.borrows_network() || agents.is_empty() || agents.iter().any(reaches) {
        return Ok(());
    }
    Err(CommandError::RolloutFailed(format!(
        "{} shares no network with the gateway, so nothing was changed; add Kenger's external network, as in \
         `networks: [default, kenger]`",
        service.name
    )))
}

async fn options(Site { registry, .. }: &Site<'_>, plan: &Plan, flags: &RolloutFlags) -> Result<Options> {
    let version = &plan.version;
    let rollouts = registry.rollouts().await?;
    let rival = rollouts.iter().find(|rollout| rollout.state.is_active() && rollout.to != *version);
    if let Some(rival) = rival
        && !(flags.now || flags.replace || is_switch(rival))
        && !registry.gives_way(rival).await?
        && registry.has_online_node(&rival.to).await?
    {
        return Err(CommandError::Conflict(format!(
            "the rollout of {} has not ended; wait for it, or abort it with --replace",
            rival.to.label()
        )));
    }

    // The nodes of running containers may return, together with their agent.
    let is_alone = !plan.old.iter().any(Container::is_running) && registry.serving().await?.is_empty();
    let returns_to_stable = rival.is_some_and(|rival| rival.from == *version);
    // A version that did not start has had no verdict. The cause may be gone, such as a database that was down.
    let is_unjudged = last_defeat(&rollouts, plan)
        .is_some_and(|lost| lost.state == RolloutState::Aborted && lost.step == 0);

    Ok(Options {
        is_immediate: flags.now || plan.stops_first() || is_alone || returns_to_stable,
        is_rollback: false,
        skips_jobs: false,
        again: flags.again || is_unjudged,
        replace: rival.is_some(),
    })
}

/// Returns the rollout that the new containers have lost while no command was watching.
async fn unwatched_defeat(
    Site { registry, .. }: &Site<'_>,
    plan: &Plan,
    flags: &RolloutFlags,
) -> Result<Option<Rollout>> {
    let is_wanted = flags.now || flags.again || plan.stops_first();
    if is_wanted
        || !plan.new.iter().any(Container::has_started)
        || registry.share(&plan.version).await? > Share::NONE
    {
        return Ok(None);
    }
    Ok(last_defeat(&registry.rollouts().await?, plan).cloned())
}

fn last_defeat<'a>(rollouts: &'a [Rollout], Plan { version, .. }: &Plan) -> Option<&'a Rollout> {
    let last = rollouts.iter().find(|rollout| [&rollout.from, &rollout.to].contains(&version));
    last.filter(|rollout| rollout.to == *version && has_failed(rollout))
}

pub(super) fn has_failed(rollout: &Rollout) -> bool {
    matches!(rollout.state, RolloutState::RolledBack | RolloutState::Aborted)
}

/// Unlike `docker compose up`, an overlap cannot hand these over, because both containers run.
fn warn_of_anonymous_volumes(old: &[Container]) {
    for container in old {
        for mount in container.anonymous_volumes() {
            warn(&format!(
                "the new containers do not get {} of {}; its data stays in the volume {}",
                mount.destination,
                container.name(),
                mount.name
            ));
        }
    }
}

/// A migration may have changed although the service has not, so `docker compose up` runs the jobs each time.
async fn run_only_jobs(service: &Service<'_>) -> Result<()> {
    say(&format!(
        "nothing has changed in {}; for a new image under the same tag, run `docker compose build` or `docker compose pull` first",
        service.name
    ));
    let Some(failure) = Jobs::prepare(service).await?.run(service).await? else { return Ok(()) };
    if let Some(container) = &failure.culprit {
        remark(&service.last_log_lines(container).await);
    }
    Err(CommandError::RolloutFailed(format!(
        "{}. {} keeps running. Data may have changed",
        failure.problem, service.name
    )))
}
