//! Summarizes a namespace and its nodes for the dashboard.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use kenger_cluster::state::audit::{AuditRecord, Delta, Value};
use kenger_cluster::state::{NamespaceKey, NamespaceRecord, NodeRecord, Rejection, State as Registry};
use kenger_page::{Figures, Health, ListedNode, RolloutEvent, Service, VersionNodes};
use kenger_types::{NamespaceName, NodeStatus, Timestamp};

use crate::access::Caller;
use crate::error::HttpError;
use crate::operations::rollout::Accounts;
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

/// The registry's state together with the reports of the gateways, as one caller sees them.
#[derive(Clone, Copy)]
pub(super) struct Services<'a> {
    pub(super) state: &'a Registry,
    pub(super) caller: &'a Caller,
    pub(super) figures: &'a Figures,
    pub(super) now: Timestamp,
}

impl<'a> Services<'a> {
    /// Returns a namespace with the numbers of its nodes.
    pub(super) fn service(self, record: &NamespaceRecord) -> Service {
        let mut counts: HashMap<&str, VersionNodes> = HashMap::new();
        for (node, is_lost) in self.records(record) {
            counts
                .entry(node.metadata.version().unwrap_or_default())
                .or_default()
                .add(self.count(node, is_lost));
        }

        let more_versions = counts.len().saturating_sub(VERSIONS_MAX);
        let mut largest: Vec<_> = counts.into_iter().collect();
        largest.sort_by_key(|(version, nodes)| (Reverse((nodes.online, nodes.all)), *version));
        let versions =
            largest.into_iter().take(VERSIONS_MAX).map(|(version, nodes)| (version.to_owned(), nodes));
        let released_with = record.active_rollout().into_iter().flat_map(|rollout| &rollout.with);
        Service {
            namespace: record.view(),
            may_steer: released_with.chain([&record.name]).all(|name| self.caller.may_write(name)),
            rollout_details: is_flagged(record, self.now).then(|| {
                Accounts::new(self.state, self.caller, &self.figures.rollouts, &[record]).details(record)
            }),
            versions: versions.collect(),
            more_versions,
            nodes: self.counts(record),
            events: Vec::new(),
        }
    }

    /// As [`Self::service`], with the events of the namespace's rollouts.
    pub(super) fn with_events(self, record: &NamespaceRecord) -> Service {
        let Some(oldest) = record.rollouts.first() else { return self.service(record) };
        let event = |entry: &AuditRecord, delta: &Delta| match &delta.after {
            Some(Value::Rollout { to, state, share, .. }) if delta.target.ns_id == Some(record.id) => {
                Some(RolloutEvent {
                    at: Timestamp::from_unix_ms(entry.at_ms),
                    to: to.clone(),
                    state: *state,
                    share: *share,
                })
            }
            _ => None,
        };

        let entries =
            self.state.audit().records().take_while(|entry| entry.revision.is_none_or(|it| it >= oldest.id));
        let events = entries.flat_map(|entry| entry.deltas.iter().filter_map(|delta| event(entry, delta)));
        let mut events: Vec<_> = events.take(EVENTS_MAX).collect();
        events.reverse();
        Service { events, ..self.service(record) }
    }

    /// Counts the nodes of all versions.
    pub(super) fn counts(self, record: &NamespaceRecord) -> VersionNodes {
        let mut sum = VersionNodes::default();
        self.records(record).for_each(|(node, is_lost)| sum.add(self.count(node, is_lost)));
        sum
    }

    /// Returns the nodes that [`Self::counts`] counts.
    pub(super) fn nodes(self, record: &'a NamespaceRecord) -> impl Iterator<Item = ListedNode> {
        let is_writable = self.caller.may_write(&record.name);
        self.records(record).map(move |(stored, is_lost)| {
            let node = self.state.node_view(stored);
            let version = node.metadata.version().unwrap_or_default();
            ListedNode {
                is_static: stored.is_static,
                is_not_serving: stored.declared.is_not_serving,
                in_flight: self.figures.node_reports.in_flight(node.id),
                health: self.health(stored).clone(),
                is_lost,
                serves_without_share: node.held && self.figures.has_requests(&node.ns, version),
                is_writable,
                node,
            }
        })
    }

    /// Returns the registered nodes with `false`, and those that were lost recently with `true`.
    fn records(self, record: &NamespaceRecord) -> impl Iterator<Item = (&'a Arc<NodeRecord>, bool)> {
        let lost = lost_nodes(self.state, record, self.now).map(|node| (node, true));
        self.state.nodes_of(record.id).map(|node| (node, false)).chain(lost)
    }

    fn count(self, node: &NodeRecord, is_lost: bool) -> VersionNodes {
        let registered = VersionNodes { all: 1, ..VersionNodes::default() };
        match self.health(node) {
            _ if is_lost => VersionNodes { lost: 1, ..VersionNodes::default() },
            _ if node.status == NodeStatus::Offline => registered,
            Health::Failing { .. } => VersionNodes { failing: 1, ..registered },
            Health::Unknown => VersionNodes { online: 1, unknown: 1, ..registered },
            Health::Passing => VersionNodes { online: 1, ..registered },
        }
    }

    fn health(self, node: &NodeRecord) -> &'a Health {
        let is_unchanged = node.created_at_ms == node.updated_at_ms;
        self.figures.node_reports.health(&node.ns, node.id, is_unchanged.then_some(node.mod_revision))
    }
}

/// Returns true if the namespace has a rollout that is active or has just ended.
pub(super) fn is_flagged(record: &NamespaceRecord, now: Timestamp) -> bool {
    record.rollouts.last().is_some_and(|rollout| kenger_page::is_current(rollout, now))
}
