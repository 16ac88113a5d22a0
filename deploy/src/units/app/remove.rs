//! `kenger app remove`. Each step can be repeated, and the data stays unless `--purge` is given.

use std::fs;
use std::path::Path;

use clap::Args;
use kenger_sdk::NodeQuery;
use kenger_types::NamespaceName;
use kenger_types::api::{NamespaceDelete, NodeDelete, ResourceBatch, ResourceDelete};
use kenger_types::inventory::TokenClaim;
use kenger_types::route::{Restrictions, Route};

use crate::driver::machines;
use crate::driver::registry::Registry;
use crate::machine::layout::{Layout, failed};
use crate::machine::network::{self, AUTO_PORTS};
use crate::machine::token::{client_with, is_rejected};
use crate::machine::{inventory, systemd};
use crate::process::signals::StopSignals;
use crate::process::terminal::{confirm, say};
use crate::units::attempt::Attempt;
use crate::units::paused::Paused;
use crate::units::recovery::Recovery;
use crate::units::release::Release;
use crate::units::{installed, lock, names};
use crate::{Result, driver};

#[derive(Args)]
pub struct RemoveCommand {
    /// The namespace of the application
    namespace: NamespaceName,
    /// Also delete its data on this machine and, unless it has other nodes, its routes and its namespace
    #[arg(long)]
    purge: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn remove(command: &RemoveCommand) -> Result<()> {
    let RemoveCommand { namespace, purge, yes } = command;
    let registry = Registry::new(namespace)?;
    let _lock = lock(namespace)?;
    let releases = Release::all(namespace)?;
    let token = Layout::System.app_token(namespace);
    let data = names::state_directory(namespace);
    let recovered = Recovery { layout: &Layout::System, namespace }.files();
    if releases.is_empty() && recovered.is_empty() && !token.exists() && !data.exists() {
        return Err(installed::not_deployed(namespace));
    }

    // Before any change, because this fails without the registry.
    let exists = registry.read().await?.is_some();
    let more = if *purge {
        format!(", and also {} and, if this is its last machine, its routes", data.display())
    } else {
        String::new()
    };
    confirm(&format!("stop {namespace} and delete its units and variables{more}"), *yes)?;

    let _deferred = StopSignals::listen()?;
    systemd::systemctl(&["stop", &format!("{}*.service", names::unit_prefix(namespace))]).await?;
    Paused::end(namespace)?;
    driver::retract_pause(&registry).await;
    for release in &releases {
        release.remove().await?;
    }
    for path in recovered.iter().chain(&Attempt::files(namespace)) {
        fs::remove_file(path).map_err(failed(path))?;
    }
    if token.exists() {
        revoke(&registry, &token).await?;
    }
    if exists && !has_other_nodes(&registry).await? {
        retire_namespace(&registry, *purge).await?;
    }

    delete_directory(&names::cache_directory(namespace))?;
    delete_directory(&names::runtime_directory(namespace))?;
    if *purge {
        delete_directory(&data)?;
        say(&format!("{namespace} is removed from this machine, with its data"));
    } else {
        say(&format!(
            "{namespace} is removed from this machine. Its routes and {} stay; --purge deletes them",
            data.display()
        ));
    }
    Ok(())
}

/// A token can revoke itself, so this works on a machine that is no cluster admin.
async fn revoke(registry: &Registry, token: &Path) -> Result<()> {
    let mut claim = TokenClaim::new(network::address(&Layout::System).to_string().parse()?);
    claim.revoke = true;
    match client_with(&registry.client, token)?.claim_token(&claim).await {
        Err(error) if !is_rejected(&error) => Err(error.into()),
        _ => fs::remove_file(token).map_err(failed(token)),
    }
}

/// Also deletes the nodes that a killed unit has left, because other applications may now get their ports.
async fn has_other_nodes(registry: &Registry) -> Result<bool> {
    let query = NodeQuery { ns: Some(registry.namespace.clone()), ..NodeQuery::default() };
    let mut nodes = registry.client.nodes(&query).await?.data;
    for own in
        nodes.extract_if(.., |node| machines::is_local(&node.host) && AUTO_PORTS.contains(&node.port.get()))
    {
        registry.client.delete_node(&NodeDelete { id: Some(own.id), ..NodeDelete::default() }).await?;
    }
    Ok(!nodes.is_empty())
}

async fn retire_namespace(registry: &Registry, purge: bool) -> Result<()> {
    let Registry { client, namespace, .. } = registry;
    inventory::forget(client, namespace).await;
    registry.set_hold(None).await?;
    if registry.active_rollout().await?.is_some() {
        registry.abort().await?;
    }
    if !purge {
        return Ok(());
    }

    let mut routes = client.resources::<Route>().await?;
    routes.retain(|route| route.spec.namespace.as_ref() == Some(namespace));
    if !routes.is_empty() {
        let mut batch = ResourceBatch::default();
        batch
            .delete
            .extend(routes.iter().map(|route| ResourceDelete::new(route.key(), Some(route.mod_revision))));
        // The pages behind their restrictions are gone with the application.
        batch.allow_open = Restrictions::ALL;
        client.write_resources(&batch).await?;
    }
    for route in &routes {
        say(&format!("deleted the route {}", route.name));
    }
    Ok(client
        .delete_namespace(&NamespaceDelete { name: Some(namespace.clone()), ..NamespaceDelete::default() })
        .await?)
}

fn delete_directory(path: &Path) -> Result<()> {
    if path.exists() { fs::remove_dir_all(path).map_err(failed(path)) } else { Ok(()) }
}
