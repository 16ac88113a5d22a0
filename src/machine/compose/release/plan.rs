//! What a release or a rollback is about to do.

use kenger_types::ServiceVersion;

use super::definition::Order;
use super::jobs::Jobs;
use super::previous::Previous;
use crate::machine::compose::container::Container;

pub(super) struct Plan {
    pub(super) version: ServiceVersion,
    pub(super) order: Order,
    /// Describes the new containers.
    pub(super) model: Container,
    pub(super) replicas: usize,
    /// The record that a rollback creates the new containers from. A release uses the Compose file.
    pub(super) restored: Option<Previous>,
    /// When stopping first, they may not exist until the old ones are gone.
    pub(super) new: Vec<Container>,
    pub(super) old: Vec<Container>,
    pub(super) jobs: Jobs,
    /// This command requests the policy's checks, because no rollout will.
    pub(super) runs_checks: bool,
}

impl Plan {
    pub(super) fn stops_first(&self) -> bool {
        self.order == Order::StopFirst
    }

    /// Returns false if all new containers run already.
    pub(super) fn needs_start(&self) -> bool {
        self.new.len() < self.replicas
            || !self.new.iter().all(Container::is_running)
            || (self.stops_first() && !self.old.is_empty())
    }
}
