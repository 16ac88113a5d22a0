//! Releases the version that the Compose file names.

use std::time::Duration;

use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{NodeStatus, Share};

use super::backend::{carry_out, withdraw};
use super::flags::RolloutFlags;
use super::parts::companions::{self, Companions};
use super::parts::jobs::Jobs;
use super::parts::one_shots::OneShots;
use super::parts::outdated;
use super::parts::scope::{self, Changes};
use super::plan::order::Hazards;
use super::plan::{Plan, Source, preflight};
use super::project::definition::Order;
use super::project::sample;
use super::project::service::{LOCAL_IMAGE, Service, are_alike, replicas_of};
use super::records::{Records, images};
use super::traffic::site::Site;
use crate::containers::container::Container;
use crate::containers::metadata;
use crate::driver::{Options, Tool, conflict};
use crate::process::terminal::{remark, say, warn};
use crate::{CommandError, Result};

pub(super) async fn release(site: &Site<'_>, flags: &RolloutFlags, records: &mut Records) -> Result<()> {
    let Site { service, registry, .. } = site;
    records.failed.set(true)?;
    site.await_registry().await?;
    let existing = service.remove_unstarted().await?;
    records.forget_superseded(service, &existing).await?;
    preflight::check_file(service, &existing).await?;

    if let Some(first) = existing.first().filter(|_| records.unfinished.get().is_none()) {
        // A pull or a build may be about to drop it. If one has already, the way back makes a new image.
        let _ = images::tag(service, &first.image, images::CURRENT).await;
    }
    let (mut plan, late_advice) = plan(site, existing, flags, records).await?;
    preflight::check_plan(site, &plan, flags).await?;
    preflight::check_undone(site, &plan, flags, records).await?;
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
        return withdraw(site, records, plan, options, &lost).await;
    }

    announce_replicas(service, &plan);
    if plan.needs_start() {
        plan.jobs = Jobs::prepare(service, &plan.companions).await?;
        if !options.is_immediate && site.by_version(&plan.old).await?.contains_key(&plan.version) {
            say("the version is unchanged, so there is no rollout");
        }
    } else if plan.old.is_empty() && records.unfinished.get().is_none() {
        run_only_jobs(service, &plan).await?;
    }
    outdated::name_before_release(service, &plan.companions).await?;
    let result = carry_out(site, records, plan, options).await;
    if let (Err(CommandError::RolloutFailed(_)), Some(advice)) = (&result, late_advice) {
        remark(&advice);
    }
    result
}

/// Chooses the order. For an overlap, it also creates the new containers, and starts none. Also returns advice for a failure.
async fn plan(
    site: &Site<'_>,
    existing: Vec<Container>,
    flags: &RolloutFlags,
    records: &mut Records,
) -> Result<(Plan, Option<String>)> {
    let service = &site.service;
    let running = replicas_of(&existing).filter(|_| service.definition.obstacle().is_none());
    let replicas = service.definition.replicas().max(running.unwrap_or_default());

    let mut model = sample::take(service, &existing).await?;
    let is_unchanged = are_up_to_date(site, &existing, &model).await?;
    // It may be the server. With an overlap, the new containers would have none.
    let outdated_sidecar = match is_unchanged && service.definition.order() != Some(Order::StartFirst) {
        true => companions::find_outdated_sidecar(service).await?,
        false => None,
    };
    let is_up_to_date = is_unchanged && outdated_sidecar.is_none();
    let companions = find_companions(site, &model, &existing, is_up_to_date, records).await?;
    let hazards = find_hazards(site, &model, &existing, replicas, &companions).await?;
    hazards.check(service.name)?;
    say(&hazards.explain(service.name));
    let late_advice = if is_up_to_date { None } else { advise(&hazards, records)? };
    if let Some(sidecar) = outdated_sidecar {
        say(&format!("the sidecar {sidecar} has changed, so {} is replaced with it", service.name));
    }

    let (order, _) = hazards.decide();
    let (new, old) = match order {
        Order::StopFirst if is_up_to_date => (existing, Vec::new()),
        Order::StopFirst => (Vec::new(), existing),
        Order::StartFirst => {
            model = create_beside(service, &existing, replicas).await?;
            let (new, old): (_, Vec<_>) =
                service.containers().await?.into_iter().partition(|one| are_alike(one, &model));
            warn_of_anonymous_volumes(service, &old);
            (new, old)
        }
    };

    let version = service.version_of(&model).await?;
    let one_shots = OneShots::prepare(service, &companions, &records.one_shots()).await?;
    let plan = Plan {
        version,
        order,
        source: Source::File,
        model,
        replicas,
        new,
        old,
        companions,
        jobs: Jobs::default(),
        one_shots,
        judges: !flags.now,
    };
    Ok((plan, late_advice))
}

/// Prints the advice about the order if that is new for the service. Otherwise returns it, if a failure would make it relevant.
fn advise(hazards: &Hazards, records: &mut Records) -> Result<Option<String>> {
    let (order, _) = hazards.decide();
    if *records.advised.get() == Some(order) {
        return Ok(hazards.is_risky_overlap().then(|| hazards.advice()));
    }
    say(&hazards.advice());
    records.advised.set(Some(order)).map(|()| None)
}

