//! Notices namespaces and versions whose nodes have stopped their heartbeats.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use kenger_cluster::state::{NamespaceRecord, NodeRecord, State};
use kenger_types::problem::{Problem, Subject};
use kenger_types::silence::{self, Peak};
use kenger_types::{NodeStatus, ServiceVersion, Share, Timestamp, reason};

/// Nodes that were removed because of missing heartbeats count as lost for this time.
const LOST_COUNTS_MS: u64 = 600_000;
/// Fewer nodes may fall silent together by chance.
const SILENT_MIN: u64 = 2;
/// Maximum number of versions that one problem names.
const NAMED_VERSIONS_MAX: usize = 3;

pub(super) fn problem(
    state: &State,
    namespace: &NamespaceRecord,
    default_ttl: Duration,
    now: Timestamp,
) -> Option<Problem> {
    let ns = &namespace.name;
    let (registered, online) = state.counts(namespace.id);
    if registered == online && lost_nodes(state, namespace, now).next().is_none() {
        return None;
    }

    // A node that another one has replaced is not missing.
    let nodes = state.nodes_of(namespace.id).chain(lost_nodes(state, namespace, now));
    let all = Peak::of(nodes.map(|node| (lifetime(node, default_ttl), 1))).weight;
    let silent = all - online;

    // If half of the nodes are silent, that is rarely their own fault.
    let (reason, remedy) = if silent >= SILENT_MIN && silent * 2 >= all {
        (reason::heartbeats_stopped(ns, silent, all), reason::check_heartbeats())
    } else {
        (reason::version_lost(ns, lost_versions(state, namespace, now)?), reason::check_process())
    };
    Some(Problem::new(Subject::Namespace, ns, reason, remedy))
}

/// Returns the time from the registration to the last heartbeat.
fn lifetime(node: &NodeRecord, default_ttl: Duration) -> RangeInclusive<u64> {
    if node.status == NodeStatus::Online {
        return node.created_at_ms..=u64::MAX;
    }

    let ttl_seconds = node.ttl_seconds.map_or(default_ttl.as_secs(), |ttl| ttl.get().into());
    silence::lifetime(node.created_at_ms, node.updated_at_ms, Some(ttl_seconds))
}

/// Names the versions that have a share, and whose last node has stopped its heartbeats.
fn lost_versions(state: &State, namespace: &NamespaceRecord, now: Timestamp) -> Option<String> {
    let online = state.version_weights(namespace.id);
    let split = namespace.split.as_ref();
    let nodes = state.nodes_of(namespace.id).chain(lost_nodes(state, namespace, now));
    let lost: BTreeSet<_> = nodes
        .map(|node| node.version())
        .filter(|version| !online.contains_key(version))
        .filter(|version| split.is_none_or(|split| split.shares.of(version.as_str()) > Share::NONE))
        .collect();

    let labels: Vec<_> = lost.iter().take(NAMED_VERSIONS_MAX).map(ServiceVersion::label).collect();
    (!labels.is_empty()).then(|| labels.join(", "))
}

/// Returns the nodes that were removed in the last minutes, because their heartbeats had stopped.
pub(crate) fn lost_nodes<'a>(
    state: &'a State,
    record: &NamespaceRecord,
    now: Timestamp,
) -> impl Iterator<Item = &'a Arc<NodeRecord>> {
    let is_recent =
        move |node: &&Arc<NodeRecord>| now.unix_ms().saturating_sub(node.updated_at_ms) < LOST_COUNTS_MS;
    state.expired_nodes_of(record.id).filter(is_recent)
}

#[cfg(test)]
mod tests {
    use kenger_cluster::state::{Command, NodeEpoch, NodeSpec, Proposal, Schema};
    use kenger_types::api::NodeAddress;

    use super::*;

    /// Takes the seconds at which each node registers and sends its last heartbeat. Returns the problem after ten minutes.
    fn problem_of(lives: &[(u64, Option<u64>)]) -> Option<String> {
        let mut state = State::default();
        state.apply(&Proposal::new(0, Command::Upgrade { schema: Schema::NEWEST })).result.unwrap();
        let mut events = Vec::new();
        for (port, (start, end)) in (1_i64..).zip(lives) {
            events.push((*start, port));
            events.extend(end.map(|end| (end + 30, port)));
        }
        events.sort_unstable();

        for (second, port) in events {
            let key = NodeAddress {
                ns: "web".parse().unwrap(),
                host: "h".parse().unwrap(),
                port: port.try_into().unwrap(),
            };
            let command = match state.node(&key.ns, &key.host, key.port) {
                Some(node) => Command::Expire {
                    offline: vec![NodeEpoch { id: node.id, epoch: node.epoch }],
                    delete: Vec::new(),
                },
                None => Command::Register {
                    key,
                    node: NodeSpec::default(),
                    create_namespace: true,
                    if_revision: None,
                },
            };
            state.apply(&Proposal::new(second * 1_000, command)).result.unwrap();
        }

        let now = Timestamp::from_unix_ms(600_000);
        let found = problem(&state, state.namespaces().next().unwrap(), Duration::from_secs(30), now)?;
        Some(found.reason.to_string())
    }

    #[test]
    fn nodes_that_were_replaced_are_not_missing() {
        let mut lives: Vec<_> = (0..65).map(|node| (node * 6, Some(node * 6 + 75))).collect();
        lives.extend((65..78).map(|node| (node * 6, None)));
        assert_eq!(problem_of(&lives), None);
        assert_eq!(problem_of(&[(0, Some(99)), (0, Some(99)), (100, None), (100, None)]), None);

        lives[70..].iter_mut().for_each(|(_, end)| *end = Some(500));
        assert!(problem_of(&lives).unwrap().starts_with("8 of 13 nodes"));
    }
}
