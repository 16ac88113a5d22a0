//! Tells the cluster what it needs once this machine is lost: the settings of its applications, and which tokens it has.

use std::fs;

use kenger_sdk::Client;
use kenger_types::NamespaceName;
use kenger_types::inventory::{CommandRecord, DeploymentRecord, SettingsDifference, TokenClaim};
use kengerctl::shared::retry_on_conflict;

use super::layout::{Layout, Service};
use super::network;
use super::settings_file::SettingsFile;
use super::token::{client_with, is_rejected};
use crate::process::terminal::warn;
use crate::{CommandError, Result};

/// Stores how a version is deployed, for `kenger restore`. Warns if another machine has deployed it differently.
pub async fn record(client: &Client, record: &DeploymentRecord) {
    let DeploymentRecord { ns, version, command, .. } = record;
    match retry_on_conflict(None, async || Ok(client.record_deployment(record).await?)).await {
        Ok(difference) => {
            if let Some(text) = describe(&difference) {
                let kept = if difference.loses_nothing() { "the new" } else { "the earlier" };
                warn(&format!(
                    "{version} was deployed with other settings before: this machine {text}. Backups keep {kept} ones"
                ));
            }
        }
        // The variables may be too large.
        Err(CommandError::Registry(error)) if error.code().is_some() => {
            warn_of_failure("backups will lack the values of the variables", Err(error));
            let line = CommandRecord::new(ns.clone(), [(version.clone(), command.clone())].into());
            warn_of_failure("backups will lack this command", client.record_command(&line).await);
        }
        Err(error) => warn_of_failure("backups will lack this version", Err(error)),
    }
    claim_tokens(&Layout::System, client).await;
}

/// Returns a phrase such as `drops A, B and changes C`, unless nothing differs.
pub fn describe(difference: &SettingsDifference) -> Option<String> {
    let groups =
        [("drops", &difference.removed), ("changes", &difference.changed), ("adds", &difference.added)];
    let groups = groups.iter().filter(|(_, names)| !names.is_empty());
    groups.map(|(verb, names)| format!("{verb} {}", names.join(", "))).reduce(|a, b| format!("{a} and {b}"))
}

pub async fn forget(client: &Client, namespace: &NamespaceName) {
    let record = CommandRecord::new(namespace.clone(), [].into());
    warn_of_failure("backups will keep its command", client.record_command(&record).await);
}

pub async fn claim_tokens(layout: &Layout, cluster: &Client) {
    warn_of_failure(
        "`kenger retire ADDRESS` may miss this machine's tokens",
        send_claims(layout, cluster, false).await,
    );
}

/// Claims or revokes each valid token of this machine. That of its context is the last, so that a command can be repeated.
pub async fn send_claims(layout: &Layout, cluster: &Client, revoke: bool) -> Result<()> {
    let gateway = SettingsFile::open(layout, Service::Gateway)?.get("name").map(str::parse).transpose()?;
    let mut tokens: Vec<_> =
        namespaces(layout).iter().map(|namespace| (layout.app_token(namespace), None)).collect();
    tokens.extend([(layout.token(Service::Gateway), gateway), (layout.admin_token(), None)]);

    for (path, gateway) in tokens.into_iter().filter(|(path, _)| path.exists()) {
        let mut claim = TokenClaim::new(network::address(layout).to_string().parse()?);
        claim.gateway = gateway;
        claim.revoke = revoke;
        match client_with(cluster, &path)?.claim_token(&claim).await {
            Err(error) if !is_rejected(&error) => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the namespaces for whose applications this machine has a token.
pub fn namespaces(layout: &Layout) -> Vec<NamespaceName> {
    let files = fs::read_dir(layout.app_file("")).into_iter().flatten().flatten();
    files.filter_map(|file| file.file_name().to_str()?.strip_suffix(".token")?.parse().ok()).collect()
}

fn warn_of_failure(consequence: &str, result: Result<(), impl Into<CommandError>>) {
    if let Err(error) = result {
        warn(&format!("{consequence}: {}", error.into().describe().0));
    }
}
