//! A service as `docker compose config --format json` prints it.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::containers::container::LabelMap;

/// A variable without a value is unset.
pub(crate) type Environment = BTreeMap<String, Option<String>>;

pub(crate) fn assignments(environment: &Environment) -> Vec<String> {
    environment.iter().filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?))).collect()
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Definition {
    pub(crate) labels: LabelMap,
    pub(crate) image: Option<String>,
    pub(crate) build: Option<Build>,
    pub(crate) platform: String,
    pub(crate) user: String,
    #[serde(skip_serializing)]
    pub(crate) environment: Environment,
    entrypoint: Option<Vec<String>>,
    command: Option<Vec<String>>,
    restart: String,
    pull_policy: String,
    container_name: Option<String>,
    network_mode: String,
    pid: String,
    ipc: String,
    mac_address: Option<String>,
    pub(super) networks: BTreeMap<String, Option<Attachment>>,
    ports: Vec<PortMapping>,
    pub(crate) volumes: Vec<Volume>,
    pub(crate) volumes_from: Vec<String>,
    tmpfs: Vec<String>,
    scale: Option<usize>,
    deploy: Option<Deploy>,
    pub(crate) configs: Vec<FileReference>,
    pub(crate) secrets: Vec<FileReference>,
    pub(crate) pre_start: Vec<Hook>,
    pub(crate) post_start: Vec<Hook>,
    pub(crate) depends_on: BTreeMap<String, Dependency>,
    pub(crate) profiles: Vec<String>,
    /// `docker compose up` would not start it, because of its profiles. Compose does not print this.
    pub(crate) is_inactive: bool,
    provider: Option<serde_json::Value>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Build {
    context: Option<String>,
    dockerfile: Option<String>,
    dockerfile_inline: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FileReference {
    pub(crate) source: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Hook {
    pub(crate) command: Option<Vec<String>>,
    pub(crate) image: Option<String>,
    pub(crate) user: String,
    pub(crate) privileged: bool,
    pub(crate) working_dir: String,
    #[serde(skip_serializing)]
    pub(crate) environment: Environment,
    pub(crate) per_replica: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Dependency {
    condition: String,
    required: Option<bool>,
    pub(crate) restart: bool,
}

impl Dependency {
    /// Such as a migration.
    pub(crate) fn is_job(&self) -> bool {
        self.condition == "service_completed_successfully"
    }

    pub(crate) fn needs_health(&self) -> bool {
        self.condition == "service_healthy"
    }

    pub(crate) fn is_required(&self) -> bool {
        self.required != Some(false)
    }

    /// Adds what another service demands of the same dependency.
    pub(crate) fn tighten(&mut self, other: &Self) {
        self.required = Some(self.is_required() || other.is_required());
        if other.is_job() || (other.needs_health() && !self.is_job()) {
            self.condition.clone_from(&other.condition);
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Attachment {
    ipv4_address: Option<String>,
    ipv6_address: Option<String>,
    mac_address: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Volume {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    /// A path on the host, or a key of the project's volumes.
    pub(crate) source: Option<String>,
    pub(crate) target: String,
    read_only: bool,
    #[serde(rename = "volume")]
    pub(crate) options: VolumeOptions,
    pub(crate) bind: Option<BindOptions>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct BindOptions {
    /// Its default depends on the release of Compose.
    pub(crate) create_host_path: Option<bool>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VolumeOptions {
    pub(crate) nocopy: bool,
    pub(crate) subpath: String,
}

impl Volume {
    pub(crate) fn is_anonymous(&self) -> bool {
        self.kind == "volume" && self.source.is_none()
    }

    pub(crate) fn is_writable_data(&self) -> bool {
        self.kind != "tmpfs" && !self.read_only
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct PortMapping {
    /// A number or a range.
    #[serde(default)]
    published: String,
}

impl PortMapping {
    /// Returns the number of host ports from which the engine chooses.
    fn choices(&self) -> usize {
        let (first, last) = self.published.split_once('-').unwrap_or((&self.published, &self.published));
        match (first.parse::<u16>(), last.parse()) {
            (Ok(first @ 1..), Ok(last)) => (first..=last).len(),
            _ => usize::MAX,
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Deploy {
    replicas: Option<usize>,
    update_config: Option<UpdateConfig>,
    restart_policy: Option<RestartPolicy>,
}

#[derive(Clone, Serialize, Deserialize)]
struct RestartPolicy {
    #[serde(default)]
    condition: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct UpdateConfig {
    order: Option<Order>,
    failure_action: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Order {
    /// The versions overlap.
    StartFirst,
    StopFirst,
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::StartFirst => "start-first",
            Self::StopFirst => "stop-first",
        })
    }
}

impl Definition {
    fn scale(&self) -> usize {
        self.scale.or_else(|| self.deploy.as_ref()?.replicas).unwrap_or(1)
    }

    pub(crate) fn replicas(&self) -> usize {
        self.scale().max(1)
    }

    pub(crate) fn has_containers(&self) -> bool {
        self.provider.is_none() && self.scale() > 0
    }

    fn update_config(&self) -> Option<&UpdateConfig> {
        self.deploy.as_ref()?.update_config.as_ref()
    }

    pub(crate) fn order(&self) -> Option<Order> {
        self.update_config()?.order
    }

    pub(crate) fn failure_action(&self) -> Option<&str> {
        self.update_config()?.failure_action.as_deref()
    }

    fn restart_policy(&self) -> Option<&RestartPolicy> {
        self.deploy.as_ref()?.restart_policy.as_ref()
    }

    /// Returns what the file must say to make it a worker, and to make it a one-shot.
    pub(crate) fn restart_declarations(&self) -> [&'static str; 2] {
        match self.restart_policy() {
            Some(_) => {
                ["deploy: {restart_policy: {condition: any}}", "deploy: {restart_policy: {condition: none}}"]
            }
            None => ["restart: unless-stopped", r#"restart: "no""#],
        }
    }

    /// Compose prefers `deploy.restart_policy`, which has other words.
    fn restart(&self) -> &str {
        self.restart_policy().map_or(&self.restart, |policy| &policy.condition)
    }

    pub(crate) fn restarts_always(&self) -> bool {
        matches!(self.restart(), "always" | "unless-stopped" | "any")
    }

    /// False if the file says nothing.
    pub(crate) fn restarts_never(&self) -> bool {
        matches!(self.restart(), "no" | "none")
    }

    /// Returns the entrypoint and the command, as far as the file sets them.
    pub(crate) fn command_line(&self) -> Vec<String> {
        self.entrypoint.iter().chain(&self.command).flatten().cloned().collect()
    }

    /// Returns true if Compose may pull or build the image before it creates a container.
    pub(crate) fn fetches_image(&self, is_present: bool) -> bool {
        match self.pull_policy.as_str() {
            "never" => !is_present && self.build.is_some(),
            "" | "missing" | "if_not_present" => !is_present,
            _ => true,
        }
    }

    /// Returns true if `docker compose up` builds its image only after a pull has failed.
    pub(crate) fn pulls_before_build(&self) -> bool {
        self.build.is_some()
            && self.image.is_some()
            && self.pull_policy != "build"
            && self.fetches_image(true)
    }

    pub(crate) fn mounts_at(&self, path: &str) -> bool {
        self.volumes.iter().any(|volume| volume.target == path)
            || self.tmpfs.iter().any(|mount| mount.split(':').next() == Some(path))
    }

    /// Returns true if its containers refer to those of another service by their ids.
    pub(crate) fn refers_to_containers(&self) -> bool {
        self.joined_services().next().is_some() || !self.volumes_from.is_empty()
    }

    pub(crate) fn borrows_volumes_of(&self, service: &str) -> bool {
        self.volumes_from.iter().any(|from| from.split(':').next() == Some(service))
    }

    pub(crate) fn publishes_port(&self) -> bool {
        !self.ports.is_empty()
    }

    /// Returns the services in whose kernel namespaces it lives, each with the engine's name of the field.
    pub(crate) fn joined_services(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let modes = [("NetworkMode", &self.network_mode), ("PidMode", &self.pid), ("IpcMode", &self.ipc)];
        modes.into_iter().filter_map(|(field, mode)| Some((field, mode.strip_prefix("service:")?)))
    }

    /// Names what keeps a second set of containers from running beside the first.
    pub(crate) fn obstacle(&self) -> Option<String> {
        if self.container_name.is_some() {
            return Some("a container_name".to_owned());
        }
        if let Some(port) = self.ports.iter().find(|port| port.choices() < 2 * self.replicas()) {
            return Some(format!("the fixed host port {}", port.published));
        }
        if self.network_mode == "host" || self.network_mode.contains(':') {
            return Some(format!("the network_mode {}", self.network_mode));
        }
        self.fixed_addresses().next().map(|address| format!("the fixed address {address}"))
    }

    pub(crate) fn fixed_addresses(&self) -> impl Iterator<Item = &String> {
        let attachments = self.networks.values().flatten();
        let addresses = attachments
            .flat_map(|network| [&network.ipv4_address, &network.ipv6_address, &network.mac_address]);
        addresses.chain([&self.mac_address]).flatten()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_two_containers_cannot_share_is_an_obstacle() {
        for (service, is_obstacle) in [
            (json!({"networks": {"a": null, "b": {"aliases": ["shop"]}}}), false),
            (json!({"ports": [{"target": 80}, {"target": 81, "published": "0"}]}), false),
            (json!({"ports": [{"target": 80, "published": "8000-8009"}]}), false),
            (json!({"network_mode": "bridge"}), false),
            (json!({"ports": [{"target": 80}, {"target": 81, "published": "81"}]}), true),
            (json!({"ports": [{"target": 80, "published": "8000-8002"}], "scale": 2}), true),
            (json!({"container_name": "shop"}), true),
            (json!({"network_mode": "host"}), true),
            (json!({"network_mode": "service:vpn"}), true),
            (json!({"networks": {"a": {"ipv4_address": "192.0.2.1"}}}), true),
        ] {
            assert_eq!(
                Definition::deserialize(&service).unwrap().obstacle().is_some(),
                is_obstacle,
                "{service}"
            );
        }
    }
}
