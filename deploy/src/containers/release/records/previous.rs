//! Remembers the containers that a release replaces, and creates them again.
//!
//! The Compose file no longer describes them by then, so the record is the engine's own description. No stopped container is kept,
//! because `docker compose start` would revive it.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::path::PathBuf;

use kenger_types::ServiceVersion;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Result;
use crate::containers::container::Container;
use crate::containers::labels;
use crate::containers::release::docker::host::decode;
use crate::containers::release::docker::service::{Service, are_alike};
use crate::containers::release::project::definition::Order;
use crate::containers::release::project::graph::Project;

/// The version of containers that tell none, such as those without labels.
pub(crate) const UNKNOWN_VERSION: &str = "original";
const TEMPORARY_SUFFIX: &str = "-kenger-restoring";
/// See [`Container::is_replacement`].
const REPLACE_LABEL: &str = "com.docker.compose.replace";

/// Has no `Debug`, because the container's variables may be secret.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Previous {
    pub(crate) version: ServiceVersion,
    pub(crate) replaced_by: ServiceVersion,
    /// The first replica.
    inspected: Value,
    /// The other replicas, which have other anonymous volumes. Release 0.7 has recorded neither these nor the order.
    #[serde(default)]
    others: Vec<Value>,
    /// How the containers were replaced.
    pub(crate) order: Option<Order>,
    /// The image has the files that Compose has copied into the containers.
    #[serde(default)]
    pub(crate) has_own_files: bool,
    /// The companion was crashing before the release, so its crashes say nothing about the next version. Since release 0.10.
    #[serde(default)]
    pub(crate) was_crashing: bool,
    /// The services that have changed with this one, each with its record if it has one. Since release 0.9.
    #[serde(default)]
    pub(crate) companions: BTreeMap<String, Option<Previous>>,
    /// The companions that the release leaves stopped. Since release 0.14.
    #[serde(default)]
    pub(crate) stopped: BTreeSet<String>,
    /// The exited services that the release has started again. They do not go back. Since release 0.10.
    #[serde(default)]
    pub(crate) one_shots: Vec<String>,
    /// The jobs that have run with this version, and its one-shots that hold volumes. Since release 0.13.
    #[serde(default)]
    pub(crate) jobs: BTreeMap<String, Previous>,
}

impl Previous {
    /// `replicas` has the engine's descriptions, and must not be empty. They will be created from `image`.
    pub(crate) fn new(mut replicas: Vec<Value>, image: &str, version: ServiceVersion) -> Self {
        for inspected in &mut replicas {
            inspected["Image"] = json!(image);
        }
        Self {
            replaced_by: version.clone(),
            version,
            inspected: replicas.remove(0),
            others: replicas,
            order: None,
            has_own_files: false,
            was_crashing: false,
            companions: BTreeMap::new(),
            stopped: BTreeSet::new(),
            one_shots: Vec::new(),
            jobs: BTreeMap::new(),
        }
    }

    pub(crate) fn model(&self) -> Result<Container> {
        decode(&self.inspected.to_string())
    }

