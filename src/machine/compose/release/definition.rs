//! A service as `docker compose config --format json` prints it.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::machine::compose::container::LabelMap;

#[derive(Deserialize)]
pub(super) struct Project {
    pub(super) name: String,
    pub(super) services: BTreeMap<String, Definition>,
    #[serde(default)]
    configs: BTreeMap<String, FileSource>,
    #[serde(default)]
    secrets: BTreeMap<String, FileSource>,
}

#[derive(Deserialize)]
struct FileSource {
    /// Only a file is mounted. Compose copies a `content` or an `environment` into each container.
    file: Option<String>,
}

#[derive(Deserialize)]
struct FileReference {
    source: String,
}

impl Project {
    pub(super) fn has_containers_for(&self, service: &str) -> bool {
        self.services.get(service).is_some_and(|it| {
            it.provider.is_none()
                && it.scale.or(it.deploy.as_ref().and_then(|deploy| deploy.replicas)) != Some(0)
        })
    }

    /// Names something that Compose adds to a service's containers, and of which the engine knows nothing.
    pub(super) fn addition_to(&self, service: &Definition) -> Option<String> {
        for (kind, references, sources) in
            [("config", &service.configs, &self.configs), ("secret", &service.secrets, &self.secrets)]
        {
            let mut names = references.iter().map(|reference| &reference.source);
            if let Some(name) =
                names.find(|name| sources.get(*name).is_some_and(|source| source.file.is_none()))
            {
                return Some(format!("the {kind} {name}"));
            }
        }
        (!service.post_start.is_empty()).then(|| "the post_start hook".to_owned())
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Definition {
    pub(super) labels: LabelMap,
    container_name: Option<String>,
    network_mode: String,
    mac_address: Option<String>,
    networks: BTreeMap<String, Option<Attachment>>,
    ports: Vec<PortMapping>,
    scale: Option<usize>,
    deploy: Option<Deploy>,
    configs: Vec<FileReference>,
    secrets: Vec<FileReference>,
    post_start: Vec<IgnoredAny>,
    pub(super) depends_on: BTreeMap<String, Dependency>,
    provider: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Dependency {
    condition: String,
    pub(super) required: bool,
}

impl Dependency {
    /// Such as a migration.
    pub(super) fn is_job(&self) -> bool {
        self.condition == "service_completed_successfully"
    }
}

#[derive(Deserialize)]
struct Attachment {
    ipv4_address: Option<String>,
    ipv6_address: Option<String>,
    mac_address: Option<String>,
}

#[derive(Deserialize)]
struct PortMapping {
    target: u16,
    /// A number or a range.
    #[serde(default)]
    published: String,
}

#[derive(Deserialize)]
struct Deploy {
    replicas: Option<usize>,
}

impl Definition {
    pub(super) fn replicas(&self) -> usize {
        self.scale.or_else(|| self.deploy.as_ref()?.replicas).unwrap_or(1).max(1)
    }

    /// Returns why a second container cannot run beside the first, and the remedy.
    pub(super) fn obstacle(&self) -> Option<String> {
        if self.container_name.is_some() {
            return Some("it has a container_name; remove that".to_owned());
        }
        let is_fixed = |port: &&PortMapping| port.published.parse::<u16>().is_ok_and(|number| number != 0);
        if let Some(PortMapping { target, published }) = self.ports.iter().find(is_fixed) {
            return Some(format!(
                "it has the fixed host port {published}; remove that, or write only \"{target}\""
            ));
        }
        if self.network_mode == "host" || self.network_mode.contains(':') {
            return Some(format!("it has the network_mode {}; remove that", self.network_mode));
        }

        let attachments = self.networks.values().flatten();
        let addresses = attachments
            .flat_map(|network| [&network.ipv4_address, &network.ipv6_address, &network.mac_address]);
        let address = addresses.chain([&self.mac_address]).flatten().next()?;
        Some(format!("it has the fixed address {address}; remove that"))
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
