//! Describes a namespace for the registry and the admin API.

use std::collections::BTreeSet;

use kenger_types::gateway::{
    BadUsers, DrainingNode, IneffectiveCheck, NamespaceTraffic, NodeUse, StepTraffic,
};
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::Rollout;
use kenger_types::step_report::{StepReport, VersionHealth};
use kenger_types::{NodeId, ServiceVersion};

use super::ServedNamespace;
use crate::clock::{unix_now, unix_seconds};
use crate::routing::tables::target::{NodeHealth, Target};
use crate::routing::versions::choice::RoutingSplit;

/// Untested paths are watched for this long after a rollout.
const WATCH_SECONDS: u32 = 3_600;

impl ServedNamespace {
    pub(in crate::routing) fn ineffective_checks(&self) -> &BTreeSet<IneffectiveCheck> {
        &self.ineffective_checks
    }

    /// Returns the draining nodes that are still in use.
    pub(in crate::routing) fn draining(&self) -> impl Iterator<Item = DrainingNode> {
        let draining = self.draining.iter().filter_map(|address| self.targets.get(address));
        let state = |target: &Target| DrainingNode {
            id: target.node.id,
            in_flight: target.endpoint.in_flight(),
            needed: target.is_serving(),
        };
        draining.map(state).filter(|node| node.in_flight > 0 || node.needed)
    }

    /// Returns the nodes that are not fit to serve, and those with requests in flight.
    pub(in crate::routing) fn node_uses(&self) -> impl Iterator<Item = (NodeUse, Option<Reason>)> {
        self.targets.values().filter_map(|target| target.node_use(&self.strict_versions))
    }

    pub(in crate::routing) fn lost_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.targets.values().filter(|target| target.seems_gone()).map(|target| target.node.id)
    }

    /// Returns the requests since the start, by the version of the nodes.
    pub(in crate::routing) fn traffic(&self) -> NamespaceTraffic {
        let traffic = self.versions.traffic(&self.table.traffic);
        let step = self.step.as_ref().map(|step| {
            let users = |version: &str| match self.split.as_ref().is_some_and(RoutingSplit::counts_users) {
                true => self.versions.bad_users(version, &self.table.traffic),
                false => BadUsers::default(),
            };
            let has_stopped = self.local_stop().is_some();
            StepTraffic { has_stopped, ..step.traffic(&traffic.versions, users) }
        });
        NamespaceTraffic { step, ..traffic }
    }

    /// Returns the outcomes of the active rollout's requests.
    pub(in crate::routing) fn step_report(&self) -> Option<StepReport> {
        let step = self.step.as_ref()?;
        let mut report = step.report();
        report.canary_health = self.version_health(&step.active.rollout.to);
        report.stable_health = self.version_health(&step.active.rollout.from);
        if let Some(stop) = self.local_stop() {
            report.set_stopped(reason::legacy::resolve(&stop.reason, stop.coded_reason.as_ref()));
        }
        Some(report)
    }

    /// Describes a path that the last rollout could not test, and that fails since.
    pub(in crate::routing) fn regression(&self) -> Option<Reason> {
        let is_recent =
            |rollout: &Rollout| unix_now().abs_diff(unix_seconds(rollout.changed_at)) < WATCH_SECONDS;
        let (rollout, options) = self.completed.as_ref().filter(|(rollout, _)| is_recent(rollout))?;
        kenger_judge::regression(&self.table.history.lock().paths, rollout, options)
    }

    fn version_health(&self, version: &ServiceVersion) -> VersionHealth {
        let mut health = VersionHealth::default();
        for target in self.targets.values().filter(|target| target.version_name() == version.as_str()) {
            match target.problem(&self.strict_versions, &self.health) {
                None => health.healthy += 1,
                Some(problem) if health.problem.is_none() => {
                    health.set_problem(reason::at_node(&target.endpoint.authority, problem));
                }
                Some(_) => {}
            }
        }
        health
    }

    /// Returns the health of all nodes except lost ones.
    pub(in crate::routing) fn node_healths(&self) -> Vec<NodeHealth> {
        let shown = self.targets.values().filter(|target| !target.is_lost());
        shown
            .map(|target| target.node_health(&self.strict_versions, self.split.as_ref(), &self.health))
            .collect()
    }
}
