//! Tells the cluster what it needs once this machine is lost: the settings of its applications.

use kenger_sdk::Client;
use kenger_types::NamespaceName;
use kenger_types::inventory::{CommandRecord, DeploymentRecord, SettingsDifference};
use kengerctl::shared::retry_on_conflict;

use super::layout::Layout;
use super::token::claim_tokens;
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

fn warn_of_failure(consequence: &str, result: Result<(), impl Into<CommandError>>) {
    if let Err(error) = result {
        warn(&format!("{consequence}: {}", error.into().describe().0));
    }
}
