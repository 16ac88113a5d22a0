//! `--rollback`: ends an unfinished release, or returns to the containers that the last one has replaced.
//!
//! A repeated rollback goes no further back, so it can be interrupted, and run on one machine after the other.

use kenger_types::ServiceVersion;
use kenger_types::rollout::Rollout;

use super::backend::{DATA_WARNING, carry_out};
use super::forward::has_failed;
use super::parts::companions::{self, Companions};
use super::parts::jobs::{self, Jobs};
use super::parts::one_shots::OneShots;
use super::parts::outdated;
use super::plan::order::Hazards;
use super::plan::{Plan, Source};
use super::project::definition::Order;
use super::project::service::replicas_of;
use super::records::Records;
use super::records::previous::Previous;
use super::traffic::site::Site;
use crate::containers::container::Container;
use crate::containers::labels;
use crate::driver::Options;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

const RELEASE_OLD_FILE: &str =
    "name the old version in the file, and release it with --now. It must be able to run on the current data";

pub(super) async fn roll_back(
    site: &Site<'_>,
    chosen: Option<&ServiceVersion>,
    records: &mut Records,
) -> Result<()> {
    let Site { service, registry, .. } = site;
    site.await_registry().await?;
    let companions = Companions::with(service, records.companions());
    jobs::await_running(service, &companions).await?;
    let existing = service.remove_unstarted().await?;
    records.forget_superseded(service, &existing).await?;

    let unfinished = records.unfinished.get().clone().map(|unfinished| unfinished.previous);
    let unfinished = unfinished.filter(|previous| chosen.is_none_or(|chosen| *chosen == previous.version));
    // Its image has the files that Compose has copied in.
    let has_additions = unfinished.as_ref().is_some_and(|previous| previous.order == Some(Order::StopFirst));
    let previous = records.previous.get().as_ref();
    let is_unfinished = unfinished.is_some();
    let target = match unfinished {
        None => find_target(site, &existing, chosen, previous, *records.failed.get()).await?,
        unfinished => unfinished,
    };
    let Some(target) = target else { return Ok(()) };

    let undone = target.replaced_by.clone();
    let plan = plan(site, &existing, target, has_additions).await?;
    if previous.is_some_and(|previous| previous.version == plan.version) {
        records.failed.set(false)?;
    }
    // A version that has failed to start needs no --again.
    let (nodes, _) = site.partition_nodes(&plan.old).await?;
    if undone != plan.version && !plan.old.is_empty() && (!is_unfinished || !nodes.is_empty()) {
        records.set_undone(&undone, true)?;
    }

    let Plan { version, order, .. } = &plan;
    let goes_back = plan.needs_start() || !plan.old.is_empty() || is_unfinished;
    if goes_back {
        say(&format!("rolling back to {} {version}, {order}", registry.namespace));
    } else {
        say(&format!(
            "{version} runs already, and --rollback goes no further back. For another version, name it in the file and run `{}`",
            service.flags.release_line(&[service.name, "--again"])
        ));
    }
    let replicas = plan.replicas;
    let has_data = plan.has_data(service);
    let companions = plan.companions.clone();
    let newer = plan.old.clone();
    let restored = plan.model.clone();
    carry_out(site, records, plan, Options::ROLLBACK).await?;

    if goes_back {
        outdated::name_after_rollback(service, &companions, &newer, &restored);
        if has_data {
            warn(DATA_WARNING);
        }
    }

    // The dry run of the service does not show whether its companions differ.
    if !companions.all().is_empty()
        || service.would_recreate(service.name, Some(replicas)).await != Some(false)
    {
        warn(&format!(
            "the Compose file is unchanged; {}, or the next `docker compose up` brings the undone version back",
            service.undo_advice()
        ));
    }
    Ok(())
}

