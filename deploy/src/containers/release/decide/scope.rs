//! Decides which services change with a release or a rollback, which they need, and which depend on them.

use std::collections::BTreeMap;

use super::roles;
use super::situation::Situation;
use crate::containers::release::plan::role::{Companions, Part, Reason, Role};
use crate::containers::release::plan::step::{Action, Need};
use crate::containers::release::plan::{Dependant, PauseLength};
use crate::containers::release::project::definition::{Definition, Dependency, Order};
use crate::containers::release::snapshot::{Fate, Replaced};

pub(super) struct Scope {
    pub(super) parts: BTreeMap<String, Part>,
    pub(super) companions: Companions,
    /// In the order of their own dependencies.
    pub(super) needs: Vec<Need>,
}

impl Scope {
    /// `is_up_to_date`: the service itself keeps its containers.
    pub(super) fn of_release(situation: &Situation<'_>, is_up_to_date: bool) -> Self {
        let mut parts = BTreeMap::new();
        for (name, definition) in situation.other_services() {
            let (role, reason) = roles::of_service(situation, name, definition);
            let changes = match role {
                Role::LeftAlone | Role::Sidecar | Role::Job => false,
                Role::OneShot => !is_up_to_date || !has_succeeded(situation, name),
                Role::Undeclared => would_be_created(situation, name),
                Role::Worker | Role::Dependency => {
                    // A dry run that has failed, as for a missing volume, confirms nothing.
                    situation.is_unfinished(name) || (!is_up_to_date && !situation.is_current(name))
                }
            };
            parts.insert(name.to_owned(), Part { role, reason, changes });
        }
        let inactive = Part { role: Role::LeftAlone, reason: Reason::InactiveProfile, changes: false };
        parts.extend(situation.snapshot.inactive.iter().map(|name| (name.clone(), inactive)));

        let changing = |roles: &[Role]| {
            let found = parts.iter().filter(|(_, part)| part.changes && roles.contains(&part.role));
            Vec::from_iter(found.map(|(name, _)| name.clone()))
        };
        let mut companions = arrange(situation, changing(&[Role::Worker, Role::Dependency]));
        let stopped = parts.iter().filter(|(_, part)| part.changes && part.reason == Reason::Stopped);
        companions.stopped = stopped.flat_map(|(name, _)| situation.project.with_sidecars(name)).collect();
        if is_up_to_date
            && situation.unfinished.is_none()
            && situation.existing.iter().all(|own| own.is_running())
        {
            companions.sidecars.clear();
        }
        companions.one_shots = without_jobs(situation, &companions, &changing(&[Role::OneShot]));

        let mut scope = Self { parts, companions, needs: Vec::new() };
        scope.add_sidecars();
        scope.add_needs(situation);
        scope
    }

    /// The roles are those that the release has recorded.
    pub(super) fn of_rollback(situation: &Situation<'_>, target: &Replaced) -> Self {
        let mut companions = arrange(situation, target.companions.keys().cloned().collect());
        companions.one_shots.clone_from(&target.one_shots);
        // While the service is down, an earlier attempt at this rollback may have stopped the workers.
        let is_up = situation.snapshot.is_active(situation.service);
        let stays_stopped = |name: &&String| {
            (is_up && situation.is_stopped(name))
                || (target.stopped.contains(*name) && !situation.snapshot.is_active(name))
        };
        let stopped = companions.workers.iter().filter(stays_stopped);
        companions.stopped = stopped.flat_map(|name| situation.project.with_sidecars(name)).collect();
        let kept = |(name, dependency)| Need { name, dependency, action: Action::Keep };
        let needs = Vec::from_iter(dependencies(situation, &companions).into_iter().map(kept));

        let mut parts = BTreeMap::new();
        for (name, _) in situation.other_services() {
            let has_run = companions.contains(name)
                || needs.iter().any(|need| need.name == name && need.dependency.is_job());
            let reason = if has_run { Reason::RanWithRelease } else { Reason::NotInRelease };
            parts.insert(name.to_owned(), Part { role: Role::LeftAlone, reason, changes: false });
        }
        // A service that has yet to return waits for its dependencies, even for those that run.
        let is_back = !situation.existing.is_empty()
            && situation.existing.iter().all(|own| own.is_running() && target.present.contains(&own.name));
        let Companions { dependencies, sidecars, workers, .. } = &companions;
        for (role, names) in
            [(Role::Dependency, dependencies), (Role::Sidecar, sidecars), (Role::Worker, workers)]
        {
            for name in names {
                let (reason, changes) = match target.companions.get(name) {
                    None | Some(Fate::Lost) => (Reason::Unrestorable, false),
                    Some(Fate::Present)
                        if (role == Role::Worker || is_back) && keeps_running(situation, name) =>
                    {
                        (Reason::RunsTarget, false)
                    }
                    Some(_) => (Reason::ChangedWithRelease, true),
                };
                parts.insert(name.clone(), Part { role, reason, changes });
            }
        }
        Self { parts, companions, needs }
    }

    /// A sidecar changes with its host, whatever it is otherwise.
    fn add_sidecars(&mut self) {
        for name in self.companions.lasting() {
            if let Some(part) = self
                .parts
                .get_mut(&name)
                .filter(|part| !part.changes || matches!(part.role, Role::OneShot | Role::Undeclared))
            {
                *part = Part { role: Role::Sidecar, reason: Reason::JoinsNamespaces, changes: true };
            }
        }
    }

