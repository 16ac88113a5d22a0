//! Summarizes a namespace and its nodes for the dashboard.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use kenger_cluster::state::audit::{AuditRecord, Delta, Value};
use kenger_cluster::state::{NamespaceKey, NamespaceRecord, NodeRecord, Rejection, State as Registry};
use kenger_page::{Figures, RolloutEvent, Service, VersionNodes};
use kenger_types::gateway::{Diagnostics, GatewayStatus, NodeUse};
use kenger_types::limits::REPORT_MAX_NODES;
use kenger_types::{NamespaceName, NodeId, NodeStatus, Timestamp};

use crate::error::HttpError;
use crate::problems::lost_nodes;

/// Versions of a namespace, those with the most nodes.
const VERSIONS_MAX: usize = 20;
const EVENTS_MAX: usize = 100;

pub(super) fn find<'a>(
    state: &'a Registry,
    name: &NamespaceName,
) -> Result<&'a Arc<NamespaceRecord>, HttpError> {
    let missing = || Rejection::NamespaceNotFound(NamespaceKey::Name(name.clone()));
    state.namespace(name).ok_or_else(|| missing().into())
}

/// Returns a namespace with the numbers of its nodes.
pub(super) fn service(state: &Registry, record: &NamespaceRecord, now: Timestamp) -> Service {
    let mut counts: HashMap<&str, VersionNodes> = HashMap::new();
    for node in state.nodes_of(record.id) {
        let nodes = counts.entry(node.metadata.version().unwrap_or_default()).or_default();
        nodes.all += 1;
        nodes.online += u64::from(node.status == NodeStatus::Online);
    }
    for node in lost_nodes(state, record, now) {
        counts.entry(node.metadata.version().unwrap_or_default()).or_default().lost += 1;
    }
    let nodes = counts.values().fold(VersionNodes::default(), |sum, it| VersionNodes {
        all: sum.all + it.all,
        online: sum.online + it.online,
        lost: sum.lost + it.lost,
    });
    let more_versions = counts.len().saturating_sub(VERSIONS_MAX);
    let mut largest: Vec<_> = counts.into_iter().collect();
    largest.sort_by_key(|(version, nodes)| (Reverse((nodes.online, nodes.all)), *version));
    let versions = largest.into_iter().take(VERSIONS_MAX).map(|(version, nodes)| (version.to_owned(), nodes));
    Service {
        namespace: record.view(),
        rollout_reason: record.rollouts.last().and_then(|rollout| record.rollout_reason(rollout)),
        versions: versions.collect(),
        more_versions,
        nodes,
        events: Vec::new(),
    }
}

/// As [`service`], with the events of the namespace's rollouts.
pub(super) fn service_with_events(state: &Registry, record: &NamespaceRecord, now: Timestamp) -> Service {
    let Some(oldest) = record.rollouts.first() else { return service(state, record, now) };
    let event = |entry: &AuditRecord, delta: &Delta| match &delta.after {
        Some(Value::Rollout { id, to, state, step, share, .. }) if delta.target.ns_id == Some(record.id) => {
            Some(RolloutEvent {
                at: Timestamp::from_unix_ms(entry.at_ms),
                rollout: *id,
                to: to.clone(),
                state: *state,
                step: *step,
                share: *share,
            })
        }
        _ => None,
    };

    let entries = state.audit().records().take_while(|entry| entry.revision.is_none_or(|it| it >= oldest.id));
    let events = entries.flat_map(|entry| entry.deltas.iter().filter_map(|delta| event(entry, delta)));
    let mut events: Vec<_> = events.take(EVENTS_MAX).collect();
    events.reverse();
    Service { events, ..service(state, record, now) }
}

/// Returns true if the namespace has a rollout that is active or has just ended.
pub(super) fn is_flagged(record: &NamespaceRecord, now: Timestamp) -> bool {
    record.rollouts.last().is_some_and(|rollout| kenger_page::is_current(rollout, now))
}

pub(super) fn matches(node: &NodeRecord, search: &str) -> bool {
    let contains = |text: &str| text.to_lowercase().contains(search);
    search.is_empty()
        || contains(&node.host.authority(node.port))
        || contains(node.metadata.version().unwrap_or_default())
        || node.zone.as_ref().is_some_and(|zone| contains(zone.as_str()))
        || contains(&node.status.to_string())
        || (node.is_static && contains("static"))
}

/// What all gateways report about one node.
#[derive(Default)]
pub(super) struct NodeFigures<'a> {
    pub(super) in_flight: u64,
    /// One report for each gateway that finds a problem.
    pub(super) problems: Vec<(&'a Diagnostics, &'a NodeUse)>,
}

/// Adds up the reports of all gateways about single nodes. Returns false if some nodes had no place in a report.
pub(super) fn node_uses(figures: &Figures) -> (HashMap<NodeId, NodeFigures<'_>>, bool) {
    let mut uses = HashMap::<NodeId, NodeFigures<'_>>::new();
    if !figures.are_gateways_current {
        return (uses, false);
    }

    let mut are_complete = figures.rates.is_some();
    for gateway in figures.gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Reporting) {
        are_complete &= gateway.nodes.len() < REPORT_MAX_NODES;
        for node in &gateway.nodes {
            let sum = uses.entry(node.id).or_default();
            sum.in_flight += node.in_flight;
            if node.problem.is_some() {
                sum.problems.push((&gateway.diagnostics, node));
            }
        }
    }
    (uses, are_complete)
}
