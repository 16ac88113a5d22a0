//! What the leader knows about one service in a rollout at one moment.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::rollout::Rollout;
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::step_report::StepReport;
use kenger_types::{HealthPath, NamespaceName, NodeId, ProcessId};

#[derive(Debug, Clone)]
pub struct OnlineNode {
    pub id: NodeId,
    /// Stays the same when the node registers again, unlike the id.
    pub address: String,
    pub weight: u64,
}

/// The recent reports about the rollout of a namespace.
#[derive(Debug, Default)]
pub struct StepReports {
    /// Those of gateways.
    pub steps: Vec<(ProcessId, StepReport)>,
    /// The sum of all direct callers, if any can report. It says nothing about the health of nodes.
    pub calls: Option<StepReport>,
    /// A new node of the canary has refused direct calls, which does not count yet.
    pub is_canary_starting: bool,
    /// For how long direct callers have kept failing to connect to a node of the canary, if they still do.
    pub canary_unreachable_seconds: Option<u32>,
    /// Direct calls have blocked the rollout, and their sums are lost.
    pub has_lost_calls: bool,
    /// Some direct callers report nothing.
    pub has_unreported_calls: bool,
    /// The number of gateways that find a node unhealthy.
    pub unhealthy: BTreeMap<NodeId, u32>,
    /// Gateways that have reported in the last seconds.
    pub reporting: u32,
    /// Gateways whose reports have stopped recently.
    pub silent: u32,
    /// Clients that route traffic but cannot report.
    pub unable: u32,
}

#[derive(Debug)]
pub struct Observation<'a> {
    pub name: &'a NamespaceName,
    pub rollout: &'a Rollout,
    pub options: &'a RolloutOptions,
    /// The split has a sticky key.
    pub is_sticky: bool,
    /// The policy of the namespace has automatic rollouts.
    pub is_auto: bool,
    pub reports: StepReports,
    pub canary: Vec<OnlineNode>,
    pub stable: Vec<OnlineNode>,
    /// The paths of the nodes' health checks.
    pub health_paths: BTreeSet<&'a HealthPath>,
    /// For this long, a version that is absent counts as starting, as after a reboot. Zero if it may have crashed.
    pub canary_start_seconds: u32,
    pub stable_start_seconds: u32,
}

impl Observation<'_> {
    /// Removes and returns the reports about the current step.
    pub(crate) fn take_steps(&mut self) -> Vec<(ProcessId, StepReport)> {
        let mut steps = std::mem::take(&mut self.reports.steps);
        steps.retain(|(_, report)| is_current(report, self.rollout));
        steps
    }

    /// Returns the nodes that at least half of the gateways find healthy.
    pub(crate) fn healthy<'a>(&self, nodes: &'a [OnlineNode]) -> impl Iterator<Item = &'a OnlineNode> {
        let StepReports { unhealthy, reporting, .. } = &self.reports;
        nodes.iter().filter(|node| unhealthy.get(&node.id).is_none_or(|gateways| 2 * gateways <= *reporting))
    }

    /// Returns whether at least half of the nodes are unhealthy.
    pub(crate) fn is_ailing(&self, nodes: &[OnlineNode]) -> bool {
        2 * self.healthy(nodes).count() <= nodes.len()
    }
}

pub(crate) fn is_current(report: &StepReport, rollout: &Rollout) -> bool {
    (report.rollout, report.step) == (rollout.id, rollout.step)
}
