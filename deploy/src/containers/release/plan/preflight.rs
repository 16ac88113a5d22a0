//! Rejects a release before it changes anything.

use kenger_types::Share;
use kenger_types::rollout::RolloutState;

use super::Plan;
use crate::containers::container::Container;
use crate::containers::labels::Labels;
use crate::containers::release::flags::RolloutFlags;
use crate::containers::release::project::definition::Order;
use crate::containers::release::project::service::Service;
use crate::containers::release::records::Records;
use crate::containers::release::traffic::site::Site;
use crate::{CommandError, Result};

/// Rejects a file for which Compose would fail, or disturb other services.
pub(crate) async fn check_file(service: &Service<'_>, existing: &[Container]) -> Result<()> {
    if service.definition.pre_start.iter().any(|hook| hook.per_replica) {
        return Err(CommandError::Usage(
            "a release runs each pre_start hook once; remove per_replica".to_owned(),
        ));
    }
    check_networks_unchanged(service, existing.len()).await
}

pub(crate) async fn check_networks_unchanged(service: &Service<'_>, containers: usize) -> Result<()> {
    match service.would_stop(containers).await? {
        Some(container) => Err(CommandError::Conflict(format!(
            "Compose would stop {container} to recreate a network whose definition has changed; undo that edit, or apply it \
             with `docker compose up -d` and a short outage"
        ))),
        None => Ok(()),
    }
}

/// Rejects the releases that would take traffic from something without a comparison.
pub(crate) async fn check_plan(site: &Site<'_>, plan: &Plan, flags: &RolloutFlags) -> Result<()> {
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
    if plan.order == Order::StopFirst {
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

    if site.labels.version.is_some() && site.by_version(old).await?.contains_key(version) {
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

/// For a canary, the driver does this. A switch would take any version.
pub(crate) async fn check_undone(
    site: &Site<'_>,
    plan: &Plan,
    flags: &RolloutFlags,
    records: &Records,
) -> Result<()> {
    let version = &plan.version;
    if plan.order == Order::StartFirst || plan.old.is_empty() || flags.again || flags.now {
        return Ok(());
    }

    // Another machine has rolled it back, or release 0.8.
    let is_undone_elsewhere = match site.registry.rollouts().await?.first() {
        Some(last) if last.from == *version && last.state == RolloutState::Done => {
            site.registry.is_rollback(last).await? && site.registry.share(version).await? == Share::NONE
        }
        _ => false,
    };
    // A plain `docker compose up` may have brought it back.
    let runs = site.by_version(&plan.old).await?.contains_key(version);
    match (records.is_undone(version) || is_undone_elsewhere) && !runs {
        true => Err(CommandError::Conflict(format!(
            "{version} was undone by --rollback; to release it anyway, add --again"
        ))),
        false => Ok(()),
    }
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
