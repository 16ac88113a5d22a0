//! The services of a project, and how they depend on each other.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::definition::{Definition, Dependency, Volume};
use crate::containers::container::{Container, Mount};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Project {
    pub(crate) name: String,
    pub(crate) services: BTreeMap<String, Definition>,
    #[serde(default)]
    configs: BTreeMap<String, FileSource>,
    #[serde(default)]
    secrets: BTreeMap<String, FileSource>,
    #[serde(default)]
    volumes: BTreeMap<String, Option<Named>>,
    #[serde(default)]
    networks: BTreeMap<String, Option<Named>>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Named {
    /// The engine's name.
    name: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct FileSource {
    /// Only a file is mounted. Compose copies a `content` or an `environment` into each container.
    file: Option<String>,
}

impl Project {
    /// Reads the output of `docker compose config --format json`, which doubles each `$`.
    pub(crate) fn parse(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(&json.replace("$$", "$"))
    }

    /// A service that the file no longer has gets an empty one.
    pub(crate) fn definition(&self, service: &str) -> Definition {
        self.services.get(service).cloned().unwrap_or_default()
    }

    pub(crate) fn with_containers(&self) -> impl Iterator<Item = (&str, &Definition)> {
        self.services.iter().filter(|(_, own)| own.has_containers()).map(|(name, own)| (name.as_str(), own))
    }

    /// Returns the path of a bind mount, or the engine's name of a named volume.
    pub(crate) fn source_of<'a>(&'a self, volume: &'a Volume) -> Option<&'a str> {
        let source = volume.source.as_deref()?;
        match volume.kind.as_str() {
            "bind" => Some(source),
            _ => self.volumes.get(source)?.as_ref()?.name.as_deref(),
        }
    }

    /// Returns the engine's names. A service with a `network_mode` has none.
    pub(crate) fn networks_of(&self, service: &Definition) -> Vec<&String> {
        service.networks.keys().filter_map(|key| self.networks.get(key)?.as_ref()?.name.as_ref()).collect()
    }

    pub(crate) fn is_anonymous_volume(&self, mount: &Mount) -> bool {
        let mut declared = self.volumes.values().flatten();
        mount.has_generated_name() && !declared.any(|volume| volume.name.as_ref() == Some(&mount.name))
    }

    pub(crate) fn anonymous_volumes<'a>(&self, container: &'a Container) -> impl Iterator<Item = &'a Mount> {
        container.mounts.iter().filter(|mount| self.is_anonymous_volume(mount))
    }

    pub(crate) fn image_of(&self, service: &str) -> String {
        let named = self.services.get(service).and_then(|definition| definition.image.clone());
        named.unwrap_or_else(|| format!("{}-{service}", self.name))
    }

    /// Returns a service that can build the image of this one: itself, or else preferably one whose `pull_policy` renews the image.
    pub(crate) fn builder_for(&self, service: &str) -> Option<&str> {
        let image = self.image_of(service);
        let builders =
            self.services.iter().filter(|(name, own)| own.build.is_some() && self.image_of(name) == image);
        builders
            .max_by_key(|(name, own)| (*name == service, own.fetches_image(true)))
            .map(|(name, _)| name.as_str())
    }

    /// Returns true if any `pull_policy` lets Compose pull or build a service's image although it is present.
    pub(crate) fn renews_image_of(&self, service: &str) -> bool {
        let image = self.image_of(service);
        self.with_containers().any(|(name, own)| self.image_of(name) == image && own.fetches_image(true))
    }

    /// Returns true if two services have the same image, or build theirs from the same Dockerfile.
    pub(crate) fn share_code(&self, one: &str, other: &str) -> bool {
        let build = |name| self.services.get(name).and_then(|definition| definition.build.as_ref());
        self.image_of(one) == self.image_of(other) || (build(one).is_some() && build(one) == build(other))
    }

    /// Returns all that a service needs, directly or not, each after what it needs itself. Compose has rejected cycles.
    pub(crate) fn dependencies_of(&self, service: &str) -> Vec<(String, Dependency)> {
        let mut found = Vec::new();
        self.collect_dependencies(service, &mut found);
        found
    }

    /// As [`Self::dependencies_of`], for a service and its companions. It leaves out what cannot run before they do.
    pub(crate) fn dependencies_of_all(&self, group: &[&str]) -> Vec<(String, Dependency)> {
        let mut found = Vec::new();
        for service in group {
            self.collect_dependencies(service, &mut found);
        }
        found.retain(|(name, _)| !group.iter().any(|member| name == member || self.depends_on(name, member)));
        found
    }

    /// Returns each service once, after those that it depends on.
    pub(crate) fn in_start_order(&self, services: impl IntoIterator<Item = String>) -> Vec<String> {
        let mut sorted = Vec::from_iter(BTreeSet::from_iter(services));
        // A service has more dependencies than each of them.
        sorted.sort_by_cached_key(|name| self.dependencies_of(name).len());
        sorted
    }

    /// Also true for an indirect dependency.
    pub(crate) fn depends_on(&self, service: &str, dependency: &str) -> bool {
        self.dependencies_of(service).iter().any(|(name, _)| name == dependency)
    }

    /// Returns true if Compose starts a service only once the dependency is healthy.
    pub(crate) fn awaits_health(&self, service: &str, dependency: &str) -> bool {
        self.dependencies_of(service).iter().any(|(name, demand)| name == dependency && demand.needs_health())
    }

    /// Returns the services that name one in their `depends_on`.
    pub(crate) fn dependants_of(&self, service: &str) -> impl Iterator<Item = (&str, &Dependency)> {
        self.with_containers().filter_map(move |(name, other)| Some((name, other.depends_on.get(service)?)))
    }

    /// `docker compose run` sets up the networks and volumes of all these, despite `--no-deps`.
    pub(crate) fn with_dependencies(&self, service: &str) -> BTreeSet<String> {
        self.dependencies_of(service).into_iter().map(|(name, _)| name).chain([service.to_owned()]).collect()
    }

    pub(crate) fn with_sidecars(&self, host: &str) -> Vec<String> {
        [vec![host.to_owned()], self.sidecars_of(host)].concat()
    }

    /// Returns the services that live in a service's kernel namespaces, directly or not, each after its host.
    pub(crate) fn sidecars_of(&self, host: &str) -> Vec<String> {
        let mut found = Vec::new();
        for (name, definition) in &self.services {
            if definition.has_containers() && definition.joined_services().any(|(_, joined)| joined == host) {
                let family = self.with_sidecars(name);
                found.retain(|earlier| !family.contains(earlier));
                found.extend(family);
            }
        }
        found
    }

    fn collect_dependencies(&self, service: &str, found: &mut Vec<(String, Dependency)>) {
        for (name, dependency) in self.services.get(service).into_iter().flat_map(|own| &own.depends_on) {
            if let Some((_, known)) = found.iter_mut().find(|(known, _)| known == name) {
                known.tighten(dependency);
            } else if self.services.get(name).is_some_and(Definition::has_containers) {
                self.collect_dependencies(name, found);
                found.push((name.clone(), dependency.clone()));
            }
        }
    }

    /// Names what a service's container lacks unless Compose creates and starts it.
    pub(crate) fn addition(&self, service: &Definition) -> Option<String> {
        let hook = (!service.post_start.is_empty()).then(|| "the post_start hook".to_owned());
        self.copied_file(service).or(hook)
    }

    /// Names a file that Compose copies into a service's containers, and of which the engine knows nothing.
    pub(crate) fn copied_file(&self, service: &Definition) -> Option<String> {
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
        None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_dependency_comes_once_and_after_its_own() {
        let job = json!({"condition": "service_completed_successfully"});
        let services = json!({
            "web": {"depends_on": {"db": {}, "fixtures": job, "migrate": {}, "off": {}, "disabled": {}}},
            "fixtures": {"depends_on": {"migrate": job}},
            "migrate": {"depends_on": {"db": {"condition": "service_healthy"}}},
            "db": {},
            "off": {"scale": 0},
        });
        let project = Project::parse(&json!({"name": "shop", "services": services}).to_string()).unwrap();

        let found = project.dependencies_of("web");
        let found =
            found.iter().map(|(name, needed)| (name.as_str(), needed.is_job(), needed.needs_health()));
        assert_eq!(
            Vec::from_iter(found),
            [("db", false, true), ("migrate", true, false), ("fixtures", true, false)]
        );
    }

    fn project(services: &serde_json::Value) -> Project {
        Project::parse(&json!({"name": "shop", "services": services}).to_string()).unwrap()
    }

    #[test]
    fn a_sidecar_comes_after_all_its_hosts() {
        let project = project(&json!({
            "vpn": {},
            "debugger": {"network_mode": "service:vpn", "pid": "service:server"},
            "server": {"network_mode": "service:vpn"},
            "off": {"network_mode": "service:vpn", "scale": 0},
        }));
        assert_eq!(project.sidecars_of("vpn"), ["server", "debugger"]);
    }

    #[test]
    fn the_job_of_a_worker_runs_unless_it_needs_the_service() {
        let project = project(&json!({
            "web": {},
            "worker": {"depends_on": {"web": {}, "migrate": {}, "seed": {}}},
            "migrate": {},
            "seed": {"depends_on": {"web": {}}},
        }));
        let found = project.dependencies_of_all(&["web", "worker"]);
        assert_eq!(Vec::from_iter(found.iter().map(|(name, _)| name)), ["migrate"]);
    }
}
