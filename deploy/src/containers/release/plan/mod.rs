//! What a release or a rollback is about to do.
//!
//! A pure function chooses its [`order`], and [`preflight`] may reject it.

pub(super) mod order;
pub(super) mod preflight;

use kenger_types::ServiceVersion;

use super::parts::companions::Companions;
use super::parts::jobs::Jobs;
use super::parts::one_shots::OneShots;
use super::project::definition::Order;
use super::project::service::Service;
use super::records::previous::Previous;
use crate::containers::container::{Container, Mount};

pub(super) struct Plan {
    pub(super) version: ServiceVersion,
    pub(super) order: Order,
    pub(super) source: Source,
    /// Describes the new containers.
    pub(super) model: Container,
    pub(super) replicas: usize,
    /// When stopping first, they may not exist until the old ones are gone.
    pub(super) new: Vec<Container>,
    pub(super) old: Vec<Container>,
    pub(super) companions: Companions,
    pub(super) jobs: Jobs,
    pub(super) one_shots: OneShots,
    /// This command tests what no rollout will: the companions, and after stopping first, the policy's checks and the visitors.
    pub(super) judges: bool,
}

/// Where the new containers come from.
pub(super) enum Source {
    /// A release.
    File,
    /// A rollback.
    Record(Box<Previous>),
}

impl Plan {
    /// Returns false if all new containers run already.
    pub(super) fn needs_start(&self) -> bool {
        self.new.len() < self.replicas
            || !self.new.iter().all(Container::is_running)
            || (self.order == Order::StopFirst && !self.old.is_empty())
    }

    /// Tells the containers of the new version once it has started. A rollback may have restarted old ones.
    pub(super) fn is_new(&self, container: &Container) -> bool {
        !container.is_in(&self.old)
            || matches!(&self.source, Source::Record(record) if record.describes(container))
    }

    /// Returns true if the new version can reach something that outlasts its containers.
    pub(super) fn has_data(&self, service: &Service<'_>) -> bool {
        let has_data =
            |name: &str| service.project.services.get(name).is_some_and(|own| own.has_data(service.name));
        self.model.mounts.iter().any(Mount::is_writable_data)
            || has_data(service.name)
            || !self.companions.one_shots.is_empty()
            || self.companions.sidecars.iter().any(|name| has_data(name))
    }
}
