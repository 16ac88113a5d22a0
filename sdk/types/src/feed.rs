//! The change feed: the server-sent events of `GET /api/upstream/watch`.
//!
//! A stream begins with a `snapshot`, or continues after the revision that the client sent as
//! `Last-Event-ID`. The SSE `id` of an event is its revision. [`EventName`] lists the events.
//!
//! Changes of the configuration are revisions, too, but only `GET /api/config/watch` shows them. It has the same
//! events, without namespaces and nodes. Here, subscribers to all namespaces get a `change` without changes instead, so
//! that no revision is missing.
//!
//! The same holds for [resources](crate::resource), unless the subscriber names their kind in the header
//! [`RESOURCES`](crate::api::header::RESOURCES). Then snapshots and changes have them.
//!
//! # Silent nodes
//!
//! A node whose heartbeats are missing goes offline (`NodePut`) and is later deleted (`NodeDeleted`), both
//! with [`NodeCause::Expired`]. It may still serve (see [`crate::silence`]), so subscribers that route
//! traffic keep it as a *silent* node:
//!
//! - A snapshot lists all silent nodes in [`SnapshotEvent::silent`].
//! - `NodeDeleted` with the cause `Expired` turns a node into a silent node with its last values.
//! - `NodeDeleted` of a silent node with another cause removes it: an operator deleted it (`Deleted`), the
//!   service deregistered it (`Deregistered`), or its address was registered in another namespace
//!   (`Registered`).
//! - `NodeDeleted` of a silent node with the cause `Expired` means that the registry has forgotten the node,
//!   about a day after it was deleted. A gateway may keep it while it answers health checks.
//! - `NodePut` with the namespace, host and port of a silent node replaces it: the service has registered
//!   again, and the node has a new id.
//! - `NodePut` followed by `NodeDeleted` with the cause `Expired`, with the same id and in the same revision,
//!   updates a silent node: its weight, or the name of its namespace.
//! - `NamespaceDeleted` removes the silent nodes of the namespace.
//!
//! Apply all changes of a revision together. If they delete an address and put it again, the results of its
//! health checks stay valid.
//!
//! Subscribers that keep no silent nodes ignore a `NodeDeleted` with an unknown id.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::MemberAddress;
use crate::config::{ConfigChange, ConfigEntry};
use crate::resource::{Resource, ResourceKey};
use crate::rollout_options::RolloutOptions;
use crate::token::ReadablePrefixes;
use crate::{
    ClusterId, FeedDigest, Host, MemberId, Namespace, NamespaceId, NamespaceName, Node, NodeId, Port,
    Revision, ServiceVersion,
};

pub(crate) mod paths {
    /// `GET`: the [change feed](crate::feed).
    pub const WATCH: &str = "/api/upstream/watch";
}

/// The name of an event, which determines the type of its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventName {
    /// The whole state: [`SnapshotEvent`].
    Snapshot,
    /// The changes of one revision: [`ChangeEvent`].
    Change,
    /// A sign of life without changes: [`BookmarkEvent`].
    Bookmark,
    /// The end of a stream because the leader changed: [`LeaderEvent`].
    Leader,
}

impl EventName {
    /// Returns the name as in the `event:` line.
    pub const fn as_str(self) -> &'static str {
        match self {
            EventName::Snapshot => "snapshot",
            EventName::Change => "change",
            EventName::Bookmark => "bookmark",
            EventName::Leader => "leader",
        }
    }

    /// Parses the name from an `event:` line. `None` means that a later version has added the event: ignore
    /// it.
    pub fn from_name(name: &str) -> Option<Self> {
        [EventName::Snapshot, EventName::Change, EventName::Bookmark, EventName::Leader]
            .into_iter()
            .find(|event| event.as_str() == name)
    }
}

