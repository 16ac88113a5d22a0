//! What the other services of a project are to a release, and why.

use std::collections::BTreeSet;

#[derive(Clone, Copy)]
pub(crate) struct Part {
    pub(crate) role: Role,
    pub(crate) reason: Reason,
    /// False if this command gives it no other container or run.
    pub(crate) changes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It runs before the new version starts.
    Job,
    /// It runs beside the new version's start, and may migrate. It is never stopped or restored.
    OneShot,
    /// It runs the service's code without getting requests.
    Worker,
    /// The service needs it, and may forward requests to it.
    Dependency,
    /// It lives in the kernel namespaces of a service that changes, and may be the server itself.
    Sidecar,
    LeftAlone,
    /// It has the service's code. A release that would change it is rejected.
    Undeclared,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    AwaitedToComplete,
    AwaitedToBeHealthy,
    RestartsAlways,
    RestartsNever,
    Undeclared,
    InactiveProfile,
    JoinsNamespaces,
    Labelled,
    OtherCode,
    PublishesPort,
    NeededByOldVersion,
    NeededAndDown,
    /// A worker that an operator has stopped.
    Stopped,
    /// A worker that an edit has added.
    NeverCreated,
    ChangedWithRelease,
    NotInRelease,
    /// A companion that a rollback need not restore.
    RunsTarget,
    Unrestorable,
    RanWithRelease,
}

/// The services that belong to the version, and so change with it. In each list, a service comes after those that it depends on, or
/// in whose namespaces it lives.
#[derive(Default)]
pub(crate) struct Companions {
    /// With their own sidecars.
    pub(crate) dependencies: Vec<String>,
    pub(crate) sidecars: Vec<String>,
    /// With their own sidecars.
    pub(crate) workers: Vec<String>,
    pub(crate) one_shots: Vec<String>,
    /// Those of the workers whose new containers are only created.
    pub(crate) stopped: BTreeSet<String>,
}

impl Companions {
    /// Returns all but the one-shots.
    pub(crate) fn lasting(&self) -> Vec<String> {
        [self.dependencies.as_slice(), &self.sidecars, &self.workers].concat()
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.lasting().iter().chain(&self.one_shots).any(|own| own == name)
    }

    /// Returns those that start after the service's dependencies.
    pub(crate) fn followers(&self) -> Vec<&str> {
        let workers = self.started(&self.workers);
        self.sidecars.iter().chain(workers).chain(&self.one_shots).map(String::as_str).collect()
    }

    /// Leaves out those that stay stopped.
    pub(crate) fn started<'a>(&self, names: &'a [String]) -> impl Iterator<Item = &'a String> {
        names.iter().filter(|name| !self.stopped.contains(*name))
    }
}
