//! A service as `docker compose config --format json` prints it.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::containers::container::LabelMap;

/// A variable without a value is unset.
pub(crate) type Environment = BTreeMap<String, Option<String>>;

pub(crate) fn assignments(environment: &Environment) -> Vec<String> {
    environment.iter().filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?))).collect()
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Definition {
    pub(crate) labels: LabelMap,
    pub(crate) image: Option<String>,
    pub(crate) build: Option<Build>,
    pub(crate) user: String,
    pub(crate) environment: Environment,
    container_name: Option<String>,
    network_mode: String,
    pid: String,
    ipc: String,
    mac_address: Option<String>,
    networks: BTreeMap<String, Option<Attachment>>,
    ports: Vec<PortMapping>,
    volumes: Vec<Volume>,
    scale: Option<usize>,
    deploy: Option<Deploy>,
    pub(crate) configs: Vec<FileReference>,
    pub(crate) secrets: Vec<FileReference>,
    pub(crate) pre_start: Vec<Hook>,
    pub(crate) post_start: Vec<Hook>,
    pub(crate) depends_on: BTreeMap<String, Dependency>,
    pub(crate) profiles: Vec<String>,
    provider: Option<IgnoredAny>,
}

#[derive(Clone, PartialEq, Deserialize)]
pub(crate) struct Build {
    context: Option<String>,
    dockerfile: Option<String>,
    dockerfile_inline: Option<String>,
}

#[derive(Clone, Deserialize)]
pub(crate) struct FileReference {
    pub(crate) source: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Hook {
    pub(crate) command: Option<Vec<String>>,
    pub(crate) image: Option<String>,
    pub(crate) user: String,
    pub(crate) privileged: bool,
    pub(crate) working_dir: String,
    pub(crate) environment: Environment,
    pub(crate) per_replica: bool,
}

#[derive(Clone, Default, Deserialize)]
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

#[derive(Clone, Deserialize)]
struct Attachment {
    ipv4_address: Option<String>,
    ipv6_address: Option<String>,
    mac_address: Option<String>,
}

#[derive(Clone, Deserialize)]
struct Volume {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    read_only: bool,
}

#[derive(Clone, Deserialize)]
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

#[derive(Clone, Deserialize)]
struct Deploy {
    replicas: Option<usize>,
    update_config: Option<UpdateConfig>,
}

#[derive(Clone, Deserialize)]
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

    pub(crate) fn pauses_on_failure(&self) -> bool {
        self.update_config().is_some_and(|config| config.failure_action.as_deref() == Some("pause"))
    }

    pub(crate) fn publishes_port(&self) -> bool {
        !self.ports.is_empty()
    }

    /// Returns true if it has a writable mount, a hook, or a dependency such as a job or a database, apart from `ignored`.
    pub(crate) fn has_data(&self, ignored: &str) -> bool {
        self.volumes.iter().any(|volume| volume.kind != "tmpfs" && !volume.read_only)
            || !self.pre_start.is_empty()
            || !self.post_start.is_empty()
            || self.depends_on.keys().any(|dependency| dependency != ignored)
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