    /// Returns this record of a service, and those of its companions and jobs, each with the name of its service.
    pub(crate) fn with_companions<'a>(
        &'a self,
        service: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Self)> {
        let companions =
            self.companions.iter().filter_map(|(name, record)| Some((name.as_str(), record.as_ref()?)));
        let jobs = self.jobs.iter().map(|(name, record)| (name.as_str(), record));
        iter::once((service, self)).chain(companions).chain(jobs)
    }

    /// Returns the containers as they were.
    pub(crate) fn containers(&self) -> Result<Vec<Container>> {
        iter::once(&self.inspected).chain(&self.others).map(|replica| decode(&replica.to_string())).collect()
    }

    /// Returns true for the recorded containers, and for those that were created from the record.
    pub(crate) fn describes(&self, container: &Container) -> bool {
        let recorded = self.containers().unwrap_or_default();
        container.is_in(&recorded) || recorded.iter().any(|model| are_alike(container, model))
    }

    /// Creates `count` containers beside the `existing` ones, and returns them.
    pub(crate) async fn create_beside(
        &self,
        service: &Service<'_>,
        existing: &[Container],
        count: usize,
    ) -> Result<Vec<Container>> {
        let highest = existing.iter().map(Container::number).max().unwrap_or_default();
        let mut recorded = self.containers()?;
        let in_use = Vec::from_iter(existing.iter().flat_map(|other| &other.mounts).map(|mount| &mount.name));
        recorded.retain(|original| {
            !service.project.anonymous_volumes(original).any(|own| in_use.contains(&&own.name))
        });

        for index in 0..count {
            let number = highest + 1 + index;
            self.create(service, &service.replica_name(number), number, &Vec::from_iter(recorded.get(index)))
                .await?;
        }
        Ok(service.containers().await?.into_iter().filter(|container| !container.is_in(existing)).collect())
    }

    /// Puts the recorded containers in the place of the service's other ones, and starts none.
    ///
    /// As Compose does, it creates them under temporary names before it removes anything. So each anonymous volume always belongs to
    /// a container, from which the next command takes it over if this one is killed.
    pub(crate) async fn take_over(&self, service: &Service<'_>) -> Result<()> {
        let recorded = self.containers()?;
        let (present, replaced) = self.partition(service).await?;
        // Stopping first keeps the numbers of the replicas. An overlap does not.
        let keeps_numbers =
            self.order == Some(Order::StopFirst) || (present.is_empty() && replaced.is_empty());
        let slots = if keeps_numbers {
            &recorded
        } else if present.len() >= replaced.len() {
            &present
        } else {
            &replaced
        };
        let find =
            |containers: &[Container], number| containers.iter().find(|one| one.number() == number).cloned();
        let name = |number| match find(&recorded, number) {
            Some(original) => original.name().to_owned(),
            None => service.replica_name(number),
        };

        for number in slots.iter().map(Container::number).filter(|number| find(&present, *number).is_none()) {
            let donors = [find(&replaced, number), find(&recorded, number)];
            let temporary = format!("{}{TEMPORARY_SUFFIX}", name(number));
            self.create(service, &temporary, number, &Vec::from_iter(donors.iter().flatten())).await?;
        }
        service.apply("stop", &replaced).await?;
        service.apply("rm", &replaced).await?;

        // See `Service::stop_for_good`.
        let policy = self.model()?.host_config.restart_policy;
        for container in present.iter().filter(|container| container.host_config.restart_policy != policy) {
            service.host.docker(&["update", &policy.flag(), container.id()]).await?;
        }

        for container in service.containers().await? {
            if let Some(name) = container.name().strip_suffix(TEMPORARY_SUFFIX) {
                // A killed command may not have connected it yet.
                self.connect(service, &container).await?;
                service.host.docker(&["rename", container.id(), name]).await?;
            }
        }
        Ok(())
    }

    /// Returns the service's containers that can serve as the recorded ones, and the others.
    pub(crate) async fn partition(&self, service: &Service<'_>) -> Result<(Vec<Container>, Vec<Container>)> {
        let (mut present, mut others) = (Vec::new(), Vec::new());
        for container in service.containers().await? {
            match self.describes(&container) && !service.has_lost_host(&container).await? {
                true => present.push(container),
                false => others.push(container),
            }
        }
        Ok((present, others))
    }

    /// Creates a container that Compose takes for a replica. It gets each anonymous volume from the first donor that has it.
    async fn create(
        &self,
        service: &Service<'_>,
        name: &str,
        number: usize,
        donors: &[&Container],
    ) -> Result<()> {
        let original = self.model()?;
        let mut config = self.config(&original, number);
        if let Some(replaced) = name.strip_suffix(TEMPORARY_SUFFIX) {
            config["Labels"][REPLACE_LABEL] = json!(replaced);
        }
        replace_volumes_from(&mut config["HostConfig"], &original);
        hand_over_volumes(&mut config["HostConfig"], &service.project, &original, donors);
        follow_hosts(&mut config["HostConfig"], service, &original).await?;

        let networks = original.network_settings.networks.keys();
        let networks = networks.map(|network| (network.clone(), self.endpoint(service, &original, network)));
        service.host.create(name, config, networks.collect()).await
    }

    async fn connect(&self, service: &Service<'_>, container: &Container) -> Result<()> {
        let original = self.model()?;
        for network in original.network_settings.networks.keys() {
            if !container.network_settings.networks.contains_key(network) {
                service
                    .host
                    .attach(container.id(), network, &self.endpoint(service, &original, network))
                    .await?;
            }
        }
        Ok(())
    }

    fn config(&self, original: &Container, number: usize) -> Value {
        let mut config = self.inspected["Config"].clone();
        config["HostConfig"] = self.inspected["HostConfig"].clone();
        config["MacAddress"] = Value::Null;
        // Without one, it would get that of the image, which the file has removed.
        if config["Entrypoint"].is_null() {
            config["Entrypoint"] = json!([]);
        }
        if config["Hostname"] == original.id() || original.host_config.uts_mode == "host" {
            config["Hostname"] = Value::Null;
        }
        // The engine has filled these in, but rejects them in a request.
        if original.host_config.network_mode.starts_with("container:") {
            config["Hostname"] = Value::Null;
            config["ExposedPorts"] = Value::Null;
        }

        // The tag may have moved. Without it, the agent would derive another version.
        config["Image"] = json!(original.image);
        let mut all = original.config.labels.clone();
        all.retain(|key, _| labels::normalize(key) != labels::VERSION && key != REPLACE_LABEL);
        if labels::has_any(&all) {
            all.insert(labels::VERSION.to_owned(), self.version.to_string());
        }
        all.insert("com.docker.compose.container-number".to_owned(), number.to_string());
        config["Labels"] = json!(all);
        config
    }

    /// Leaves out the original's dynamic addresses, id and name. Its id in particular must never lead to another container.
    fn endpoint(&self, service: &Service<'_>, original: &Container, network: &str) -> Value {
        let endpoint = &self.inspected["NetworkSettings"]["Networks"][network];
        let aliases = endpoint["Aliases"].as_array().into_iter().flatten();
        let aliases = aliases
            .filter(|alias| *alias == service.name || (*alias != original.id() && *alias != original.name()));
        let is_fixed =
            |mac: &&str| service.definition.fixed_addresses().any(|fixed| fixed.eq_ignore_ascii_case(mac));
        json!({
            "Aliases": Vec::from_iter(aliases),
            "Links": endpoint["Links"],
            "DriverOpts": endpoint["DriverOpts"],
            "GwPriority": endpoint["GwPriority"],
            "IPAMConfig": endpoint["IPAMConfig"],
            "MacAddress": endpoint["MacAddress"].as_str().filter(is_fixed),
        })
    }
}

