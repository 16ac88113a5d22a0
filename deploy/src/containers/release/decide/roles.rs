//! Decides what another service is to a release. Only the file gives it a role: a container's state cannot tell a migration from a
//! worker.

use super::situation::Situation;
use crate::containers::labels;
use crate::containers::release::plan::role::{Reason, Role};
use crate::containers::release::plan::step::Action;
use crate::containers::release::project::definition::{Definition, Dependency, Order};

pub(super) fn of_service(situation: &Situation<'_>, name: &str, definition: &Definition) -> (Role, Reason) {
    let needed =
        situation.project.dependencies_of(situation.service).into_iter().find(|(needed, _)| needed == name);
    let other = Other { situation, name, definition, dependency: needed.map(|(_, dependency)| dependency) };

    let exclusion = other.exclusion();
    let declaration = other.declaration();
    let has_other_role = matches!(exclusion, Some(Reason::InactiveProfile | Reason::AwaitedToComplete))
        || declaration.0 == Role::OneShot;
    if situation.project.sidecars_of(situation.service).iter().any(|sidecar| sidecar == name) {
        (Role::Sidecar, Reason::JoinsNamespaces)
    } else if situation.is_unfinished(name) && !has_other_role {
        // That release may have stopped it, so only a declaration takes it out.
        other.lasting(Reason::ChangedWithRelease)
    } else {
        exclusion.map_or(declaration, |reason| (Role::LeftAlone, reason))
    }
}

/// Decides about a dependency that is no companion. `reason` is that of [`of_service`]. Returns `None` for a server that runs.
pub(super) fn of_dependency(
    situation: &Situation<'_>,
    name: &str,
    dependency: &Dependency,
    reason: Reason,
) -> Option<(Role, Reason, Action)> {
    let Situation { project, snapshot, service, .. } = situation;
    let definition = project.definition(name);
    let is_server = dependency.needs_health() || !project.share_code(name, service);
    let is_excluded = matches!(reason, Reason::Labelled | Reason::PublishesPort);

    Some(if dependency.is_job() {
        (Role::Job, Reason::AwaitedToComplete, Action::Run)
    } else if !is_server
        && !is_excluded
        && let Some(reason) = one_shot_reason(situation, name)
    {
        // A plain `depends_on: [migrate]` has no condition.
        (Role::OneShot, reason, Action::Launch)
    } else if snapshot.is_active(name) {
        return None;
    } else if !is_server && definition.restarts_always() {
        (Role::Dependency, Reason::RestartsAlways, Action::Run)
    } else if is_server || is_excluded {
        (Role::Dependency, Reason::NeededAndDown, Action::Start)
    } else {
        (Role::Undeclared, Reason::Undeclared, Action::Start)
    })
}

/// One that is awaited is a job only if what awaits it changes too.
fn one_shot_reason(Situation { project, .. }: &Situation<'_>, name: &str) -> Option<Reason> {
    let definition = project.definition(name);
    if definition.restarts_always() {
        None
    } else if project.dependants_of(name).any(|(_, demand)| demand.is_job()) {
        Some(Reason::AwaitedToComplete)
    } else {
        definition.restarts_never().then_some(Reason::RestartsNever)
    }
}

struct Other<'a> {
    situation: &'a Situation<'a>,
    name: &'a str,
    definition: &'a Definition,
    /// What the released service demands of it, also indirectly.
    dependency: Option<Dependency>,
}

impl Other<'_> {
    /// Says why it is no companion.
    fn exclusion(&self) -> Option<Reason> {
        let Situation { project, snapshot, service, definition: released, .. } = self.situation;
        Some(if labels::has_any(&self.definition.labels) && !self.situation.has_inherited_labels(self.name) {
            Reason::Labelled
        } else if !project.share_code(self.name, service) {
            Reason::OtherCode
        } else if self.definition.publishes_port() {
            Reason::PublishesPort
        } else if self.dependency.as_ref().is_some_and(Dependency::is_job) {
            Reason::AwaitedToComplete
        } else if self.dependency.is_some() && !snapshot.is_active(self.name) {
            Reason::NeededAndDown
        } else if self.dependency.is_some() && released.order() == Some(Order::StartFirst) {
            Reason::NeededByOldVersion
        } else if self.definition.is_inactive && !self.definition.restarts_always() {
            Reason::InactiveProfile
        } else {
            return None;
        })
    }

    fn declaration(&self) -> (Role, Reason) {
        if self.definition.restarts_always() {
            match self.situation.snapshot.containers_of(self.name).is_empty() {
                true => (Role::LeftAlone, Reason::NeverCreated),
                false => self.lasting(Reason::RestartsAlways),
            }
        } else if self.dependency.as_ref().is_some_and(Dependency::needs_health) {
            (Role::Dependency, Reason::AwaitedToBeHealthy)
        } else if let Some(reason) = one_shot_reason(self.situation, self.name) {
            (Role::OneShot, reason)
        } else {
            (Role::Undeclared, Reason::Undeclared)
        }
    }

    fn lasting(&self, reason: Reason) -> (Role, Reason) {
        match self.dependency {
            Some(_) => (Role::Dependency, reason),
            None if self.situation.is_stopped(self.name) => (Role::Worker, Reason::Stopped),
            None => (Role::Worker, reason),
        }
    }
}
