//! `--rollback`: ends an unfinished release, or returns to the containers that the last one has replaced.
//!
//! A repeated rollback goes no further back, so it can be interrupted, and run on one machine after the other.

use kenger_types::ServiceVersion;

use super::forward::has_failed;
use super::previous::Previous;
use super::replacement::{Replacement, Site};
use super::service::{are_alike, replicas_of};
use crate::machine::compose::container::Container;
use crate::machine::compose::context::Record;
use crate::machine::terminal::{say, warn};
use crate::machine::{CommandError, Result};

pub(super) async fn roll_back(
    site: &Site<'_>,
    chosen: Option<&ServiceVersion>,
    previous: Option<&Previous>,
    failed: &mut Record<bool>,
) -> Result<()> {
    let Site { service, registry, .. } = site;
    site.await_registry().await?;
    let existing = service.remove_unstarted().await?;
    let Some(replacement) = plan(site, &existing, chosen, previous, *failed.get()).await? else {
        return Ok(());
    };

    if previous.is_some_and(|previous| previous.version == replacement.version) {
        failed.set(false)?;
    }
    say(&format!("rolling back to {} {}", registry.namespace, replacement.version));
    let rollout = registry.begin_switch(&replacement.version).await?;
    replacement.until_ready(service.apply("start", &replacement.new).await).await?;
    replacement.switch(rollout).await?;
    replacement.succeed().await?;
    warn("the Compose file is unchanged; undo your edit, or the next `docker compose up` brings it back");
    Ok(())
}

async fn plan<'a>(
    site: &'a Site<'a>,
    existing: &[Container],
    chosen: Option<&ServiceVersion>,
    previous: Option<&Previous>,
    follows_failure: bool,
) -> Result<Option<Replacement<'a>>> {
    let registry = &site.registry;
    let last = registry.rollouts().await?.into_iter().next();
    let mut target = last.as_ref().map(|last| &last.from);
    let mut is_rolled_back = last.as_ref().is_some_and(has_failed);
    if let Some(last) = &last
        && registry.is_rollback(last).await?
    {
        target = Some(&last.to);
        is_rolled_back = previous.is_some_and(|previous| previous.version != last.to);
    }

    // The old containers of an unfinished release still exist.
    let mut versions = site.by_version(existing).await?;
    let is_unfinished = versions.len() > 1 || last.as_ref().is_some_and(|last| last.state.is_active());
    if is_unfinished
        && let Some((version, kept)) = chosen.or(target).and_then(|target| versions.remove_entry(target))
    {
        // An interrupted command may have removed some of them, or not yet created all.
        let model = Previous::read(&site.service, &kept[0], version.clone(), version).await?;
        return recreate(site, existing, &model).await.map(Some);
    }

    let Some(previous) = previous else {
        return Err(CommandError::NotFound(format!(
            "no release on this machine has replaced a version of {}; name the old one in the file, and release it with --now",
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
            say(&format!(
                "nothing has changed: the last release has failed or is rolled back already. To go back further, add --version {version}"
            ));
            Ok(None)
        }
        _ => recreate(site, existing, previous).await.map(Some),
    }
}

/// Creates the containers that are missing, and starts none.
async fn recreate<'a>(
    site: &'a Site<'a>,
    existing: &[Container],
    previous: &Previous,
) -> Result<Replacement<'a>> {
    let service = &site.service;
    let model = previous.container()?;
    let present = existing.iter().filter(|container| are_alike(container, &model)).count();
    let missing = replicas_of(existing).unwrap_or(service.definition.replicas()).saturating_sub(present);
    if let Some(addition) = service.addition.as_ref().filter(|_| missing > 0) {
        return Err(CommandError::Conflict(format!(
            "restored containers of {} would lack {addition}; name the old version in the file, and release it with --now",
            service.name
        )));
    }

    let numbers =
        existing.iter().filter_map(|container| container.compose_label("container-number")?.parse().ok());
    let highest: usize = numbers.max().unwrap_or_default();
    for number in highest + 1..=highest + missing {
        previous.create(service, number).await?;
    }

    let (new, old) =
        service.containers().await?.into_iter().partition(|container| are_alike(container, &model));
    Ok(Replacement { site, version: previous.version.clone(), new, old })
}
