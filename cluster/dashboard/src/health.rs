//! What the gateways report about single nodes. The registry itself knows only their heartbeats.

use std::collections::{BTreeMap, HashMap};

use kenger_types::gateway::{Gateway, GatewayStatus, WithDiagnostics};
use kenger_types::limits::REPORT_MAX_NODES;
use kenger_types::reason::code;
use kenger_types::{NamespaceName, NodeId, Reason, Revision};

/// Whether a node that sends heartbeats is fit to serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    Passing,
    /// No gateway that reports has checked the node.
    Unknown,
    /// `reason` is that of the first of the gateways that find the node unfit.
    Failing {
        reason: Reason,
        gateways: usize,
    },
}

/// The sum of the reports of all gateways. The default knows nothing.
#[derive(Debug, Default)]
pub struct NodeReports {
    /// The nodes that a gateway does not find passing.
    doubts: HashMap<NodeId, Health>,
    in_flight: HashMap<NodeId, u64>,
    /// Otherwise, a node that is not in `in_flight` may have had no room in a report.
    has_all_in_flight: bool,
    /// The namespaces whose failing nodes are all listed, each with the latest revision that a gateway has checked.
    checked: BTreeMap<NamespaceName, Revision>,
}

impl NodeReports {
    pub fn new(gateways: &[WithDiagnostics<Gateway>]) -> Self {
        let reporting = || gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Reporting);
        let has_all_in_flight =
            reporting().next().is_some() && reporting().all(|gateway| gateway.nodes.len() < REPORT_MAX_NODES);

        let mut reports = Self { has_all_in_flight, ..Self::default() };
        reporting().for_each(|gateway| reports.add(gateway));
        reports
    }

    fn add(&mut self, gateway: &WithDiagnostics<Gateway>) {
        for node in &gateway.nodes {
            let in_flight = self.in_flight.entry(node.id).or_default();
            *in_flight = in_flight.saturating_add(node.in_flight);

            let Some(reason) = gateway.diagnostics.problem(node) else { continue };
            match self.doubts.entry(node.id).or_insert(Health::Unknown) {
                _ if reason.code() == code::not_checked_yet => {}
                Health::Failing { gateways, .. } => *gateways += 1,
                health => *health = Health::Failing { reason, gateways: 1 },
            }
        }

        // A report lists the nodes with a problem first.
        if gateway.nodes.iter().filter(|node| node.problem.is_some()).count() < REPORT_MAX_NODES {
            for name in gateway.namespaces.keys() {
                let revision = self.checked.entry(name.clone()).or_insert(gateway.revision);
                *revision = gateway.revision.max(*revision);
            }
        }
    }

    /// `registered`: the revision that has created the node, if that is known. Earlier reports say nothing about it.
    pub fn health(&self, ns: &NamespaceName, id: NodeId, registered: Option<Revision>) -> &Health {
        let is_checked = self.checked.get(ns).is_some_and(|checked| registered <= Some(*checked));
        self.doubts.get(&id).unwrap_or(if is_checked { &Health::Passing } else { &Health::Unknown })
    }

    /// Returns the nodes that some gateway finds unfit.
    pub fn failing(&self) -> impl Iterator<Item = NodeId> {
        self.doubts.iter().filter(|(_, health)| matches!(health, Health::Failing { .. })).map(|(id, _)| *id)
    }

    /// Returns the number of a node's requests in flight; `None` if it is unknown.
    pub fn in_flight(&self, id: NodeId) -> Option<u64> {
        self.in_flight.get(&id).copied().or(self.has_all_in_flight.then_some(0))
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::gateway::{NamespaceTraffic, NodeUse};
    use kenger_types::reason;

    use super::*;

    /// Returns a gateway for `web` at revision 5, which reports a problem for each of the nodes from 1 on.
    fn gateway(status: GatewayStatus, problems: &[Reason]) -> WithDiagnostics<Gateway> {
        let mut gateway = WithDiagnostics::from(Gateway::new("edge".parse().unwrap(), status, Revision(5)));
        gateway.inner.namespaces.insert("web".parse().unwrap(), NamespaceTraffic::default());
        for (id, problem) in (1..).map(NodeId).zip(problems) {
            gateway.inner.nodes.push(NodeUse { id, in_flight: 0, problem: Some(problem.to_string()) });
            gateway.diagnostics.coded_problems.insert(id, problem.clone());
        }
        gateway
    }

    fn health(reports: &NodeReports, ns: &str, id: u64, registered: u64) -> Health {
        reports.health(&ns.parse().unwrap(), NodeId(id), Some(Revision(registered))).clone()
    }

    #[test]
    fn a_node_passes_only_if_a_gateway_has_checked_it() {
        let problems = [reason::node_unreachable(), reason::not_checked_yet()];
        let reporting = gateway(GatewayStatus::Reporting, &problems);
        let reports = NodeReports::new(&[reporting.clone(), reporting]);

        let failing = Health::Failing { reason: reason::node_unreachable(), gateways: 2 };
        assert_eq!(health(&reports, "web", 1, 5), failing);
        assert_eq!(health(&reports, "web", 2, 5), Health::Unknown);
        assert_eq!(health(&reports, "web", 3, 5), Health::Passing);
        assert_eq!(health(&reports, "web", 3, 6), Health::Unknown, "it is newer than the report");
        assert_eq!(health(&reports, "other", 4, 5), Health::Unknown);

        let silent = NodeReports::new(&[gateway(GatewayStatus::Silent, &problems)]);
        assert_eq!([1, 3].map(|id| health(&silent, "web", id, 5)), [Health::Unknown, Health::Unknown]);
    }

    #[test]
    fn a_report_that_is_full_of_failures_vouches_for_no_node() {
        let problems = vec![reason::node_unreachable(); REPORT_MAX_NODES];
        let reports = NodeReports::new(&[gateway(GatewayStatus::Reporting, &problems)]);
        assert_eq!(health(&reports, "web", 1_000, 5), Health::Unknown);
    }
}
