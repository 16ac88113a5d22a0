//! A snapshot from the point of view of the released service, and the questions that a release and a rollback share.

use kenger_types::ServiceVersion;

use crate::Result;
use crate::containers::labels::Labels;
use crate::containers::release::plan::WayBack;
use crate::containers::release::plan::role::Companions;
use crate::containers::release::project::definition::{Definition, Order};
use crate::containers::release::project::graph::Project;
use crate::containers::release::records::previous::UNKNOWN_VERSION;
use crate::containers::release::request::Request;
use crate::containers::release::snapshot::{Freshness, Instance, Kind, Replaced, Snapshot, Template, names};

pub(super) struct Situation<'a> {
    pub(super) request: &'a Request,
    pub(super) snapshot: &'a Snapshot,
    pub(super) project: &'a Project,
    pub(super) service: &'a str,
    pub(super) definition: Definition,
    /// The service's containers.
    pub(super) existing: Vec<&'a Instance>,
    /// `None` also if no container of that release is left, as after a `docker compose up` of a third version.
    pub(super) unfinished: Option<&'a Replaced>,
}

impl<'a> Situation<'a> {
    pub(super) fn new(request: &'a Request, snapshot: &'a Snapshot) -> Self {
        let service = request.service.as_str();
        let project = &snapshot.project;
        let existing = snapshot.containers_of(service);
        // `docker system prune` removes the containers of a pause. After `down`, the networks are gone too.
        let is_pruned = existing.is_empty() && snapshot.containers.iter().any(Instance::is_active);
        let unfinished = snapshot.records.unfinished.as_ref().filter(|record| {
            is_pruned
                || snapshot.records.has_outgoing
                || existing.iter().any(|container| {
                    // A build may have dropped the image, without which the version is unknown.
                    let Template { image, version, .. } = &container.template;
                    let is_new = *image == snapshot.records.unfinished_image
                        && version.as_ref().is_none_or(|version| *version == record.replaced_by);
                    is_new || record.present.contains(&container.name)
                })
        });
        Self {
            request,
            snapshot,
            project,
            service,
            definition: project.definition(service),
            existing,
            unfinished,
        }
    }

    pub(super) fn other_services(&self) -> impl Iterator<Item = (&'a str, &'a Definition)> {
        self.project.with_containers().filter(|(name, _)| *name != self.service)
    }

    /// Returns true if `docker compose up` would replace a container of a service. An image that has yet to arrive counts as new.
    pub(super) fn is_outdated(&self, name: &str) -> bool {
        let image = self.snapshot.image_id_of(name);
        self.snapshot.containers_of(name).iter().any(|container| match container.freshness {
            Freshness::Outdated => true,
            Freshness::Current => image.is_none(),
            Freshness::Unknown => image != Some(&container.template.image),
        })
    }

    /// As [`Self::is_outdated`], but false if only a pull or build would tell.
    pub(super) fn surely_differs(&self, name: &str) -> bool {
        let containers = self.snapshot.containers_of(name);
        self.is_outdated(name) && containers.iter().any(|container| container.freshness != Freshness::Current)
    }

    /// Returns true if a service has containers, and Compose has confirmed that it would keep them.
    pub(super) fn is_current(&self, name: &str) -> bool {
        let containers = self.snapshot.containers_of(name);
        !containers.is_empty()
            && !self.is_outdated(name)
            && containers.iter().all(|container| container.freshness == Freshness::Current)
    }

    /// Returns true if a service is a companion in the unfinished release.
    pub(super) fn is_unfinished(&self, name: &str) -> bool {
        self.unfinished.is_some_and(|record| record.companions.contains_key(name))
    }

    /// Returns true if a service is down because of an operator, and not because of a crash or the unfinished release.
    pub(super) fn is_stopped(&self, name: &str) -> bool {
        let is_only_created = |name: &str| {
            let containers = self.snapshot.containers_of(name);
            !containers.is_empty() && containers.iter().all(|container| container.status == "created")
        };
        let was_stopped = match self.unfinished.filter(|_| self.is_unfinished(name)) {
            Some(record) => record.stopped.contains(name),
            // A failed `docker compose up` leaves the service and its workers only created.
            None if is_only_created(self.service) && is_only_created(name) => false,
            None => self.snapshot.containers_of(name).into_iter().any(Instance::was_stopped),
        };
        was_stopped && !self.snapshot.is_active(name)
    }

