//! An application on several machines, which operators deploy on one after the other.

use std::collections::BTreeSet;

use kenger_types::api::RolloutSelect;
use kenger_types::rollout::RolloutState;
use kenger_types::{Host, Node, Revision, ServiceVersion, Share};

use super::registry::Registry;
use crate::Result;
use crate::machine::address::read_host;
use crate::machine::layout::Layout;
use crate::process::terminal::say;
use crate::run::standing::defeat;

/// See [`Backend::names_machine`](super::Backend::names_machine).
type NamesMachine = fn(&Node) -> bool;

pub(crate) fn is_local(host: &Host) -> bool {
    read_host(Layout::System.address()).is_ok_and(|own| own == *host)
}

/// Lists those of the hosts that are other machines, if there are any.
pub(crate) fn others<'a>(hosts: impl IntoIterator<Item = &'a Host>) -> Option<String> {
    let others: BTreeSet<_> = hosts.into_iter().filter(|host| !is_local(host)).map(Host::as_str).collect();
    (!others.is_empty()).then(|| Vec::from_iter(others).join(", "))
}

/// Starts and pauses a version's rollout before its first node registers, if other machines must follow. A later pause would race
/// with the leader's steps.
pub(super) async fn start_paused(
    registry: &Registry,
    version: &ServiceVersion,
    names_machine: NamesMachine,
) -> Result<Option<Revision>> {
    let Some(stable) = registry.stable_version().await? else { return Ok(None) };
    if missing(registry, &stable, version, names_machine).await?.is_none() {
        return Ok(None);
    }

    let id = match registry.active_rollout().await? {
        Some(active) if active.to == *version && active.step == 0 => active.id,
        // It has failed on another machine meanwhile.
        None if defeat(&registry.rollouts().await?, version.as_str()).is_some() => return Ok(None),
        None if registry.share(version).await? == Share::NONE => registry.start_rollout(version).await?,
        _ => return Ok(None),
    };
    registry.pause_for_machines().await?;
    Ok(Some(id))
}

/// Keeps a rollout paused until each machine of the old version has the new one, so that its end takes no capacity away. Returns
/// true while machines are missing. `is_new` is false for a repeated command, which leaves an operator's decision alone.
pub(super) async fn pause_for_others(
    registry: &Registry,
    id: Revision,
    is_new: bool,
    names_machine: NamesMachine,
) -> Result<bool> {
    let active =
        async || registry.active_rollout().await.map(|active| active.filter(|active| active.id == id));
    let Some(rollout) = active().await? else { return Ok(false) };
    if is_new
        && rollout.step <= 1
        && missing(registry, &rollout.from, &rollout.to, names_machine).await?.is_some()
    {
        registry.pause_for_machines().await?;
    }

    // Read again, because the last machine may have registered just before the pause.
    let Some(rollout) = active().await? else { return Ok(false) };
    let namespace = &registry.namespace;
    match missing(registry, &rollout.from, &rollout.to, names_machine).await? {
        Some(hosts) if rollout.state == RolloutState::Paused => {
            say(&format!(
                "{namespace} {} is healthy here. Its rollout is paused until you run this command on {hosts}\nTo continue \
                 without them: kengerctl rollout resume {namespace}",
                rollout.to
            ));
            return Ok(true);
        }
        None if registry.is_paused_for_machines(&rollout).await? => {
            registry.client.resume_rollout(&RolloutSelect::new(namespace.clone(), None)).await?;
        }
        None if rollout.state == RolloutState::Paused => {
            say(&format!(
                "an operator has paused the rollout; to continue: kengerctl rollout resume {namespace}"
            ));
        }
        _ => {}
    }
    Ok(false)
}

async fn missing(
    registry: &Registry,
    from: &ServiceVersion,
    to: &ServiceVersion,
    names_machine: NamesMachine,
) -> Result<Option<String>> {
    let mut nodes = registry.online_nodes().await?;
    nodes.retain(|node| names_machine(node) && node.weight.get() > 0);
    let hosts = |version: &ServiceVersion| -> BTreeSet<_> {
        let own = nodes.iter().filter(|node| node.metadata.version() == Some(version.as_str()));
        own.map(|node| &node.host).collect()
    };
    Ok(others(&hosts(from) - &hosts(to)))
}
