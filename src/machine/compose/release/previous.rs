//! Remembers the containers that a release has replaced, and creates them again.
//!
//! The Compose file no longer describes them by then, so the record is the engine's own description of one of them.

use kenger_types::ServiceVersion;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::host::decode;
use super::service::Service;
use crate::machine::Result;
use crate::machine::compose::container::Container;
use crate::machine::compose::labels;
use crate::machine::terminal::warn;

/// Has no `Debug`, because the container's variables may be secret.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Previous {
    pub(super) version: ServiceVersion,
    pub(super) replaced_by: ServiceVersion,
    inspected: Value,
}

impl Previous {
    pub(super) async fn read(
        service: &Service<'_>,
        container: &Container,
        version: ServiceVersion,
        replaced_by: ServiceVersion,
    ) -> Result<Self> {
        let [inspected] = decode(&service.host.docker(&["container", "inspect", container.id()]).await?)?;
        Ok(Self { version, replaced_by, inspected })
    }

    pub(super) fn container(&self) -> Result<Container> {
        decode(&self.inspected.to_string())
    }

    /// Creates a container that Compose takes for one of its own.
    pub(super) async fn create(&self, service: &Service<'_>, number: usize) -> Result<()> {
        let original = self.container()?;
        let name = format!("{}-{}-{number}", service.project, service.name);
        let mut body = self.config(&original, number);

        // Before API 1.44, a container is created with only one network.
        let mut networks = Vec::from_iter(original.network_settings.networks.keys());
        networks.sort_by_key(|network| body["HostConfig"]["NetworkMode"] != **network);
        if let Some(first) = networks.first() {
            body["NetworkingConfig"] = json!({"EndpointsConfig": {*first: self.endpoint(&original, first)}});
        }
        service.host.post(&format!("/containers/create?name={name}"), &body).await?;

        for network in networks.iter().skip(1) {
            let body = json!({"Container": name, "EndpointConfig": self.endpoint(&original, network)});
            let network = percent_encoding::utf8_percent_encode(network, percent_encoding::NON_ALPHANUMERIC);
            service.host.post(&format!("/networks/{network}/connect"), &body).await?;
        }
        Ok(())
    }

    fn config(&self, original: &Container, number: usize) -> Value {
        let mut config = self.inspected["Config"].clone();
        config["HostConfig"] = self.inspected["HostConfig"].clone();
        config["MacAddress"] = Value::Null;
        if config["Hostname"] == original.id() {
            config["Hostname"] = Value::Null;
        }

        // The tag may have moved. Without it, the agent would derive another version.
        config["Image"] = json!(original.image);
        let mut all = original.config.labels.clone();
        all.retain(|key, _| labels::normalize(key) != labels::VERSION && key != "com.docker.compose.replace");
        all.insert(labels::VERSION.to_owned(), self.version.to_string());
        all.insert("com.docker.compose.container-number".to_owned(), number.to_string());
        config["Labels"] = json!(all);
        config
    }

    /// Leaves out the original's addresses, id and name. Its id in particular must never lead to another container.
    fn endpoint(&self, original: &Container, network: &str) -> Value {
        let endpoint = &self.inspected["NetworkSettings"]["Networks"][network];
        let aliases = endpoint["Aliases"].as_array().into_iter().flatten();
        let aliases =
            Vec::from_iter(aliases.filter(|alias| *alias != original.id() && *alias != original.name()));
        json!({"Aliases": aliases, "Links": endpoint["Links"], "DriverOpts": endpoint["DriverOpts"], "GwPriority": endpoint["GwPriority"]})
    }
}

/// Tags a container's image, so that it survives a rebuild of its own tag, and `docker image prune`.
pub(super) async fn keep_image(service: &Service<'_>, container: &Container, role: &str) {
    let tag = format!("localhost/kenger-{role}:{}.{}", service.project, service.name);
    if service.host.docker(&["tag", &container.image, &tag]).await.is_err() {
        warn(&format!("cannot keep the image of {} for --rollback", container.name()));
    }
}
