//! What the cluster remembers for the loss of a machine: how its applications were deployed, and which tokens it has.
//! Machines also report the crashes and paused deployments of their applications, and the problems of their containers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problem::Problem;
use crate::resource::{Descriptor, Kind, Quota, ResourceName, Scope, Visibility};
use crate::{GatewayName, Host, NamespaceName, ServiceVersion};

pub(crate) mod paths {
    /// `POST` [`CommandRecord`](super::CommandRecord).
    pub const INVENTORY_COMMAND: &str = "/api/inventory/command";
    /// `POST` [`DeploymentRecord`](super::DeploymentRecord). Since release 0.6.
    pub const INVENTORY_DEPLOYMENT: &str = "/api/inventory/deployment";
    /// `POST` [`CrashReport`](super::CrashReport). Since release 0.6.
    pub const INVENTORY_CRASH: &str = "/api/inventory/crash";
    /// `POST` [`ContainerReport`](super::ContainerReport). Since release 0.7.
    pub const INVENTORY_CONTAINERS: &str = "/api/inventory/containers";
    /// `POST` [`PauseReport`](super::PauseReport).
    pub const INVENTORY_PAUSE: &str = "/api/inventory/pause";
    /// `POST` [`TokenClaim`](super::TokenClaim).
    pub const INVENTORY_CLAIM: &str = "/api/inventory/claim";
    /// `GET`: the [`TokenClaim`](super::TokenClaim) of each active token that has one, by the token's name.
    pub const INVENTORY_CLAIMS: &str = "/api/inventory/claims";
}

/// The reason with which a deployment requests a pause until all machines have the new version. The rollout stores it as
/// [`awaiting_machines`](crate::reason::awaiting_machines).
pub const AWAIT_MACHINES: &str = "kenger-deploy/await-machines";
/// The reason of the requests of `--rollback`. A rollout that starts with it is stored as a
/// [`rollback`](crate::api::RolloutDetails::rollback).
pub const ROLLBACK: &str = "kenger-deploy/rollback";

/// The commands of a namespace. Arguments may be secret, so only backups have them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeployCommands {
    /// The `kenger deploy` line of each version.
    pub versions: BTreeMap<ServiceVersion, String>,
}

impl Kind for DeployCommands {
    const NAME: &str = "deploy-commands";
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Namespace, Visibility::Internal, Quota { count: 10_000, bytes: 64 << 20 });
}

/// Body of `inventory/command`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CommandRecord {
    /// The application's namespace.
    pub ns: NamespaceName,
    /// The `kenger deploy` line of each version to add. Empty: deletes all commands of the namespace.
    pub commands: BTreeMap<ServiceVersion, String>,
}

impl CommandRecord {
    /// Requests that these commands are stored.
    pub fn new(ns: NamespaceName, commands: BTreeMap<ServiceVersion, String>) -> Self {
        Self { ns, commands }
    }
}

/// A version's variables by their names, and its other settings by names that begin with `--`.
pub type VersionSettings = BTreeMap<String, String>;

/// Body of `inventory/deployment`. Has no `Debug`, so that it is never logged.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DeploymentRecord {
    /// The application's namespace.
    pub ns: NamespaceName,
    /// The version that is deployed.
    pub version: ServiceVersion,
    /// Its `kenger deploy` line.
    pub command: String,
    /// Its settings. They are sealed with the peer secret, and no endpoint returns them.
    pub settings: VersionSettings,
    /// The names of the settings that are meant to differ from the stored ones.
    #[serde(default)]
    pub overrides: BTreeSet<String>,
}

impl DeploymentRecord {
    /// Describes a deployment that overrides nothing.
    pub fn new(
        ns: NamespaceName,
        version: ServiceVersion,
        command: String,
        settings: VersionSettings,
    ) -> Self {
        Self { ns, version, command, settings, overrides: BTreeSet::new() }
    }
}

/// Response of `inventory/deployment`: the names of the settings that differ from the stored ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SettingsDifference {
    /// Only the old settings have them.
    pub removed: Vec<String>,
    /// Their values differ.
    pub changed: Vec<String>,
    /// Only the new settings have them.
    pub added: Vec<String>,
}

