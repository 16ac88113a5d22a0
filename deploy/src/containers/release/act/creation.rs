//! Creates and starts the containers of a release, each when its turn has come.

use super::attempt::Attempt;
use super::{companions, images};
use crate::Result;
use crate::containers::release::docker::arguments::LOCAL_IMAGE;
use crate::containers::release::plan::step::{Action, Need};
use crate::containers::release::project::definition::Order;
use crate::process::terminal::say;

pub(super) async fn create_beside(attempt: &mut Attempt<'_>, count: usize) -> Result<()> {
    let service = attempt.service();
    let existing = [attempt.new.as_slice(), &attempt.old].concat();
    let created = match &attempt.target {
        Some(record) => record.create_beside(service, &existing, count).await?,
        None => {
            images::pin(attempt, service.name).await?;
            service.create_beside(&existing, count).await?
        }
    };
    attempt.new.extend(created);
    Ok(())
}

/// For one that is no companion.
pub(super) async fn create_dependency(
    attempt: &mut Attempt<'_>,
    Need { name, action, .. }: &Need,
) -> Result<()> {
    let keep = (*action == Action::Start).then_some("--no-recreate");
    if keep.is_none() {
        images::pin(attempt, name).await?;
    }
    attempt.service().create_containers(name, &[LOCAL_IMAGE, keep.as_slice()].concat()).await
}

/// Starts the released service. With stop-first, that replaces the old containers.
pub(super) async fn start_service(attempt: &mut Attempt<'_>) -> Result<()> {
    let service = attempt.service();
    images::pin(attempt, service.name).await?;
    match attempt.plan.change.order {
        Order::StartFirst => service.start_beside(&attempt.new, &attempt.old).await,
        Order::StopFirst => service.replace(&attempt.old, attempt.plan.change.replicas).await,
    }
}

/// Gives companions the version, and starts those that do not stay stopped.
pub(super) async fn update(attempt: &mut Attempt<'_>, names: &[String]) -> Result<()> {
    say(&format!("updating {}", names.join(", ")));
    for name in names {
        create_companion(attempt, name).await?;
    }

    let started = Vec::from_iter(attempt.plan.companions.started(names).cloned());
    companions::start_all(attempt.service(), &started).await
}

pub(super) async fn create_companion(attempt: &mut Attempt<'_>, name: &str) -> Result<()> {
    images::pin(attempt, name).await?;
    companions::create(attempt.service(), name).await
}
