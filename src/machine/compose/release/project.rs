//! The services of a project, and how they depend on each other.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::definition::{Definition, Dependency};
use super::host::decode;
use crate::machine::Result;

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

impl Project {
    /// Reads the output of `docker compose config --format json`, which doubles each `$`.
    pub(super) fn parse(json: &str) -> Result<Self> {
        decode(&json.replace("$$", "$"))
    }

    pub(super) fn image_of(&self, service: &str) -> String {
        let named = self.services.get(service).and_then(|definition| definition.image.clone());
        named.unwrap_or_else(|| format!("{}-{service}", self.name))
    }

    /// Returns true if two services have the same image, or build theirs from the same Dockerfile.
    pub(super) fn share_code(&self, one: &str, other: &str) -> bool {
        let build = |name| self.services.get(name).and_then(|definition| definition.build.as_ref());
        self.image_of(one) == self.image_of(other) || (build(one).is_some() && build(one) == build(other))
    }

    /// Returns all that a service needs, directly or not, each after what it needs itself. Compose has rejected cycles.
    pub(super) fn dependencies_of(&self, service: &str) -> Vec<(String, Dependency)> {
        let mut found = Vec::new();
        self.collect_dependencies(service, &mut found);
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

    /// Names a file that Compose copies into a service's containers, and of which the engine knows nothing.
    pub(super) fn copied_file(&self, service: &Definition) -> Option<String> {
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
}
