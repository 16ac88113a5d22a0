//! Decides what another service is to a release. The file decides where it can, and otherwise the container's state is a guess.

use super::situation::Situation;
use crate::containers::labels;
use crate::containers::release::plan::role::{Guess, Reason, Role};
use crate::containers::release::plan::step::Action;
use crate::containers::release::project::definition::{Definition, Dependency, Order};
use crate::containers::release::records::LastOneShots;
use crate::containers::release::snapshot::{Instance, is_exit_by_stop};

/// A service that a release has started as a one-shot remains one while it is migrating, or is restarted after failures. One that runs
/// longer was a worker that had been stopped.
const ONE_SHOT_RUN_MAX_MINUTES: u64 = 60;

pub(super) fn of_service(situation: &Situation<'_>, name: &str, definition: &Definition) -> (Role, Reason) {
    let last = situation.snapshot.records.last_one_shots.as_ref();
    let needed =
        situation.project.dependencies_of(situation.service).into_iter().find(|(needed, _)| needed == name);
    let other = Other {
        situation,
        name,
        definition,
        containers: situation.snapshot.containers_of(name),
        dependency: needed.map(|(_, dependency)| dependency),
        last_run: last.filter(|last| last.names.iter().any(|own| own == name)),
    };

    let is_unfinished =
        situation.unfinished.is_some_and(|unfinished| unfinished.companions.contains_key(name));
    let exclusion = other.exclusion();
    if situation.project.sidecars_of(situation.service).iter().any(|sidecar| sidecar == name) {
        (Role::Sidecar, Reason::JoinsNamespaces)
    } else if is_unfinished && !matches!(exclusion, Some(Reason::InactiveProfile | Reason::AwaitedToComplete))
    {
        // That release may have stopped it, so only a declaration takes it out.
        (other.lasting_role(), Reason::ChangedWithRelease)
    } else if let Some(reason) = exclusion {
        (Role::LeftAlone, reason)
    } else {
        other.declaration().unwrap_or_else(|| {
            let (role, guess) = other.guess();
            (role, Reason::Guess(guess))
        })
    }
}

/// Decides about a dependency that is no companion. Returns `None` for a server that runs.
pub(super) fn of_dependency(
    situation: &Situation<'_>,
    name: &str,
    dependency: &Dependency,
) -> Option<(Role, Reason, Action)> {
    let Situation { project, snapshot, service, .. } = situation;
    Some(if dependency.is_job() {
        (Role::Job, Reason::AwaitedToComplete, Action::Run)
    } else if is_running_job(situation, name, dependency) {
        (Role::Job, Reason::Guess(Guess::WasLaunched), Action::Launch)
    } else if snapshot.is_active(name) {
        return None;
    } else if dependency.needs_health() || !project.share_code(name, service) {
        (Role::Dependency, Reason::NeededAndDown, Action::Start)
    } else if project.definition(name).restarts_always() {
        (Role::Dependency, Reason::RestartsAlways, Action::Run)
    } else {
        // A plain `depends_on: [migrate]` has no condition.
        (Role::Job, Reason::Guess(Guess::IsNeededAndDown), Action::Launch)
    })
}

/// Returns true if a dependency runs only because the unfinished release has taken it for a job, and the file does not object.
fn is_running_job(situation: &Situation<'_>, name: &str, dependency: &Dependency) -> bool {
    let Situation { project, snapshot, unfinished, .. } = situation;
    let is_declared = dependency.needs_health() || project.definition(name).restarts_always();
    unfinished.is_some()
        && snapshot.records.unfinished_jobs.iter().any(|job| job == name)
        && snapshot.is_active(name)
        && !is_declared
        && !has_run_too_long(&snapshot.containers_of(name))
}

fn has_run_too_long(containers: &[&Instance]) -> bool {
    containers.iter().any(|container| container.run_minutes >= ONE_SHOT_RUN_MAX_MINUTES)
}

struct Other<'a> {
    situation: &'a Situation<'a>,
    name: &'a str,
    definition: &'a Definition,
    containers: Vec<&'a Instance>,
    /// What the released service demands of it, also indirectly.
    dependency: Option<Dependency>,
    /// The record that has it as a one-shot.
    last_run: Option<&'a LastOneShots>,
}

