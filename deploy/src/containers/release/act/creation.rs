//! Creates the containers of a release from the Compose file and starts them, as far as [`edits`] allow.

use super::attempt::Attempt;
use super::{companions, edits};
use crate::containers::release::docker::service::{LOCAL_IMAGE, scale};
use crate::containers::release::plan::step::{Action, Need};
use crate::containers::release::project::definition::Order;
use crate::process::terminal::say;
use crate::{CommandError, Result};

pub(super) async fn create_beside(attempt: &mut Attempt<'_>, count: usize) -> Result<()> {
    let service = attempt.service();
    let existing = [attempt.new.as_slice(), &attempt.old].concat();
    if let Some(record) = &attempt.target {
        attempt.new.extend(record.create_beside(service, &existing, count).await?);
        return Ok(());
    }

    edits::reject(attempt).await?;
    attempt.new.extend(service.create_beside(&existing, count, LOCAL_IMAGE).await?);
    confirm(attempt, [service.name]).await
}

pub(super) async fn create_dependencies(attempt: &mut Attempt<'_>, needs: &[Need]) -> Result<()> {
    edits::reject(attempt).await?;
    for Need { name, dependency, action } in needs {
        let keep = (*action == Action::Start).then_some("--no-recreate");
        let image = if edits::has_planned_image(attempt, name) { LOCAL_IMAGE } else { &[] };
        match attempt.service().create_containers(name, &[image, keep.as_slice()].concat()).await {
            Err(error) if dependency.is_required() => return Err(not_created(name, &error)),
            _ => {}
        }
    }
    confirm(attempt, needs.iter().map(|need| need.name.as_str())).await
}

/// Does nothing if a container could then not come back, because it has no record.
pub(super) async fn create_ahead(attempt: &mut Attempt<'_>, names: &[String]) -> Result<()> {
    edits::reject(attempt).await?;
    if !names.iter().all(|name| may_replace(attempt, name)) {
        return Ok(());
    }

    let service = attempt.service();
    let mut created = Vec::new();
    for name in names {
        let result = match name == service.name {
            true => service.create_in_place(&attempt.old, attempt.plan.change.replicas).await,
            false => companions::create(service, name).await,
        };
        match result {
            Ok(()) => created.push(name.as_str()),
            // Its failure is only a warning, which its start gives.
            Err(_) if attempt.plan.companions.one_shots.contains(name) => {}
            Err(error) => return Err(not_created(name, &error)),
        }
    }
    confirm(attempt, created).await
}

fn may_replace(attempt: &Attempt<'_>, name: &String) -> bool {
    let previous = attempt.way_back.as_ref().map(|way_back| &way_back.previous);
    if name == attempt.service().name {
        return previous.is_some() || attempt.old.is_empty();
    }

    attempt.plan.companions.one_shots.contains(name)
        || attempt.seen.of_service(name).is_empty()
        || previous.is_some_and(|previous| matches!(previous.companions.get(name), Some(Some(_))))
}

/// The edit may have come between the comparison and Compose's own reading of the file.
async fn confirm(attempt: &mut Attempt<'_>, created: impl IntoIterator<Item = &str>) -> Result<()> {
    edits::reject(attempt).await?;
    created.into_iter().for_each(|name| attempt.edits.note_created(name));
    Ok(())
}

fn not_created(name: &str, error: &CommandError) -> CommandError {
    CommandError::RolloutFailed(format!("cannot create a container of {name}: {}", error.describe().0))
}

/// Starts the released service. It may have yet to replace the old containers.
pub(super) async fn start_service(attempt: &mut Attempt<'_>) -> Result<()> {
    let service = attempt.service();
    let change = &attempt.plan.change;
    let is_pending = attempt.edits.is_pending(service.name);
    if change.order == Order::StopFirst && is_pending {
        edits::reject(attempt).await?;
        attempt.edits.note_created(service.name);
        return service.replace(&attempt.old, change.replicas).await;
    }

    attempt.edits.note_created(service.name);
    match (edits::allow_compose(attempt, &[service.name]).await, change.order) {
        (true, Order::StartFirst) => service.start_beside(&attempt.new, &attempt.old).await,
        (true, Order::StopFirst) => {
            service
                .up(service.name, &["--detach", "--no-recreate", &scale(service.name, change.replicas)])
                .await
        }
        (false, Order::StartFirst) => {
            edits::start_as_planned(attempt, service.name, &attempt.new.clone(), attempt.old.is_empty()).await
        }
        (false, Order::StopFirst) => start_each(attempt, &[service.name]).await,
    }
}

/// Starts a dependency that [`create_dependencies`] has created.
pub(super) async fn start_dependency(attempt: &mut Attempt<'_>, name: &str) -> Result<()> {
    match attempt.service().is_edited(&[name]).await {
        false => attempt.service().up(name, &["--detach", "--no-recreate"]).await,
        true => start_each(attempt, &[name]).await,
    }
}

/// Gives companions the version, and starts them. After an edit, it leaves out those that are not created yet.
pub(super) async fn update(attempt: &mut Attempt<'_>, names: &[String]) -> Result<()> {
    let service = attempt.service();
    let pending = Vec::from_iter(names.iter().filter(|name| attempt.edits.is_pending(name)));
    let mut is_planned = pending.is_empty() || edits::are_absent(attempt).await?;
    if is_planned {
        say(&format!("updating {}", names.join(", ")));
    }
    for name in pending {
        is_planned = is_planned && create_companion(attempt, name).await?;
        if !is_planned && !attempt.edits.still_old.contains(name) {
            attempt.edits.still_old.push(name.clone());
        }
    }

    let created = Vec::from_iter(names.iter().filter(|name| !attempt.edits.is_pending(name)).cloned());
    let borrowed = Vec::from_iter(created.iter().map(String::as_str));
    if created.is_empty() {
        Ok(())
    } else if edits::allow_compose(attempt, &borrowed).await {
        companions::start_all(service, &created).await
    } else {
        start_each(attempt, &borrowed).await
    }
}

/// Returns false if an edit may have reached the new containers, which must then not start.
async fn create_companion(attempt: &mut Attempt<'_>, name: &String) -> Result<bool> {
    let created = companions::create(attempt.service(), name).await;
    if edits::are_absent(attempt).await? {
        created?;
        attempt.edits.note_created(name);
        return Ok(true);
    }

    // With stop-first, the old ones must not run beside the new version.
    if attempt.plan.change.order == Order::StartFirst && !attempt.plan.companions.one_shots.contains(name) {
        let previous = attempt.way_back.as_ref().map(|way_back| &way_back.previous);
        companions::restore(attempt.service(), std::slice::from_ref(name), previous).await;
    }
    Ok(false)
}

async fn start_each(attempt: &mut Attempt<'_>, names: &[&str]) -> Result<()> {
    for name in names {
        let containers = attempt.service().containers_of(name).await?;
        edits::start_as_planned(attempt, name, &containers, true).await?;
    }
    Ok(())
}
