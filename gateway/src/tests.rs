//! Test data for the unit tests of several modules.

use kenger_testkit::with;
use kenger_types::feed::{Change, ChangeEvent, NodeCause, SnapshotEvent};
use kenger_types::rollout::{Evidence, Rollout, RolloutSettings, RolloutState, Steps};
use kenger_types::{ClusterId, Namespace, NamespaceId, Node, NodeId, Revision, Share, Timestamp};

pub(crate) const CLUSTER: ClusterId = ClusterId(7);

/// Returns a namespace with the default health path. Its id is derived from its name.
pub(crate) fn namespace(name: &str) -> Namespace {
    let id = NamespaceId(name.bytes().map(u64::from).sum());
    Namespace::new(id, name.parse().unwrap(), Timestamp::from_unix_ms(1_000), Revision(1))
}

/// Returns an online node on the loopback interface. Its id is its port.
pub(crate) fn node(ns: &str, port: u16, weight: u16) -> Node {
    let weight = i64::from(weight).try_into().unwrap();
    let (id, port) = (NodeId(port.into()), i64::from(port).try_into().unwrap());
    let (ns, host) = (ns.parse().unwrap(), "127.0.0.1".parse().unwrap());
    with!(
        Node::new(id, ns, host, port, Timestamp::from_unix_ms(1_000), Revision(1)),
        weight = weight,
        registered_weight = weight,
        updated_at = Timestamp::from_unix_ms(2_000)
    )
}

/// Returns a snapshot of [`CLUSTER`].
pub(crate) fn snapshot(revision: u64, namespaces: &[&str], nodes: Vec<Node>) -> SnapshotEvent {
    let namespaces = namespaces.iter().map(|name| namespace(name)).collect();
    SnapshotEvent::new(CLUSTER, Revision(revision), namespaces, nodes)
}

pub(crate) fn change(revision: u64, changes: Vec<Change>) -> ChangeEvent {
    ChangeEvent::new(Revision(revision), changes)
}

/// Returns the change by which a node is registered or updated.
pub(crate) fn put(node: Node) -> Change {
    Change::NodePut { cause: NodeCause::Registered, node }
}

/// Returns the change by which a node deregisters.
pub(crate) fn deleted(node: &Node) -> Change {
    Change::NodeDeleted {
        cause: NodeCause::Deregistered,
        id: node.id,
        ns: node.ns.clone(),
        host: node.host.clone(),
        port: node.port,
    }
}

/// Returns a running rollout with the id 7.
pub(crate) fn rollout(from: &str, to: &str) -> Rollout {
    Rollout {
        id: Revision(7),
        with: Vec::new(),
        from: from.parse().unwrap(),
        to: to.parse().unwrap(),
        steps: Steps::default(),
        settings: RolloutSettings::default(),
        by: String::new(),
        state: RolloutState::Running,
        step: 1,
        share: Share::NONE,
        reason: String::new(),
        evidence: Evidence::default(),
        started_at: Timestamp::from_unix_ms(0),
        changed_at: Timestamp::from_unix_ms(0),
    }
}
