//! Decides whether two versions of a service may run concurrently, and explains the decision.

use std::collections::BTreeSet;

use crate::containers::container::{Container, Mount};
use crate::containers::release::project::definition::Order;
use crate::containers::release::project::graph::Project;
use crate::containers::release::project::service::{Service, replicas_of};
use crate::{CommandError, Result};

/// What speaks against an overlap.
#[derive(Default)]
pub(crate) struct Hazards {
    chosen: Option<Order>,
    obstacle: Option<String>,
    dependants: Vec<String>,
    /// Those that run, and change with the service. One of them may be what serves the visitors.
    pub(crate) dependencies: Vec<String>,
    /// By their paths in the container.
    anonymous_volumes: BTreeSet<String>,
    writable_mounts: BTreeSet<String>,
    /// Such as `the job migrate`.
    pub(crate) migrations: Vec<String>,
    /// The dependencies that are no jobs and have other code, such as a database.
    pub(crate) servers: Vec<String>,
    pub(crate) workers: Vec<String>,
    has_replicas: bool,
    pub(crate) runs_elsewhere: bool,
}

impl Hazards {
    /// Finds those of the containers themselves. `model` describes the new ones.
    pub(crate) fn find(
        service: &Service<'_>,
        model: &Container,
        existing: &[Container],
        replicas: usize,
    ) -> Self {
        Self {
            chosen: service.definition.order(),
            obstacle: service.definition.obstacle(),
            dependants: service.dependants().map(|(name, _)| name.to_owned()).collect(),
            // A file that adds replicas does not show that the running version can share its data.
            has_replicas: replicas_of(existing).unwrap_or(replicas).min(replicas) > 1,
            ..Self::of_mounts(&service.project, model, existing)
        }
    }

    fn of_mounts(project: &Project, model: &Container, existing: &[Container]) -> Self {
        let path = |mount: &Mount| mount.destination.clone();
        let all = existing.iter().chain([model]).flat_map(|container| &container.mounts);
        let shared = model
            .mounts
            .iter()
            .filter(|mount| mount.is_writable_data() && !project.is_anonymous_volume(mount));
        Self {
            anonymous_volumes: all.filter(|mount| project.is_anonymous_volume(mount)).map(path).collect(),
            writable_mounts: shared.map(path).collect(),
            ..Self::default()
        }
    }

