//! `kenger app list` and `status`. Without the registry, they show what this machine knows.

use std::collections::BTreeSet;

use kenger_types::{NamespaceName, text};
use kengerctl::shared::Table;
use tokio::time::timeout;

use crate::driver::machines;
use crate::driver::registry::Registry;
use crate::process::env::unix_seconds;
use crate::process::terminal::{say, warn};
use crate::units::history::{History, Plan};
use crate::units::installed::{self, LOOKUP_TIMEOUT};
use crate::units::paused::Paused;
use crate::units::release::{Outcome, Release};
use crate::units::unit::{Unit, UnitState};
use crate::units::{names, rollback};
use crate::{CommandError, Result};

pub(super) async fn list() -> Result<()> {
    let releases = Release::with_prefix(names::PREFIX)?;
    let mut table = Table::new(&["APPLICATION", "VERSION", "DIRECTORY", "HEALTH"]);
    for namespace in BTreeSet::from_iter(releases.iter().map(|release| &release.namespace)) {
        let registry = Registry::new(namespace)?;
        let current = installed::current(&registry).await?.version;
        for release in releases.iter().filter(|release| release.namespace == *namespace) {
            if release.version == current || release.is_pending || release.unit().is_running().await? {
                let directory = release.directory.display().to_string();
                table.row([
                    namespace.to_string(),
                    release.version.to_string(),
                    directory,
                    health(&registry, release).await?,
                ]);
            }
        }
    }
    say(table.render().trim_end());
    Ok(())
}

pub(super) async fn show(namespace: &NamespaceName) -> Result<()> {
    let registry = Registry::new(namespace)?;
    let current = installed::current(&registry).await?;
    let definition = installed::definition(&current, &registry)?;

    let mut facts = vec![
        ("version", current.version.to_string()),
        ("command", definition.command()),
        ("variables", definition.variable_names().join(", ")),
        ("user", current.user.clone()),
        ("data", names::state_directory(namespace).display().to_string()),
    ];
    facts
        .extend(definition.invocation.env_files.paths().map(|path| ("env-file", path.display().to_string())));
    facts.extend(definition.invocation.health_path.map(|path| ("health-path", path.to_string())));
    facts.extend(current.lifecycle.flags());
    match timeout(LOOKUP_TIMEOUT, cluster_facts(&registry)).await {
        Ok(Ok(more)) => facts.extend(more),
        Ok(Err(error)) => warn(&error.describe().0),
        Err(_) => warn("the registry does not respond"),
    }
    let mut summary = Table::new(&["application", namespace.as_str()]);
    facts.into_iter().for_each(|(name, value)| summary.row([name.to_owned(), value]));
    say(&summary.render());

    let mut versions = Table::new(&["VERSION", ">AGE", "DIRECTORY", "HEALTH"]);
    for release in Release::all(namespace)? {
        let age = text::age(unix_seconds().saturating_sub(release.started_at_ms / 1_000));
        let directory = release.directory.display().to_string();
        versions.row([release.version.to_string(), age, directory, health(&registry, &release).await?]);
    }
    say(versions.render().trim_end());
    Ok(())
}

async fn cluster_facts(registry: &Registry) -> Result<[(&'static str, String); 4]> {
    let routes: Vec<_> = registry.routes().await?.iter().map(ToString::to_string).collect();
    let mut history = History::read(registry).await?;
    history.settle();
    let rollout = history
        .rollouts
        .first()
        .map(|last| format!("{} to {}, {}", last.from.label(), last.to.label(), last.state));
    let target = match rollback::plan(registry, &history).await {
        Ok(Plan::Start(version)) => version.to_string(),
        Ok(Plan::Offer(version)) => format!("{version}, with --version"),
        Ok(Plan::EndCanary(rollout)) => rollout.from.to_string(),
        Ok(Plan::Stay(_)) | Err(CommandError::NotFound(_)) => String::new(),
        Err(error) => return Err(error),
    };
    Ok([
        ("routes", routes.join(", ")),
        ("other machines", machines::others(&registry.serving_hosts().await?).unwrap_or_default()),
        ("last rollout", rollout.unwrap_or_default()),
        ("rollback to", target),
    ])
}

async fn health(registry: &Registry, release: &Release) -> Result<String> {
    let health = unit_health(registry, release).await?;
    Ok(match Paused::of(&release.unit())?.and_then(|paused| paused.displaced) {
        Some(old) => format!("{health}; {old} stays stopped until a rollback"),
        None => health,
    })
}

async fn unit_health(registry: &Registry, release: &Release) -> Result<String> {
    let unit = release.unit();
    if release.is_pending {
        let state = if unit.before().is_running().await? { "running --before" } else { "not started" };
        return Ok(state.to_owned());
    }

    if unit.is_running().await?
        && let Ok(Ok(true)) = timeout(LOOKUP_TIMEOUT, registry.serves_assets(&release.version)).await
    {
        return Ok("replaced, serves its assets".to_owned());
    }

    let checked = async {
        if !release.has_port() {
            return "started".to_owned();
        }
        let checked = timeout(LOOKUP_TIMEOUT, node_health(registry, release)).await;
        checked.ok().and_then(Result::ok).unwrap_or_else(|| "running, health unknown".to_owned())
    };
    let mut health = describe(&unit, checked).await?;
    if matches!(release.outcome, Outcome::Failed | Outcome::Reverted) {
        health += "; rolled back";
    }
    if !release.directory.is_dir() {
        health += "; its directory is missing";
    }

    for name in release.lifecycle.workers.keys() {
        let worker = unit.worker(name);
        if unit.is_running().await? || worker.is_running().await? {
            let state = if release.rival_rank(name).is_some() { "standing by" } else { "running" };
            health += &format!("; worker {name}: {}", describe(&worker, async { state.to_owned() }).await?);
        }
    }
    Ok(health)
}

async fn describe(unit: &Unit, if_ready: impl Future<Output = String>) -> Result<String> {
    let state = match unit.state().await? {
        UnitState::Ready => if_ready.await,
        UnitState::Starting(_) if unit.has_crashed().await? => "crashed".to_owned(),
        UnitState::Starting(problem) if problem.is_empty() => "starting".to_owned(),
        UnitState::Starting(problem) => format!("starting: {problem}"),
        UnitState::Stopping => "stopping".to_owned(),
        UnitState::Stopped => return Ok("stopped".to_owned()),
    };
    let restarts = unit.restarts().await?;
    Ok(if restarts == 0 { state } else { format!("{state} (restarts: {restarts})") })
}

/// Returns what the gateways' checks say about the version on this machine.
async fn node_health(registry: &Registry, release: &Release) -> Result<String> {
    let mut nodes = registry.online_nodes().await?;
    nodes.retain(|node| {
        machines::is_local(&node.host) && node.metadata.version() == Some(release.version.as_str())
    });
    let mut gateways = registry.client.refreshed_gateways().await?;
    gateways.retain(|gateway| gateway.namespaces.contains_key(&release.namespace));

    let uses = gateways.iter().flat_map(|gateway| &gateway.nodes);
    let problem = uses
        .filter(|used| nodes.iter().any(|node| node.id == used.id))
        .find_map(|used| used.problem.as_ref());
    let ports: Vec<_> = nodes.iter().map(|node| node.port.to_string()).collect();
    let ports = ports.join(", ");
    Ok(match problem {
        Some(problem) => format!("unhealthy on port {ports}: {problem}"),
        None if nodes.is_empty() => "running, but not registered".to_owned(),
        None if gateways.is_empty() => format!("running on port {ports}, no gateway checks it"),
        None => format!("healthy on port {ports}"),
    })
}
