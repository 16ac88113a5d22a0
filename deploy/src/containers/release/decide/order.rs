//! Decides whether two versions of a service may run concurrently, and explains the decision.

use std::collections::BTreeSet;

use super::scope::Scope;
use super::situation::Situation;
use crate::containers::release::plan::step::Action;
use crate::containers::release::project::definition::Order;
use crate::containers::release::snapshot::Template;

/// What speaks against an overlap.
#[derive(Default)]
pub(super) struct Hazards {
    chosen: Option<Order>,
    obstacle: Option<String>,
    /// A stop-first release has not ended, and its version may be migrating.
    is_paused: bool,
    dependants: Vec<String>,
    /// Those that run, and change with the service. One of them may be what serves the visitors.
    dependencies: Vec<String>,
    /// By their paths in the container.
    anonymous_volumes: BTreeSet<String>,
    writable_mounts: BTreeSet<String>,
    /// Such as `the job migrate`.
    migrations: Vec<String>,
    /// The dependencies that are no jobs and have other code, such as a database.
    servers: Vec<String>,
    workers: Vec<String>,
    has_replicas: bool,
    runs_elsewhere: bool,
}

impl Hazards {
    /// Finds those of the service's own containers. `template` describes the new ones.
    pub(super) fn of_containers(situation: &Situation<'_>, template: &Template, replicas: usize) -> Self {
        let Situation { project, service, definition, existing, .. } = situation;
        let all = existing.iter().map(|container| &container.template).chain([template]);
        let shared = template.writable.iter().filter(|path| !template.anonymous_volumes.contains_key(*path));
        Self {
            chosen: definition.order(),
            obstacle: definition.obstacle(),
            dependants: project.dependants_of(service).map(|(name, _)| name.to_owned()).collect(),
            anonymous_volumes: all.flat_map(|template| template.anonymous_volumes.keys().cloned()).collect(),
            writable_mounts: shared.cloned().collect(),
            // A file that adds replicas does not show that the running version can share its data.
            has_replicas: situation.running_replicas().unwrap_or(replicas).min(replicas) > 1,
            ..Self::default()
        }
    }

    /// Also finds those of the other services and machines.
    pub(super) fn of_release(situation: &Situation<'_>, scope: &Scope, replicas: usize) -> Self {
        let Situation { snapshot, project, service, definition, .. } = situation;
        let Scope { companions, needs, .. } = scope;
        let mut hazards = Self {
            dependencies: companions.dependencies.clone(),
            workers: companions.started(&companions.workers).cloned().collect(),
            is_paused: situation.unfinished.is_some_and(|record| record.order == Some(Order::StopFirst))
                && !situation.existing.iter().any(|container| container.has_node),
            runs_elsewhere: snapshot.namespace.runs_elsewhere,
            ..Self::of_containers(situation, &snapshot.sample.template, replicas)
        };

        for need in needs {
            let name = &need.name;
            if need.dependency.is_job() {
                hazards.migrations.push(format!("the job {name}"));
            } else if need.action == Action::Launch {
                hazards.migrations.push(format!("the one-shot service {name}"));
            } else if need.action == Action::Run {
                hazards.workers.push(name.clone());
            } else if project.depends_on(service, name) && !project.share_code(name, service) {
                hazards.servers.push(name.clone());
            }
        }
        hazards
            .migrations
            .extend(companions.one_shots.iter().map(|name| format!("the one-shot service {name}")));
        hazards.migrations.extend((!definition.pre_start.is_empty()).then(|| "a pre_start hook".to_owned()));
        hazards
    }

    /// Returns the order and its reason.
    pub(super) fn decide(&self) -> (Order, String) {
        let stop_first = |reason| (Order::StopFirst, reason);
        let start_first = |reason: &str| (Order::StartFirst, reason.to_owned());
        let worker = self.workers.first().map(|name| format!("the worker {name}"));

        if let Some(obstacle) = &self.obstacle {
            stop_first(format!("it cannot run twice with {obstacle}"))
        } else if self.is_paused {
            stop_first("the unfinished release has stopped first".to_owned())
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

    /// Says what the versions share, and how to avoid that. Returns `None` if they share nothing.
    pub(super) fn advice_on_overlap(&self) -> Option<String> {
        let effects = String::from_iter(
            self.effects_of_overlap().map(|effect| format!("During the overlap, {effect}\n")),
        );
        let alternative = "To let requests wait instead, set `deploy: {update_config: {order: stop-first}}`";
        (!effects.is_empty()).then(|| effects + alternative)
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
    use super::*;
    use Order::{StartFirst, StopFirst};

    fn hazards(facts: &str) -> Hazards {
        let has = |fact: &str| facts.split(' ').any(|word| word == fact);
        let list = |fact: &str, name: &str| Vec::from_iter(has(fact).then(|| name.to_owned()));
        Hazards {
            chosen: [("start-first", StartFirst), ("stop-first", StopFirst)]
                .into_iter()
                .find_map(|(fact, order)| has(fact).then_some(order)),
            obstacle: list("name", "a container_name").pop(),
            is_paused: has("paused"),
            dependants: list("dependant", "nginx"),
            dependencies: list("dependency", "backend"),
            migrations: list("job", "the job migrate"),
            servers: list("database", "db"),
            workers: list("worker", "celery"),
            has_replicas: has("replicas"),
            runs_elsewhere: has("machines"),
            anonymous_volumes: list("anonymous", "/wiki").into_iter().collect(),
            writable_mounts: list("volume", "/data").into_iter().collect(),
        }
    }

    #[test]
    fn versions_overlap_only_where_the_file_shows_that_it_is_safe() {
        for (facts, expected) in [
            ("", StartFirst),
            ("database", StartFirst),
            ("replicas volume job worker", StartFirst),
            ("machines job worker", StartFirst),
            ("start-first volume anonymous dependant job worker", StartFirst),
            ("volume", StopFirst),
            ("job", StopFirst),
            ("worker", StopFirst),
            ("machines volume", StopFirst),
            ("replicas anonymous", StopFirst),
            ("replicas dependant", StopFirst),
            ("replicas machines dependency", StopFirst),
            ("name", StopFirst),
            ("paused start-first replicas", StopFirst),
            ("stop-first replicas", StopFirst),
        ] {
            let (order, reason) = hazards(facts).decide();
            assert_eq!(order, expected, "{facts}: {reason}");
        }
    }
}