    /// Fails if the file asks for an overlap that is impossible.
    pub(crate) fn check(&self, service: &str) -> Result<()> {
        match (self.chosen, &self.obstacle) {
            (Some(Order::StartFirst), Some(obstacle)) => Err(CommandError::Usage(format!(
                "{service} has `order: start-first`, but cannot run twice with {obstacle}; remove one of the two"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the order and its reason.
    pub(crate) fn decide(&self) -> (Order, String) {
        let stop_first = |reason| (Order::StopFirst, reason);
        let start_first = |reason: &str| (Order::StartFirst, reason.to_owned());
        let worker = self.workers.first().map(|name| format!("the worker {name}"));

        if let Some(obstacle) = &self.obstacle {
            stop_first(format!("it cannot run twice with {obstacle}"))
        } else if let Some(order) = self.chosen {
            (order, "the file says so".to_owned())
        } else if let Some(dependant) = self.dependants.first() {
            stop_first(format!("{dependant} depends on it"))
        } else if let Some(dependency) = self.dependencies.first() {
            stop_first(format!("its dependency {dependency} changes too"))
        } else if let Some(path) = self.anonymous_volumes.first() {
            stop_first(format!("it has an anonymous volume at {path}"))
        } else if self.has_replicas {
            start_first("it has several replicas")
        } else if let Some(path) = self.writable_mounts.first() {
            stop_first(format!("its only replica can write to {path}"))
        } else if self.runs_elsewhere {
            start_first("it also runs on another machine")
        } else if let Some(part) = self.migrations.first().or(worker.as_ref()) {
            stop_first(format!("it has one replica and {part}"))
        } else {
            start_first("it has no writable mount, job, worker or dependant")
        }
    }

    /// Returns a line with the order and its reason.
    pub(crate) fn explain(&self, service: &str) -> String {
        let (order, reason) = self.decide();
        let effect = match order {
            Order::StartFirst => "The versions overlap",
            Order::StopFirst => "Requests wait, without a canary",
        };
        format!("{service}: {order}, because {reason}. {effect}")
    }

    /// Returns a line with the setting for the other order, and one for each effect of an overlap.
    pub(crate) fn advice(&self) -> String {
        let setting = |order: Order| format!("set `deploy: {{update_config: {{order: {order}}}}}`");
        let (alternative, heading) = match self.decide().0 {
            Order::StartFirst => (
                format!("To let requests wait instead, without a canary, {}", setting(Order::StopFirst)),
                "During the overlap",
            ),
            Order::StopFirst => {
                let removal = if self.obstacle.is_some() { "remove that and " } else { "" };
                (format!("For a canary, {removal}{}", setting(Order::StartFirst)), "With a canary")
            }
        };

        let mut lines = vec![alternative];
        lines.extend(self.effects_of_overlap().map(|effect| format!("{heading}, {effect}")));
        lines.join("\n")
    }

    /// Returns true if the versions overlap and share something, so that the overlap itself can cause a failure.
    pub(crate) fn is_risky_overlap(&self) -> bool {
        self.decide().0 == Order::StartFirst && self.effects_of_overlap().next().is_some()
    }

    fn effects_of_overlap(&self) -> impl Iterator<Item = String> {
        let list = |paths: &BTreeSet<String>| Vec::from_iter(paths.iter().map(String::as_str)).join(", ");
        let servers = if self.migrations.is_empty() { self.servers.join(", ") } else { String::new() };
        let effects = [
            ("both versions write to", list(&self.writable_mounts)),
            ("the old version must work with the data that it gets from", self.migrations.join(", ")),
            (
                "the old version must work with what the new one migrates at its start, such as a renamed column in",
                servers,
            ),
            ("the tasks of both versions go to the old", self.workers.join(", ")),
            ("the new version must work with the old", self.dependencies.join(", ")),
            ("the new version leaves behind the data in", list(&self.anonymous_volumes)),
            (
                "the address changes, which can break these unless their depends_on has `restart: true`:",
                self.dependants.join(", "),
            ),
        ];
        effects
            .into_iter()
            .filter(|(_, names)| !names.is_empty())
            .map(|(effect, names)| format!("{effect} {names}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use Order::{StartFirst, StopFirst};

    fn hazards(facts: &str) -> Hazards {
        let has = |fact: &str| facts.split(' ').any(|word| word == fact);
        let list = |fact: &str, name: &str| Vec::from_iter(has(fact).then(|| name.to_owned()));
        let mounts = [
            ("volume", json!({"Type": "volume", "Name": "data", "Destination": "/data", "RW": true})),
            (
                "anonymous",
                json!({"Type": "volume", "Name": "a".repeat(64), "Destination": "/wiki", "RW": true}),
            ),
            ("bind", json!({"Type": "bind", "Destination": "/app", "RW": true})),
            ("read-only", json!({"Type": "bind", "Destination": "/app", "RW": false})),
            ("tmpfs", json!({"Type": "tmpfs", "Destination": "/tmp", "RW": true})),
        ];
        let mounts = Vec::from_iter(mounts.into_iter().filter(|(fact, _)| has(fact)).map(|(_, mount)| mount));
        Hazards {
            chosen: [("start-first", StartFirst), ("stop-first", StopFirst)]
                .into_iter()
                .find_map(|(fact, order)| has(fact).then_some(order)),
            obstacle: list("name", "a container_name").pop(),
            dependants: list("dependant", "nginx"),
            dependencies: list("dependency", "backend"),
            migrations: list("job", "the job migrate"),
            servers: list("database", "db"),
            workers: list("worker", "celery"),
            has_replicas: has("replicas"),
            runs_elsewhere: has("machines"),
            ..Hazards::of_mounts(&Project::default(), &from_value(json!({"Mounts": mounts})).unwrap(), &[])
        }
    }

    #[test]
    fn versions_overlap_only_where_the_file_shows_that_it_is_safe() {
        for (facts, expected) in [
            ("", StartFirst),
            ("read-only tmpfs", StartFirst),
            ("replicas volume job worker", StartFirst),
            ("machines job worker", StartFirst),
            ("start-first volume anonymous dependant job worker", StartFirst),
            ("volume", StopFirst),
            ("bind", StopFirst),
            ("job", StopFirst),
            ("worker", StopFirst),
            ("machines volume", StopFirst),
            ("replicas anonymous", StopFirst),
            ("replicas dependant", StopFirst),
            ("replicas machines dependency", StopFirst),
            ("name", StopFirst),
            ("stop-first replicas", StopFirst),
        ] {
            let hazards = hazards(facts);
            let explanation = hazards.explain("web");
            assert_eq!(hazards.decide().0, expected, "{explanation}");
            assert!(explanation.len() <= 100, "{explanation}");
        }
    }

    #[test]
    fn the_reason_is_followed_by_the_alternative_and_its_price() {
        let explained = |facts| format!("{}\n{}", hazards(facts).explain("web"), hazards(facts).advice());
        assert!(explained("database").ends_with("at its start, such as a renamed column in db"));
        assert_eq!(
            explained("worker"),
            "web: stop-first, because it has one replica and the worker celery. Requests wait, without a canary\n\
             For a canary, set `deploy: {update_config: {order: start-first}}`\n\
             With a canary, the tasks of both versions go to the old celery"
        );
        assert_eq!(
            explained("replicas volume job database"),
            "web: start-first, because it has several replicas. The versions overlap\n\
             To let requests wait instead, without a canary, set `deploy: {update_config: {order: stop-first}}`\n\
             During the overlap, both versions write to /data\n\
             During the overlap, the old version must work with the data that it gets from the job migrate"
        );
    }
}