/// The whole state at one revision, restricted to the subscriber's namespaces. Replaces everything received
/// before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
// Generated clients use this name.
#[schemars(rename = "SnapshotEventWithFeedExtension")]
#[non_exhaustive]
pub struct SnapshotEvent {
    /// The cluster that the member belongs to.
    pub cluster_id: ClusterId,
    /// The revision of the state. The next change has a higher one.
    pub revision: Revision,
    /// All namespaces, sorted by name.
    pub namespaces: Vec<Namespace>,
    /// All nodes, online and offline.
    pub nodes: Vec<Node>,
    /// All silent nodes with their last values, sorted by namespace, host and port. See the
    /// [module documentation](self#silent-nodes).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<Node>,
    /// Earlier clusters that this one has replaced (`kengerctl cluster replaces`). Their gateways follow this
    /// one, and keep nodes that have not registered here yet as silent nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<ClusterId>,
    /// All configuration entries, sorted by key. Only in the feed of the configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub config: Vec<ConfigEntry>,
    /// Completes each [`Namespace`] in the event. One without an entry has the defaults from this revision on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub namespace_extensions: NamespaceExtensions,
    /// All resources of the subscribed kinds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<Resource>,
    /// Those of the event's nodes that are static, and so send no heartbeats.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub static_nodes: BTreeSet<NodeId>,
    /// In a snapshot of the configuration, the keys to which the token limits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readable_prefixes: Option<ReadablePrefixes>,
}

impl SnapshotEvent {
    /// Returns a snapshot without silent nodes, of a cluster that has replaced no other.
    pub const fn new(
        cluster_id: ClusterId,
        revision: Revision,
        namespaces: Vec<Namespace>,
        nodes: Vec<Node>,
    ) -> Self {
        Self {
            cluster_id,
            revision,
            namespaces,
            nodes,
            silent: Vec::new(),
            replaces: Vec::new(),
            config: Vec::new(),
            namespace_extensions: BTreeMap::new(),
            resources: Vec::new(),
            static_nodes: BTreeSet::new(),
            readable_prefixes: None,
        }
    }
}

/// All changes of one revision. Apply them together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
// Generated clients use this name.
#[schemars(rename = "ChangeEventWithFeedExtension")]
#[non_exhaustive]
pub struct ChangeEvent {
    /// The revision after the changes.
    pub revision: Revision,
    /// The changes, in the order in which they must be applied.
    pub changes: Vec<Change>,
    /// The changes of the configuration. Only in its feed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub config: Vec<ConfigChange>,
    /// Completes each [`Namespace`] in the event. One without an entry has the defaults from this revision on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub namespace_extensions: NamespaceExtensions,
    /// The created and changed resources of the subscribed kinds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<Resource>,
    /// The deleted resources, also along with their namespace. None of them is in `resources`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted_resources: Vec<ResourceKey>,
    /// Those of the event's nodes that are static, and so send no heartbeats.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub static_nodes: BTreeSet<NodeId>,
}

impl ChangeEvent {
    /// Returns an event with only these changes of namespaces and nodes.
    pub const fn new(revision: Revision, changes: Vec<Change>) -> Self {
        Self {
            revision,
            changes,
            config: Vec::new(),
            namespace_extensions: BTreeMap::new(),
            resources: Vec::new(),
            deleted_resources: Vec::new(),
            static_nodes: BTreeSet::new(),
        }
    }
}

/// The extensions in an event, by the name of their namespace.
pub type NamespaceExtensions = BTreeMap<NamespaceName, NamespaceExtension>;

/// Collects the extensions for an event, and omits those that have only defaults.
pub fn namespace_extensions(
    entries: impl IntoIterator<Item = (NamespaceName, NamespaceExtension)>,
) -> NamespaceExtensions {
    entries.into_iter().filter(|(_, extension)| *extension != NamespaceExtension::default()).collect()
}

/// The properties of a [`Namespace`] that only the feed has. They change only together with its `mod_revision`, so the
/// [`FeedDigest`] covers them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct NamespaceExtension {
    /// The options of [`Namespace::rollout`].
    pub rollout_options: RolloutOptions,
    /// The versions without a share whose latest rollout was rolled back or aborted. They must get no write.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected_versions: Vec<ServiceVersion>,
}

impl NamespaceExtension {
    /// Returns whether this is one of the [rejected versions](Self::rejected_versions).
    pub fn rejects(&self, version: &str) -> bool {
        self.rejected_versions.iter().any(|rejected| rejected.as_str() == version)
    }
}