async fn find_companions(
    site: &Site<'_>,
    model: &Container,
    existing: &[Container],
    is_up_to_date: bool,
    records: &Records,
) -> Result<Companions> {
    let service = &site.service;
    // An unfinished release may have stopped or replaced them already.
    let mut changes = Changes { running: records.companions(), one_shots: records.one_shots() };
    for names in [&mut changes.running, &mut changes.one_shots] {
        names.retain(|name| service.project.services.get(name).is_some_and(|own| own.has_containers()));
    }
    if !is_up_to_date {
        let version = service.version_of(model).await?;
        let new_version = (!site.by_version(existing).await?.contains_key(&version)).then_some(&version);
        scope::add_outdated(&mut changes, service, new_version, records.last_one_shots.get().as_ref())
            .await?;
    } else if records.unfinished.get().is_none() && existing.iter().all(Container::is_running) {
        return Ok(Companions::default());
    }

    let mut companions = Companions::with(service, changes.running);
    companions.add_one_shots(service, &changes.one_shots);
    for name in companions.all().iter().chain(&companions.one_shots) {
        companions::fetch_image(service, name).await?;
        preflight::check_networks_unchanged(&service.other(name), service.containers_of(name).await?.len())
            .await?;
    }
    Ok(companions)
}

async fn find_hazards(
    site: &Site<'_>,
    model: &Container,
    existing: &[Container],
    replicas: usize,
    companions: &Companions,
) -> Result<Hazards> {
    let service = &site.service;
    let mut hazards = Hazards::find(service, model, existing, replicas);
    hazards.workers.clone_from(&companions.workers);
    hazards.dependencies.clone_from(&companions.dependencies);

    let mut kept = service.project.dependencies_of(service.name);
    kept.retain(|(name, _)| !companions.contains(name));
    let (jobs, servers): (Vec<_>, Vec<_>) =
        kept.into_iter().partition(|(name, dependency)| service.is_job(name, dependency));
    let servers = servers.into_iter().map(|(name, _)| name);
    hazards.servers = servers.filter(|name| !service.project.share_code(name, service.name)).collect();
    let jobs = jobs.iter().map(|(name, _)| format!("the job {name}"));
    let one_shots = companions.one_shots.iter().map(|name| format!("the one-shot service {name}"));
    let hook = (!service.definition.pre_start.is_empty()).then(|| "a pre_start hook".to_owned());
    hazards.migrations = jobs.chain(one_shots).chain(hook).collect();

    let (_, others) = site.partition_nodes(existing).await?;
    hazards.runs_elsewhere = others
        .iter()
        .any(|node| node.status == NodeStatus::Online && node.metadata.get(metadata::AGENT).is_some());
    Ok(hazards)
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

async fn options(Site { registry, .. }: &Site<'_>, plan: &Plan, flags: &RolloutFlags) -> Result<Options> {
    let version = &plan.version;
    let rollouts = registry.rollouts().await?;
    let replace = conflict::may_replace(registry, version, Tool::Release, flags.now || flags.replace).await?;

    // The nodes of running containers may return, together with their agent.
    let is_alone = !plan.old.iter().any(Container::is_running) && registry.serving().await?.is_empty();
    let returns_to_stable =
        rollouts.iter().any(|rollout| rollout.state.is_active() && rollout.from == *version);
    // A version that did not start has had no verdict. The cause may be gone, such as a database that was down.
    let is_unjudged = last_defeat(&rollouts, plan)
        .is_some_and(|lost| lost.state == RolloutState::Aborted && lost.step == 0);

    Ok(Options {
        is_immediate: flags.now || plan.order == Order::StopFirst || is_alone || returns_to_stable,
        is_rollback: false,
        skips_jobs: false,
        again: flags.again || is_unjudged,
        replace,
    })
}

/// Returns the rollout that the new containers have lost while no command was watching.
async fn unwatched_defeat(
    Site { registry, .. }: &Site<'_>,
    plan: &Plan,
    flags: &RolloutFlags,
) -> Result<Option<Rollout>> {
    let is_wanted = flags.now || flags.again || plan.order == Order::StopFirst;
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
fn warn_of_anonymous_volumes(service: &Service<'_>, old: &[Container]) {
    for container in old {
        for mount in service.project.anonymous_volumes(container) {
            warn(&format!(
                "the new containers do not get {} of {}; its data stays in the volume {}",
                mount.destination,
                container.name(),
                mount.name
            ));
        }
    }
}

/// Someone may have scaled the service with `--scale`, which the file does not show.
fn announce_replicas(service: &Service<'_>, plan: &Plan) {
    let wanted = service.definition.replicas();
    if plan.replicas > wanted {
        let command = ["up", "-d", "--no-deps", "--no-recreate", service.name];
        say(&format!(
            "{} keeps its {} replicas, because a release removes none. To get the file's {wanted}, run afterwards: {}",
            service.name,
            plan.replicas,
            service.flags.compose_line(&command)
        ));
    }
}

/// A migration may have changed although the service has not, so `docker compose up` runs the jobs each time.
async fn run_only_jobs(service: &Service<'_>, plan: &Plan) -> Result<()> {
    if plan.replicas == service.definition.replicas() {
        say(&format!(
            "nothing has changed in {}; for a new image under the same tag, run `docker compose build` or `docker compose pull` first",
            service.name
        ));
    }
    let mut jobs = Jobs::prepare(service, &Companions::default()).await?;
    let Some(failure) = jobs.run(service, &mut OneShots::default(), Duration::ZERO).await? else {
        return Ok(());
    };
    if let Some(container) = &failure.culprit {
        remark(&service.last_log_lines(container).await);
    }
    Err(CommandError::RolloutFailed(format!(
        "{}. {} keeps running. Data may have changed",
        failure.problem, service.name
    )))
}