impl Other<'_> {
    /// Says why it is no companion.
    fn exclusion(&self) -> Option<Reason> {
        let Situation { project, service, definition: released, .. } = self.situation;
        Some(if labels::has_any(&self.definition.labels) && !self.situation.has_inherited_labels(self.name) {
            Reason::Labelled
        } else if !project.share_code(self.name, service) {
            Reason::OtherCode
        } else if self.definition.publishes_port() {
            Reason::PublishesPort
        } else if self.dependency.as_ref().is_some_and(Dependency::is_job) {
            Reason::AwaitedToComplete
        } else if self.dependency.is_some() && !self.any(Instance::is_active) {
            Reason::NeededAndDown
        } else if self.dependency.as_ref().is_some_and(|own| is_running_job(self.situation, self.name, own)) {
            Reason::Guess(Guess::WasLaunched)
        } else if self.dependency.is_some() && released.order() == Some(Order::StartFirst) {
            Reason::NeededByOldVersion
        } else if self.definition.is_inactive && !self.definition.restarts_always() {
            Reason::InactiveProfile
        } else {
            return None;
        })
    }

    fn declaration(&self) -> Option<(Role, Reason)> {
        if self.definition.restarts_always() {
            Some(match self.containers.is_empty() {
                true => (Role::LeftAlone, Reason::NeverCreated),
                false if self.was_stopped() => (Role::LeftAlone, Reason::Stopped),
                false => (self.lasting_role(), Reason::RestartsAlways),
            })
        } else if self.dependency.as_ref().is_some_and(Dependency::needs_health) {
            Some((Role::Dependency, Reason::AwaitedToBeHealthy))
        } else {
            // It is a job only if what awaits it changes too.
            let is_awaited =
                self.situation.project.dependants_of(self.name).any(|(_, demand)| demand.is_job());
            (is_awaited && !self.containers.is_empty() && !self.was_stopped())
                .then_some((Role::OneShot, Reason::AwaitedToComplete))
        }
    }

    fn guess(&self) -> (Role, Guess) {
        let mut unfinished = self.situation.unfinished.iter().flat_map(|unfinished| &unfinished.one_shots);
        if self.any(Instance::is_active) {
            self.guess_while_active()
        } else if self.containers.is_empty() {
            let last = self.situation.snapshot.records.last_one_shots.as_ref();
            let command = last.and_then(|last| last.commands.get(self.name));
            match command == Some(&self.definition.command_line()) {
                true => (Role::OneShot, Guess::WasRemoved),
                false => (Role::LeftAlone, Guess::HasNoContainer),
            }
        } else if self.was_stopped() {
            match unfinished.any(|name| name == self.name) {
                true => (Role::OneShot, Guess::WasOneShot),
                false => (Role::LeftAlone, Guess::WasStopped),
            }
        } else if self.any(|container| container.has_failed() && container.oom_killed) {
            (Role::OneShot, Guess::RanOutOfMemory)
        } else if self.any(Instance::has_failed) {
            (Role::OneShot, Guess::HasFailed)
        } else {
            (Role::OneShot, Guess::HasExited)
        }
    }

    fn guess_while_active(&self) -> (Role, Guess) {
        let is_steady = self
            .containers
            .iter()
            .all(|container| container.is_running() && container.restarts == 0 && !container.is_rerun);
        match self.last_run {
            Some(last) if last.succeeded_ms.is_some() && last.had_failed.contains(self.name) && is_steady => {
                (self.lasting_role(), Guess::HasRecovered)
            }
            Some(_) if !has_run_too_long(&self.containers) => (Role::OneShot, Guess::WasOneShot),
            _ => (self.lasting_role(), Guess::Runs),
        }
    }

    fn lasting_role(&self) -> Role {
        if self.dependency.is_some() { Role::Dependency } else { Role::Worker }
    }

    /// Returns true if it is down because of an operator.
    fn was_stopped(&self) -> bool {
        !self.any(Instance::is_active)
            && self.any(|container| {
                container.restarts_always
                    || container.status == "paused"
                    || is_exit_by_stop(container.exit_code, container.oom_killed)
            })
    }

    fn any(&self, test: impl Fn(&Instance) -> bool) -> bool {
        self.containers.iter().any(|container| test(container))
    }
}