/// Reports the feed's position and the leader when there are no changes. Each stream has one at its start
/// (after the snapshot, if there is one), and then one every five seconds without another event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
// Generated clients use this name.
#[schemars(rename = "BookmarkEventWithBookmarkExtension")]
#[non_exhaustive]
pub struct BookmarkEvent {
    /// The cluster that the member belongs to.
    pub cluster_id: ClusterId,
    /// All changes up to this revision have been sent.
    pub revision: Revision,
    /// The member that sends the stream.
    pub member_id: MemberId,
    /// The leader, if the member knows one.
    pub leader: Option<MemberAddress>,
    /// Gateways shall report at once ([`GatewayReport`](crate::gateway::GatewayReport)), because a client waits for
    /// the revision.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_report: bool,
    /// The digest of all namespaces and nodes that the subscriber must have at this revision. If it has others, it has missed
    /// a change, and should request a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<FeedDigest>,
    /// As [`BookmarkEvent::digest`], for the subscribed resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_digest: Option<FeedDigest>,
    /// As [`SnapshotEvent::readable_prefixes`], if a stream begins with this bookmark instead of a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readable_prefixes: Option<ReadablePrefixes>,
}

impl BookmarkEvent {
    /// Returns a bookmark without digests.
    pub fn new(
        cluster_id: ClusterId,
        revision: Revision,
        member_id: MemberId,
        leader: Option<MemberAddress>,
    ) -> Self {
        Self {
            cluster_id,
            revision,
            member_id,
            leader,
            wants_report: false,
            digest: None,
            resource_digest: None,
            readable_prefixes: None,
        }
    }

    /// Returns true if the member that sends the stream is the leader.
    pub fn is_from_leader(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.id == self.member_id)
    }
}

/// The last event of a stream: the member has lost its leader, or is not the leader any more. Connect again,
/// to the new leader if one is given.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LeaderEvent {
    /// The cluster that the member belongs to.
    pub cluster_id: ClusterId,
    /// The reason, for people.
    pub reason: String,
    /// The new leader, if the member knows it.
    pub leader: Option<MemberAddress>,
}

impl LeaderEvent {
    /// Returns the event that ends a stream for this reason.
    pub fn new(cluster_id: ClusterId, reason: String, leader: Option<MemberAddress>) -> Self {
        Self { cluster_id, reason, leader }
    }
}

/// One change to a namespace or a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Change {
    /// A namespace was created or changed.
    NamespacePut {
        /// The namespace after the change.
        namespace: Namespace,
    },
    /// A namespace was deleted, and all its nodes with it.
    NamespaceDeleted {
        /// The namespace's id.
        id: NamespaceId,
        /// The namespace's last name.
        name: NamespaceName,
    },
    /// A node was created or changed.
    NodePut {
        /// The reason of the change.
        cause: NodeCause,
        /// The node after the change.
        node: Node,
    },
    /// A node was removed.
    NodeDeleted {
        /// The reason of the removal.
        cause: NodeCause,
        /// The node's id.
        id: NodeId,
        /// The node's namespace.
        ns: NamespaceName,
        /// The node's host.
        host: Host,
        /// The node's port.
        port: Port,
    },
}

impl Change {
    /// Returns the name of the namespace that the change belongs to; filters compare it.
    pub fn namespace(&self) -> &NamespaceName {
        match self {
            Change::NamespacePut { namespace } => &namespace.name,
            Change::NamespaceDeleted { name, .. } => name,
            Change::NodePut { node, .. } => &node.ns,
            Change::NodeDeleted { ns, .. } => ns,
        }
    }
}

/// The reason why a node changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeCause {
    /// The service registered the node, for the first time or with other values.
    Registered,
    /// The service deregistered the node.
    Deregistered,
    /// An operator set or removed the node's weight.
    Weight,
    /// An operator changed the node, or it is draining.
    Updated,
    /// An operator deleted the node.
    Deleted,
    /// Heartbeats were missing. The node went offline, or was deleted later.
    Expired,
    /// A heartbeat brought the node back online.
    Returned,
    /// The node's namespace was renamed.
    NamespaceRenamed,
}