    /// Returns true if another service serves nothing, but has the released one's code and namespace, as after `<<: *web`.
    pub(super) fn has_inherited_labels(&self, name: &str) -> bool {
        let other = self.project.definition(name);
        let labels = Labels::parse(&other.labels, &[].into());
        // A spare server has no node either while it is stopped.
        let may_be_spare =
            !self.snapshot.is_active(name) && other.command_line() == self.definition.command_line();

        matches!(labels, Ok(Some(labels)) if labels.namespace.as_str() == self.snapshot.namespace.name)
            && !may_be_spare
            && self.project.share_code(name, self.service)
            && !self.snapshot.containers_of(name).iter().any(|container| container.has_node)
    }

    /// Returns the scale at which the service runs, also while it has the containers of two versions.
    pub(super) fn running_replicas(&self) -> Option<usize> {
        let running = || self.existing.iter().filter(|container| container.is_running());
        running().map(|one| running().filter(|other| one.is_like(other)).count()).max()
    }

    pub(super) fn leftovers(&self) -> Vec<String> {
        names(&Vec::from_iter(
            self.snapshot.containers.iter().filter(|container| container.kind == Kind::Leftover),
        ))
    }

    /// Prefers the `old` containers of the version that is stable, or was before the `target` won. `recorded` is the way back of an
    /// interrupted or stuck release.
    pub(super) fn way_back(
        &self,
        target: &ServiceVersion,
        old: &[&Instance],
        recorded: Option<&Replaced>,
        companions: &Companions,
    ) -> Result<WayBack> {
        let by_record = |recorded: &Replaced| WayBack::Recorded {
            version: recorded.version.clone(),
            former_companions: recorded
                .companions
                .keys()
                .filter(|name| !companions.contains(name))
                .cloned()
                .collect(),
        };

        let namespace = &self.snapshot.namespace;
        let stable = namespace.stable.as_ref();
        let beaten =
            namespace.rollouts.iter().find(|rollout| rollout.to == *target).map(|rollout| &rollout.from);
        let any = old.iter().filter_map(|container| container.template.version.as_ref()).min();
        let mut candidates = [stable, beaten, any].into_iter().flatten();
        let first =
            candidates.find_map(|version| old.iter().find(|container| container.has_version(version)));
        let Some(first) = first.or(old.first()) else {
            return Ok(recorded.map_or(WayBack::None, by_record));
        };

        let chosen = Vec::from_iter(old.iter().copied().filter(|container| container.is_like(first)));
        let have_nodes = chosen.iter().any(|container| container.has_node);
        // A version that has never become ready is not worth going back to.
        let has_served = have_nodes || stable.is_some_and(|stable| first.has_version(stable));
        if let Some(recorded) = recorded
            && (!has_served || chosen.iter().any(|container| recorded.present.contains(&container.name)))
        {
            return Ok(by_record(recorded));
        }

        let version = first.template.version.as_ref().or(stable).cloned();
        let version = version.map_or_else(|| UNKNOWN_VERSION.parse(), Ok)?;
        Ok(WayBack::Containers { version, names: names(&chosen), have_nodes })
    }
}

/// The service's containers: those that stay, and those that go.
pub(super) struct Generations<'a> {
    pub(super) new: Vec<&'a Instance>,
    pub(super) old: Vec<&'a Instance>,
}

impl<'a> Generations<'a> {
    pub(super) fn split(situation: &Situation<'a>, is_new: impl Fn(&Instance) -> bool) -> Self {
        let (new, old) = situation.existing.iter().partition(|container| is_new(container));
        Self { new, old }
    }

    pub(super) fn need_start(&self, order: Order, replicas: usize) -> bool {
        self.new.len() < replicas
            || !self.new.iter().all(|container| container.is_running())
            || (order == Order::StopFirst && !self.old.is_empty())
    }

    pub(super) fn old_ones_run(&self) -> bool {
        self.old.iter().any(|container| container.is_running())
    }

    pub(super) fn old_ones_have(&self, version: &ServiceVersion) -> bool {
        self.old.iter().any(|container| container.has_version(version))
    }
}