async fn find_target(
    site: &Site<'_>,
    existing: &[Container],
    chosen: Option<&ServiceVersion>,
    previous: Option<&Previous>,
    follows_failure: bool,
) -> Result<Option<Previous>> {
    let registry = &site.registry;
    let last = registry.rollouts().await?.into_iter().next();
    let mut versions = site.by_version(existing).await?;
    let mut target = last.as_ref().map(|last| &last.from);
    // A later release may have left no rollout, because no version was serving.
    let is_current = |last: &&Rollout| versions.is_empty() || versions.contains_key(&last.from);
    let mut is_rolled_back = last.as_ref().filter(is_current).is_some_and(has_failed);
    if let Some(last) = &last
        && registry.is_rollback(last).await?
    {
        target = Some(&last.to);
        is_rolled_back = previous.is_some_and(|previous| previous.version != last.to);
    }

    // A release of 0.7 or on another machine has left no record, but its old containers still exist.
    let is_unfinished = versions.len() > 1 || last.as_ref().is_some_and(|last| last.state.is_active());
    if is_unfinished
        && let Some((version, kept)) = chosen.or(target).and_then(|target| versions.remove_entry(target))
    {
        // An interrupted command may have removed some of them, or not yet created all.
        return Previous::read(&site.service, &kept, &kept[0].image, version).await.map(Some);
    }

    let Some(previous) = previous else {
        return Err(CommandError::NotFound(format!(
            "no release on this machine has replaced a version of {}; {RELEASE_OLD_FILE}",
            site.service.name
        )));
    };
    let version = &previous.version;
    let is_next = versions.keys().all(|present| [version, &previous.replaced_by].contains(&present));
    match chosen {
        Some(chosen) if chosen != version => {
            Err(CommandError::NotFound(format!("this machine can return only to {version}, not to {chosen}")))
        }
        None if !is_next => Err(CommandError::Conflict(format!(
            "the current containers do not come from the last release. To return to the version before that, add --version {version}"
        ))),
        None if is_rolled_back || follows_failure => {
            let remedy = match site.service.addition() {
                Some(_) => RELEASE_OLD_FILE.to_owned(),
                None => format!("add --version {version}"),
            };
            say(&format!(
                "nothing has changed: the last release has failed or is rolled back already. To go back further, {remedy}"
            ));
            Ok(None)
        }
        _ => Ok(Some(previous.clone())),
    }
}

/// For an overlap, it also creates the containers that are missing, and starts none.
async fn plan(
    site: &Site<'_>,
    existing: &[Container],
    target: Previous,
    has_additions: bool,
) -> Result<Plan> {
    let service = &site.service;
    let model = target.model()?;
    let present = Vec::from_iter(existing.iter().filter(|container| target.describes(container)));
    let mut replicas = replicas_of(existing).unwrap_or(service.definition.replicas());
    let order = if target.order == Some(Order::StopFirst) {
        replicas = target.containers()?.len();
        Order::StopFirst
    } else if !labels::has_any(&model.config.labels) {
        // No node would show that it can take over.
        Order::StopFirst
    } else if present.iter().any(|container| container.is_running()) {
        Order::StartFirst
    } else {
        Hazards::find(service, &model, existing, replicas).decide().0
    };

    let missing = replicas.saturating_sub(present.len());
    if missing > 0 {
        if let Some(addition) = service.addition().filter(|_| !has_additions) {
            return Err(CommandError::Conflict(format!(
                "restored containers of {} would lack {addition}; {RELEASE_OLD_FILE}",
                service.name
            )));
        }
        if service.host.image(&model.image).await.is_err() {
            return Err(CommandError::NotFound(format!(
                "the image of {} no longer exists; {RELEASE_OLD_FILE}",
                target.version
            )));
        }
    }
    if order == Order::StartFirst {
        target.create_beside(service, existing, missing).await?;
    }

    // The server may be a sidecar. Only a restart of the service makes its requests wait until that is ready.
    let restarts = order == Order::StopFirst && companions::has_replaced_sidecar(service, &target).await?;
    let (new, old) = service
        .containers()
        .await?
        .into_iter()
        .partition(|container| !restarts && target.describes(container));
    let version = target.version.clone();
    Ok(Plan {
        version,
        order,
        model,
        replicas,
        companions: Companions {
            one_shots: target.one_shots.clone(),
            ..Companions::with(service, target.companions.keys().cloned())
        },
        source: Source::Record(Box::new(target)),
        new,
        old,
        jobs: Jobs::default(),
        one_shots: OneShots::default(),
        judges: false,
    })
}