impl SettingsDifference {
    /// Compares two sets of settings.
    pub fn between(old: &VersionSettings, new: &VersionSettings) -> Self {
        let is_changed = |name: &&String| new.contains_key(*name) && new.get(*name) != old.get(*name);
        Self {
            removed: old.keys().filter(|name| !new.contains_key(*name)).cloned().collect(),
            changed: old.keys().filter(is_changed).cloned().collect(),
            added: new.keys().filter(|name| !old.contains_key(*name)).cloned().collect(),
        }
    }

    /// Returns true if the new settings have all of the old ones. Only then are they stored.
    pub fn loses_nothing(&self) -> bool {
        self.removed.is_empty() && self.changed.is_empty()
    }
}

/// Body of `inventory/crash`: a process of a version has failed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CrashReport {
    /// The application's namespace.
    pub ns: NamespaceName,
    /// The version of the process.
    pub version: ServiceVersion,
    /// The name of the worker. Absent for the server.
    pub worker: Option<String>,
}

impl CrashReport {
    /// Describes a crash.
    pub fn new(ns: NamespaceName, version: ServiceVersion, worker: Option<String>) -> Self {
        Self { ns, version, worker }
    }
}

/// Checks the name of a worker. It is in lower case, so that `QUEUE=mail rake work` does not name a worker `QUEUE`.
///
/// # Errors
/// The name is invalid.
pub fn worker_name(name: &str) -> Result<String, String> {
    let is_allowed = |char| matches!(char, 'a'..='z' | '0'..='9' | '-' | '_');
    match (1..=32).contains(&name.len()) && name.chars().all(is_allowed) {
        true => Ok(name.to_owned()),
        false => Err("a worker needs a name of up to 32 of a-z, 0-9, - and _".to_owned()),
    }
}

/// Body of `inventory/containers`: replaces the previous report of a label agent.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ContainerReport {
    /// The agent's id.
    pub agent: ResourceName,
    /// All its problems, with the subject `container`. They must fit in 64 KiB of JSON.
    pub problems: Vec<Problem>,
}

impl ContainerReport {
    /// The problems end after this time, unless they are reported again.
    pub const LIFETIME: Duration = Duration::from_secs(180);

    /// Describes an agent's current problems.
    pub fn new(agent: ResourceName, problems: Vec<Problem>) -> Self {
        Self { agent, problems }
    }
}

/// Body of `inventory/pause`: replaces the previous report with the same token about this namespace.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PauseReport {
    /// The application's namespace.
    pub ns: NamespaceName,
    /// Absent if the pause has ended.
    pub pause: Option<PausedDeployment>,
}

impl PauseReport {
    /// Describes the state of a machine's deployment.
    pub fn new(ns: NamespaceName, pause: Option<PausedDeployment>) -> Self {
        Self { ns, pause }
    }
}

/// A deployment that nothing undoes automatically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PausedDeployment {
    /// The version that is deployed.
    pub version: ServiceVersion,
    /// Why it needs an operator.
    pub cause: PauseCause,
    /// The command that goes back, if there is an earlier version.
    pub rollback_command: Option<String>,
}

impl PausedDeployment {
    /// Describes a pause.
    pub fn new(version: ServiceVersion, cause: PauseCause, rollback_command: Option<String>) -> Self {
        Self { version, cause, rollback_command }
    }
}

/// Why a deployment needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PauseCause {
    /// The first line of the command's error.
    Failure(String),
    /// The old version is stopped. The command counts as cut off unless it reports again within this time.
    UnfinishedAfterSeconds(u32),
}

/// Body of `inventory/claim`: names the machine that has the request's token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TokenClaim {
    /// The machine's address.
    pub machine: Host,
    /// The gateway that uses the token.
    pub gateway: Option<GatewayName>,
    /// Revokes the token, because the machine leaves the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revoke: bool,
}

impl TokenClaim {
    /// Claims a token for a machine.
    pub fn new(machine: Host) -> Self {
        Self { machine, gateway: None, revoke: false }
    }
}
