//! Notices namespaces and versions whose nodes have stopped their heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;

use kenger_cluster::state::{NamespaceRecord, NodeRecord, State};
use kenger_types::problem::{Problem, Subject};
use kenger_types::{ServiceVersion, Share, Timestamp, reason};

/// Nodes that were removed because of missing heartbeats count as lost for this time.
const LOST_COUNTS_MS: u64 = 600_000;
/// Fewer nodes may fall silent together by chance.
const SILENT_MIN: u64 = 2;
/// Maximum number of versions that one problem names.
const NAMED_VERSIONS_MAX: usize = 3;

pub(super) fn problem(state: &State, namespace: &NamespaceRecord, now: Timestamp) -> Option<Problem> {
    let ns = &namespace.name;
    let (registered, online) = state.counts(namespace.id);
    let all = registered + lost_nodes(state, namespace, now).count() as u64;
    let silent = all - online;
    if silent == 0 {
        return None;
    }

    // If half of the nodes are silent, that is rarely their own fault.
    let (reason, remedy) = if silent >= SILENT_MIN && silent * 2 >= all {
        (reason::heartbeats_stopped(ns, silent, all), reason::check_heartbeats())
    } else {
        (reason::version_lost(ns, lost_versions(state, namespace, now)?), reason::check_process())
    };
    Some(Problem::new(Subject::Namespace, ns, reason, remedy))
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