/// Where the original has lived in the namespace of a container that is gone, names the current one of that service.
async fn follow_hosts(host_config: &mut Value, service: &Service<'_>, original: &Container) -> Result<()> {
    for (field, id) in original.host_config.joined_containers() {
        if let Some((_, host)) = service.definition.joined_services().find(|(other, _)| *other == field)
            && !service.host.has_container(id).await?
            && let Some(present) = service.containers_of(host).await?.first()
        {
            host_config[field] = json!(format!("container:{}", present.id()));
        }
    }
    Ok(())
}

/// Names each mount that the original has got from another container, which may be gone, or have other mounts by now.
fn replace_volumes_from(host_config: &mut Value, original: &Container) {
    if host_config["VolumesFrom"].take().as_array().is_none_or(Vec::is_empty) {
        return;
    }

    let mut binds = host_config["Binds"].as_array().cloned().unwrap_or_default();
    let mounts = host_config["Mounts"].as_array().into_iter().flatten().map(|mount| mount["Target"].as_str());
    let own = mounts.chain(binds.iter().map(|bind| bind.as_str()?.split(':').nth(1)));
    let own = Vec::from_iter(own.flatten().map(PathBuf::from));

    // `hand_over_volumes` adds the anonymous ones.
    let named = original.mounts.iter().filter(|mount| mount.is_persistent() && !mount.has_generated_name());
    for mount in named.filter(|mount| !own.contains(&PathBuf::from(&mount.destination))) {
        let source = if mount.name.is_empty() { &mount.source } else { &mount.name };
        let mode = if mount.is_writable { "rw" } else { "ro" };
        binds.push(json!(format!("{source}:{}:{mode}", mount.destination)));
    }
    host_config["Binds"] = json!(binds);
}

/// Where the original has an anonymous volume, mounts that of a donor, or else a new one.
fn hand_over_volumes(
    host_config: &mut Value,
    project: &Project,
    original: &Container,
    donors: &[&Container],
) {
    let mut mounts = host_config["Mounts"].as_array().cloned().unwrap_or_default();
    let binds =
        Vec::from_iter(host_config["Binds"].as_array().into_iter().flatten().filter_map(Value::as_str));
    for own in original.mounts.iter().filter(|mount| mount.has_generated_name()) {
        // Its file has named the volume, even if the current one does not.
        if binds.iter().any(|bind| bind.starts_with(&format!("{}:", own.name))) {
            continue;
        }

        let mut candidates = donors.iter().flat_map(|donor| project.anonymous_volumes(donor));
        let source = match project.is_anonymous_volume(own) {
            true => candidates.find(|mount| mount.destination == own.destination).map(|mount| &mount.name),
            false => Some(&own.name),
        };

        let is_own = |mount: &&mut Value| {
            mount["Target"].as_str().unwrap_or_default().trim_end_matches('/') == own.destination
        };
        match mounts.iter_mut().find(is_own) {
            Some(mount) => mount["Source"] = json!(source),
            None => mounts.push(
                json!({"Type": "volume", "Source": source, "Target": own.destination, "ReadOnly": !own.is_writable_data()}),
            ),
        }
    }
    host_config["Mounts"] = json!(mounts);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_release_0_7_is_read() {
        let record =
            r#"{"version": "v1", "replaced_by": "v2", "inspected": {"Id": "a", "Image": "sha256:1"}}"#;
        let previous: Previous = decode(record).unwrap();
        assert_eq!(previous.order, None);
        assert!(previous.describes(&decode(r#"{"Id": "b", "Image": "sha256:1"}"#).unwrap()));
        assert!(!previous.describes(&decode(r#"{"Id": "b", "Image": "sha256:2"}"#).unwrap()));
    }
}