    fn add_needs(&mut self, situation: &Situation<'_>) {
        for (name, dependency) in dependencies(situation, &self.companions) {
            let reason = self.parts.get(&name).map_or(Reason::OtherCode, |part| part.reason);
            let action = if self.companions.dependencies.contains(&name) {
                Action::Replace
            } else if let Some((role, reason, action)) =
                roles::of_dependency(situation, &name, &dependency, reason)
            {
                let changes = action != Action::Start
                    || (role == Role::Undeclared && would_be_created(situation, &name));
                self.parts.insert(name.clone(), Part { role, reason, changes });
                action
            } else {
                self.parts
                    .entry(name.clone())
                    .and_modify(|part| part.changes &= part.role == Role::Undeclared);
                Action::Keep
            };
            self.needs.push(Need { name, dependency, action });
        }
    }

    /// Returns the other services for which Compose may create containers.
    pub(super) fn created(&self) -> impl Iterator<Item = &String> {
        let created =
            self.parts.iter().filter(|(_, part)| part.changes || part.reason == Reason::NeededAndDown);
        created.map(|(name, _)| name)
    }

    pub(super) fn dependants(&self, situation: &Situation<'_>, order: Order) -> Vec<Dependant> {
        let Situation { project, snapshot, service, .. } = situation;
        let has_changed = |name: &String| name == service || self.companions.dependencies.contains(name);
        let dependant = |(name, definition): (&str, &Definition)| {
            let container =
                snapshot.containers_of(name).into_iter().find(|container| container.is_active())?;
            // A worker may have inherited the labels.
            let namespace = container.template.namespace.clone();
            let namespace =
                namespace.filter(|own| container.has_node || own.as_str() != snapshot.namespace.name);
            let direct = definition.depends_on.get(*service);
            let pause = match order {
                _ if namespace.is_none() || !project.depends_on(name, service) => None,
                _ if direct.is_some_and(|demand| demand.restart) => Some(PauseLength::Whole),
                Order::StopFirst => Some(PauseLength::Short),
                Order::StartFirst => None,
            };

            let stays = !self.companions.contains(name);
            let is_restarted = stays
                && definition.depends_on.iter().any(|(needed, demand)| demand.restart && has_changed(needed));
            let may_keep_address = stays && direct.is_some() && !is_restarted;
            (pause.is_some() || is_restarted || may_keep_address).then(|| Dependant {
                name: name.to_owned(),
                namespace,
                pause,
                is_restarted,
                may_keep_address,
            })
        };
        situation.other_services().filter_map(dependant).collect()
    }
}

/// Returns true if `docker compose up` would give a service a new container.
fn would_be_created(situation: &Situation<'_>, name: &str) -> bool {
    situation.snapshot.containers_of(name).is_empty() || situation.is_outdated(name)
}

/// Returns true if a one-shot has run, or still runs, as the file describes it. An unfinished release continues with its own.
fn has_succeeded(situation: &Situation<'_>, name: &str) -> bool {
    let is_unfinished =
        situation.unfinished.is_some_and(|record| record.one_shots.iter().any(|own| own == name));
    let containers = situation.snapshot.containers_of(name);
    !is_unfinished
        && !would_be_created(situation, name)
        && containers.iter().all(|container| container.has_started() && !container.has_failed())
}

/// Returns true if a service runs, and does not live in the namespaces of a container that may be replaced.
fn keeps_running(Situation { project, snapshot, .. }: &Situation<'_>, name: &str) -> bool {
    snapshot.containers_of(name).iter().all(|container| container.is_running())
        && !project.definition(name).refers_to_containers()
}

/// Sorts the services that keep running into dependencies and workers, and adds all sidecars.
fn arrange(Situation { project, service, .. }: &Situation<'_>, lasting: Vec<String>) -> Companions {
    let sidecars = project.sidecars_of(service);
    let mut others = Vec::new();
    for name in project.in_start_order(lasting) {
        if !others.contains(&name) {
            let family = project.with_sidecars(&name);
            others.retain(|earlier| !family.contains(earlier));
            others.extend(family);
        }
    }
    others.retain(|name| name != service && !sidecars.contains(name));

    let needed = others.iter().filter(|name| project.depends_on(service, name));
    let needed = Vec::from_iter(needed.flat_map(|name| project.with_sidecars(name)));
    let (dependencies, workers) = others.into_iter().partition(|name| needed.contains(name));
    Companions { dependencies, sidecars, workers, ..Companions::default() }
}

/// Returns those of the one-shots that do not run as the job of another service, in the order of their start.
fn without_jobs(
    Situation { project, service, .. }: &Situation<'_>,
    companions: &Companions,
    one_shots: &[String],
) -> Vec<String> {
    let group = [vec![*service], companions.followers()].concat();
    let is_job = |name: &str| {
        let mut all = group.iter().copied().chain(one_shots.iter().map(String::as_str));
        all.any(|other| project.depends_on(other, name))
            && !group.iter().any(|member| project.depends_on(name, member))
    };
    project
        .in_start_order(one_shots.iter().filter(|name| !companions.contains(name) && !is_job(name)).cloned())
}

/// Those of the one-shots come first, because another dependency may be waiting for a migration.
fn dependencies(situation: &Situation<'_>, companions: &Companions) -> Vec<(String, Dependency)> {
    let one_shots = Vec::from_iter(companions.one_shots.iter().map(String::as_str));
    situation
        .project
        .dependencies_of_all(&[one_shots, vec![situation.service], companions.followers()].concat())
}
