//! Finds names by which a container may reach another project's service instead of the one in its project.
//!
//! Compose gives a service its name in each of its networks, and Docker looks a name up in one network of the caller after the other.
//! So `backend` in the shared network hides the `backend` of the caller's project: always if the shared network comes first, and
//! otherwise whenever the own one is stopped. Such a call bypasses the gateway, and so any password.

use std::collections::BTreeMap;

use super::engine::{Engine, Summary};
use crate::containers::container::{Container, NetworkEndpoint};

/// `caller` means `own` by `name`, but may reach `foreign`. These three are the names of containers.
pub(super) struct Clash {
    pub(super) name: String,
    pub(super) network: String,
    pub(super) caller: String,
    pub(super) own: String,
    pub(super) own_id: String,
    pub(super) foreign: String,
}

/// A container with or without labels.
struct Entry {
    id: String,
    name: String,
    project: Option<String>,
    is_running: bool,
    /// Kenger's containers call neither the gateway nor the agent by name.
    is_called: bool,
    networks: BTreeMap<String, NetworkEndpoint>,
}

impl From<Container> for Entry {
    fn from(container: Container) -> Self {
        let is_gateway_or_agent = container.config.entrypoint == ["kenger"]
            && matches!(container.compose_label("service"), Some("gateway" | "agent"));
        Self {
            id: container.id().to_owned(),
            name: container.name().to_owned(),
            project: container.compose_label("project").map(str::to_owned),
            is_running: container.is_running(),
            is_called: !is_gateway_or_agent,
            networks: container.network_settings.networks,
        }
    }
}

impl Entry {
    fn names_in(&self, network: &str) -> impl Iterator<Item = &String> {
        self.networks
            .get(network)
            .into_iter()
            .flat_map(|endpoint| endpoint.aliases.iter().chain([&self.name]))
    }

    fn has_name(&self, name: &str, network: &str) -> bool {
        self.names_in(network).any(|own| own.eq_ignore_ascii_case(name))
    }

    fn all_names(&self) -> impl Iterator<Item = &String> {
        self.networks.keys().flat_map(|network| self.names_in(network))
    }

    /// Returns true if this container would call `own` by a name that another project also has in the network `shared`.
    fn is_misled(&self, own: &Self, name: &str, shared: &str) -> bool {
        let Some(in_shared) = self.networks.get(shared) else { return false };
        let common = self.networks.iter().filter(|(network, _)| own.has_name(name, network));
        let Some(priority) = common.map(|(_, endpoint)| endpoint.priority).max() else { return false };

        let prefers_own = own.is_running && priority > in_shared.priority;
        self.is_running && !prefers_own && !self.has_name(name, shared)
    }
}

/// The names of all containers, by their ids, with the fingerprints at which they were inspected.
#[derive(Default)]
pub(super) struct Directory(BTreeMap<String, (u64, Entry)>);

impl Directory {
    /// Inspects the containers that have changed. After a failure, the next list does that again.
    pub(super) async fn update(&mut self, engine: &Engine, list: &[Summary]) {
        let mut before = std::mem::take(&mut self.0);
        for summary in list {
            let fingerprint = summary.fingerprint();
            let entry = match before.remove(&summary.id) {
                Some((inspected, entry)) if inspected == fingerprint => Some(entry),
                _ => engine.container(&summary.id).await.ok().flatten().map(Entry::from),
            };
            self.0.extend(entry.map(|entry| (summary.id.clone(), (fingerprint, entry))));
        }
    }

    /// Returns one clash for each project and name.
    pub(super) fn clashes(&self, shared_networks: &[String]) -> Vec<Clash> {
        let entries = Vec::from_iter(self.0.values().map(|(_, entry)| entry));
        shared_networks.iter().flat_map(|shared| clashes_in(&entries, shared)).collect()
    }
}

fn clashes_in(entries: &[&Entry], shared: &str) -> Vec<Clash> {
    let mut holders = BTreeMap::<String, Vec<&Entry>>::new();
    let mut callers = BTreeMap::<&Option<String>, Vec<&Entry>>::new();
    let mut services = BTreeMap::<_, &Entry>::new();
    for &entry in entries {
        for name in entry.names_in(shared).filter(|_| entry.is_running) {
            holders.entry(name.to_ascii_lowercase()).or_default().push(entry);
        }
        callers.entry(&entry.project).or_default().push(entry);

        // A running replica stands for its service.
        for name in entry.all_names().filter(|_| entry.is_called) {
            let replica = services.entry((&entry.project, name.to_ascii_lowercase())).or_insert(entry);
            if !replica.is_running {
                *replica = entry;
            }
        }
    }

    let clash = |((project, name), own): ((&Option<String>, String), &Entry)| {
        let foreign = holders.get(&name)?.iter().find(|holder| holder.project != *project)?;
        let caller = callers.get(project)?.iter().find(|caller| caller.is_misled(own, &name, shared))?;
        Some(Clash {
            name,
            network: shared.to_owned(),
            caller: caller.name.clone(),
            own: own.name.clone(),
            own_id: own.id.clone(),
            foreign: foreign.name.clone(),
        })
    };
    services.into_iter().filter_map(clash).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Parses `PROJECT-SERVICE` and words that describe it.
    fn entry(text: &str) -> Entry {
        let name = text.split(' ').next().unwrap();
        let (project, service) = name.split_once('-').unwrap();
        let mut networks = json!({});
        if !text.contains("only") {
            networks[project] =
                json!({"Aliases": [service], "GwPriority": u8::from(text.contains("priority"))});
        }
        if text.contains("shared") {
            networks["shared"] = json!({"Aliases": [service]});
        }

        let labels = json!({"com.docker.compose.project": project, "com.docker.compose.service": service});
        let container = json!({
            "Name": name,
            "State": {"Status": if text.contains("stopped") { "exited" } else { "running" }},
            "Config": {"Labels": labels, "Entrypoint": [project]},
            "NetworkSettings": {"Networks": networks},
        });
        serde_json::from_value::<Container>(container).unwrap().into()
    }

    #[test]
    fn a_name_clashes_if_a_container_can_reach_both_of_its_holders() {
        for (containers, expected) in [
            ("shop-web shared, shop-api, bank-api shared", "shop-web shop-api bank-api"),
            ("shop-web shared, shop-api shared, bank-API shared", "shop-web shop-api bank-API"),
            ("shop-web only shared, shop-api only shared, bank-api shared", "shop-web shop-api bank-api"),
            ("shop-web shared, shop-agent, kenger-agent shared", "shop-web shop-agent kenger-agent"),
            ("shop-web shared priority, shop-api stopped, bank-api shared", "shop-web shop-api bank-api"),
            ("shop-web shared priority, shop-api stopped, shop-api, bank-api shared", ""),
            ("shop-web shared, shop-web shared, shop-db, bank-web shared, bank-db", ""),
            ("shop-web, shop-api, bank-api shared", ""),
            ("shop-web shared, bank-api shared", ""),
            ("shop-web shared, shop-api, bank-api shared stopped", ""),
            ("shop-gateway shared, kenger-gateway shared, kenger-agent shared", ""),
        ] {
            let entries = Vec::from_iter(containers.split(", ").map(entry));
            let found = clashes_in(&Vec::from_iter(&entries), "shared");
            let found = found.iter().map(|clash| format!("{} {} {}", clash.caller, clash.own, clash.foreign));
            assert_eq!(Vec::from_iter(found).join(", "), expected, "{containers}");
        }
    }
}
