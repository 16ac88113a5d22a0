//! The commands that the Raft log carries.
//!
//! Commands are stored on disk and sent between members: [`since`] says how they gain a variant
//! or a field.

use std::collections::BTreeSet;
use std::sync::Arc;

use derive_more::Display;
use kenger_types::Reason;
use kenger_types::api::NodeAddress;
use kenger_types::config::ConfigValue;
use kenger_types::rollout::{Evidence, Replacement, RolloutSettings, RolloutState, Steps};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::split::{RequestKey, SplitRule};
use kenger_types::{
    ClusterId, ConfigId, ConfigKey, Description, HealthPath, Metadata, NamespaceId, NamespaceName, NodeId,
    Revision, ServiceVersion, Share, Shares, Timestamp, TtlSeconds, Weight, Zone,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::actor::Actor;
use crate::audit::{AuditEvent, Retention};
use crate::config_write::ConfigWrite;
use crate::outbox::EventId;
pub use crate::record::Declared;
use crate::record::{AddressClaim, NodeRecord};
use crate::resource::{self, ResourceWrite};
use crate::schema::Schema;
use crate::since;

/// A command with the time at which the leader proposed it, because `apply` reads no clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Display)]
#[display("{} at {proposed_at_ms}", command.name())]
pub struct Proposal {
    /// The leader's wall clock in milliseconds since 1970.
    pub proposed_at_ms: u64,
    pub command: Command,
    #[serde(with = "since::v4")]
    pub actor: Actor,
}

impl Proposal {
    /// Returns a proposal whose actor is unknown.
    pub const fn new(proposed_at_ms: u64, command: Command) -> Self {
        Self { proposed_at_ms, command, actor: Actor::Unknown }
    }

    /// Sets the actor.
    #[must_use]
    pub fn by(self, actor: Actor) -> Self {
        Self { actor, ..self }
    }
}

/// Identifies a namespace by number or by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NamespaceKey {
    Id(NamespaceId),
    Name(NamespaceName),
}

/// Changes a [`State`](crate::State); nothing else does.
///
/// `if_revision` is compare-and-set: the command is rejected unless the object's `mod_revision` equals it. The
/// value 0 requires that the object does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")] // Generates functions for the two impls below.
pub enum Command {
    /// Creates a namespace.
    AddNamespace { name: NamespaceName, description: Description, health_path: HealthPath },
    /// Changes the given properties of a namespace.
    UpdateNamespace {
        key: NamespaceKey,
        new_name: Option<NamespaceName>,
        description: Option<Description>,
        health_path: Option<HealthPath>,
        if_revision: Option<Revision>,
    },
    /// Deletes a namespace and its nodes.
    DeleteNamespace { key: NamespaceKey, if_revision: Option<Revision> },
    /// Registers a node, or replaces the declared properties of a registered node. The node is online afterwards
    /// and has a new epoch. An operator's weight stays.
    Register {
        key: NodeAddress,
        node: NodeSpec,
        /// Create the namespace if it does not exist.
        create_namespace: bool,
        if_revision: Option<Revision>,
    },
    /// Removes a node at the request of its service.
    Deregister { key: NodeAddress, if_revision: Option<Revision> },
    /// Sets the operator's weight, which overrides the declared weight; `None` removes it.
    SetWeight { key: NodeAddress, weight: Option<Weight>, if_revision: Option<Revision> },
    /// Changes the given properties of a node.
    UpdateNode { id: NodeId, patch: NodePatch, if_revision: Option<Revision> },
    /// Removes a node at the request of an operator.
    DeleteNode { id: NodeId, if_revision: Option<Revision> },
    /// Marks nodes offline, and deletes nodes that have been offline for long. Skips nodes that have another
    /// epoch by now: they have registered or returned since the leader decided the expiry.
    Expire { offline: Vec<NodeEpoch>, delete: Vec<NodeEpoch> },
    /// Brings nodes back online after a heartbeat. Each gets a new epoch.
    Return { nodes: Vec<NodeId> },
    /// Raises the schema of the state; a lower or equal schema changes nothing. The leader proposes it when
    /// every member knows `schema`. In a new cluster it must be the first command, because the revision starts
    /// at its `proposed_at_ms`.
    Upgrade { schema: Schema },
    /// Records that this cluster has replaced another one, so that the other cluster's gateways may follow it.
    ReplaceCluster { cluster_id: ClusterId },
    /// Marks a node as draining, or removes the mark. The next registration removes it, too.
    Drain { key: NodeAddress, is_draining: bool, if_revision: Option<Revision> },
    /// Adds a configuration entry.
    AddConfig {
        key: ConfigKey,
        value: ConfigValue,
        description: Description,
        #[serde(with = "since::v10")]
        is_secret: bool,
    },
    /// Changes a configuration entry. `None` keeps the description, or the mark of a secret.
    UpdateConfig {
        id: ConfigId,
        value: ConfigValue,
        description: Option<Description>,
        if_revision: Option<Revision>,
        #[serde(with = "since::v10")]
        is_secret: Option<bool>,
    },
    /// Deletes a configuration entry.
    DeleteConfig { id: ConfigId, if_revision: Option<Revision> },
    /// Changes nothing. All members compare their states at this entry of the log.
    Checkpoint,
    /// Divides the traffic of a namespace among versions of its nodes. `None` keeps a property.
    SetSplit {
        key: NamespaceKey,
        shares: Shares,
        sticky: Option<Option<RequestKey>>,
        rules: Option<Vec<SplitRule>>,
        if_revision: Option<Revision>,
    },
    /// Removes the split of a namespace.
    ClearSplit { key: NamespaceKey, if_revision: Option<Revision> },
    /// Begins a rollout of each of these services.
    StartRollout {
        services: Vec<Replacement>,
        steps: Steps,
        settings: RolloutSettings,
        /// The name of the client.
        by: String,
        /// Allow a version that was rolled back or aborted.
        again: bool,
        /// Abort the active rollout first.
        replace: bool,
        /// Concerns the first namespace.
        if_revision: Option<Revision>,
        #[serde(with = "crate::stored_options")]
        options: RolloutOptions,
        /// An operator returns to an earlier version.
        #[serde(with = "crate::since::v8")]
        is_rollback: bool,
    },
    /// Changes the active rollout of a namespace, and the others of its release.
    SteerRollout {
        key: NamespaceKey,
        /// The rollout as the leader saw it. If it has changed since, the command has no effect. `None` for the decisions of
        /// people, which always count.
        seen: Option<SeenRollout>,
        action: RolloutAction,
        reason: RolloutReason,
        /// The figures of these namespaces.
        evidence: Vec<(NamespaceId, Evidence)>,
    },
    /// Declares that members have a webhook. The first subscription discards the events before `since`; later ones
    /// have no effect.
    SubscribeEvents { since: Timestamp },
    /// Removes an event from the outbox, if it is still there.
    RemoveEvent { id: EventId },
    /// Puts and deletes resources atomically. Putting the stored spec or deleting a missing resource changes nothing.
    WriteResources {
        writes: Vec<ResourceWrite>,
        /// Create the namespaces that the resources belong to if they do not exist.
        create_namespaces: bool,
    },
    /// Restores the values from before a revision in the audit log, unless that would overwrite a later change.
    Undo { revision: Revision },
    /// Only adds an audit record.
    RecordEvent { event: AuditEvent, retention: Retention },
    /// Makes sure that a version which registers later gets no requests, also after the active rollout. If all versions get
    /// requests so far, the [stable one](crate::State::stable_version) gets them alone.
    HoldNewVersions {
        key: NamespaceKey,
        /// A version that is about to register. It becomes the stable one if there is none.
        first: Option<ServiceVersion>,
    },
    /// Replaces what a node has declared about itself. Unlike a registration, it keeps the node's lease and draining mark.
    Declare { key: NodeAddress, declared: Declared, if_revision: Option<Revision> },
    /// Removes an offline or expired node whose address the leader has found to belong to another namespace now.
    Displace { id: NodeId, if_revision: Revision },
    /// Adds to the accepted paths of a namespace's active rollout, which must have this id.
    AcceptPaths { ns_id: NamespaceId, rollout: Revision, paths: BTreeSet<String> },
    /// Replaces the diverted paths of a namespace's active rollout, if it has this id.
    DivertPaths { ns_id: NamespaceId, rollout: Revision, paths: BTreeSet<String> },
    /// Puts and deletes configuration entries atomically. Putting what is stored or deleting a missing entry changes nothing.
    WriteConfig { writes: Vec<ConfigWrite> },
    /// Marks online nodes as unhealthy, and removes the mark of others. Marks no node that has another epoch by now.
    MarkHealth { unhealthy: Vec<NodeEpoch>, healthy: Vec<NodeId> },
}

/// A rollout in a certain step and state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenRollout {
    pub id: Revision,
    pub step: u8,
    pub state: RolloutState,
}

/// Why a rollout changes. The default is no reason. Before [`Schema::V5`], it has the format of its text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutReason {
    pub(crate) text: String,
    #[serde(with = "since::v5")]
    pub(crate) coded: Option<Arc<Reason>>,
}

impl RolloutReason {
    /// Keeps the code only if a state with this schema stores it.
    pub fn new(reason: Reason, schema: Schema) -> Self {
        Self { text: reason.to_string(), coded: (schema >= Schema::V5).then(|| Arc::new(reason)) }
    }

    /// Returns the reason in English; empty if there is none.
    pub fn text(&self) -> &str {
        &self.text
    }
}

/// For new commands, which are never proposed below the floor.
impl From<Reason> for RolloutReason {
    fn from(reason: Reason) -> Self {
        Self::new(reason, Schema::FLOOR)
    }
}

/// A change of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutAction {
    /// Begins the first step, or continues a blocked or paused rollout.
    Run,
    /// Begins the next step; in the last one, finishes. The old version keeps this share in the last step.
    Advance {
        rest: Share,
    },
    /// Skips all steps but the last.
    AdvanceToLast {
        rest: Share,
    },
    /// Changes nothing until the reason is gone.
    Block,
    Pause,
    RollBack,
    Abort,
}

/// The properties of a node that its service declares at registration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    pub weight: Weight,
    /// `None`: the path of the namespace.
    pub health_path: Option<HealthPath>,
    pub metadata: Metadata,
    /// `None`: the cluster's default.
    pub ttl_seconds: Option<TtlSeconds>,
    #[serde(with = "since::v2")]
    pub zone: Option<Zone>,
    /// See [`NodeRecord::is_static`].
    #[serde(with = "since::v4")]
    pub is_static: bool,
    #[serde(with = "since::v4")]
    pub declared: Declared,
    #[serde(with = "since::v5")]
    pub claim: AddressClaim,
}

impl NodeSpec {
    pub(crate) fn apply_to(&self, node: &mut NodeRecord) {
        let Self { weight, health_path, metadata, ttl_seconds, zone, is_static, declared, claim } = self;
        node.registered_weight = *weight;
        node.health_path.clone_from(health_path);
        node.metadata.clone_from(metadata);
        node.ttl_seconds = *ttl_seconds;
        node.zone.clone_from(zone);
        node.is_static = *is_static;
        node.declared.clone_from(declared);
        node.claim = *claim;
    }
}

/// Changes of a node by an operator. `None` keeps a property; `Some(None)` restores its default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePatch {
    /// The operator's weight, as in [`Command::SetWeight`].
    pub weight: Option<Option<Weight>>,
    pub health_path: Option<Option<HealthPath>>,
    /// Replaces all pairs.
    pub metadata: Option<Metadata>,
    pub ttl_seconds: Option<Option<TtlSeconds>>,
}

impl NodePatch {
    pub(crate) fn apply_to(&self, node: &mut NodeRecord) {
        fn set<T: Clone>(property: &mut T, value: &Option<T>) {
            if let Some(value) = value {
                property.clone_from(value);
            }
        }
        let Self { weight, health_path, metadata, ttl_seconds } = self;
        set(&mut node.weight_override, weight);
        set(&mut node.health_path, health_path);
        set(&mut node.metadata, metadata);
        set(&mut node.ttl_seconds, ttl_seconds);
    }
}

/// Identifies a node as the leader saw it. After a later registration or return, the node has another epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEpoch {
    pub id: NodeId,
    pub epoch: u64,
}

impl Command {
    /// Returns a [`Command::WriteResources`] that creates no namespace.
    pub fn write_resources(writes: impl IntoIterator<Item = ResourceWrite>) -> Self {
        Command::WriteResources { writes: writes.into_iter().collect(), create_namespaces: false }
    }

    /// Returns the oldest schema that has this variant. The values of its fields may need a later one.
    pub const fn since(&self) -> Schema {
        match self {
            Command::AddNamespace { .. }
            | Command::UpdateNamespace { .. }
            | Command::DeleteNamespace { .. }
            | Command::Register { .. }
            | Command::Deregister { .. }
            | Command::SetWeight { .. }
            | Command::UpdateNode { .. }
            | Command::DeleteNode { .. }
            | Command::Expire { .. }
            | Command::Return { .. } => Schema::V1,
            Command::Upgrade { schema } => *schema,
            Command::ReplaceCluster { .. }
            | Command::Drain { .. }
            | Command::AddConfig { .. }
            | Command::UpdateConfig { .. }
            | Command::DeleteConfig { .. }
            | Command::Checkpoint => Schema::V2,
            Command::SetSplit { .. }
            | Command::ClearSplit { .. }
            | Command::StartRollout { .. }
            | Command::SteerRollout { .. } => Schema::V3,
            Command::SubscribeEvents { .. }
            | Command::RemoveEvent { .. }
            | Command::WriteResources { .. }
            | Command::Undo { .. }
            | Command::RecordEvent { .. }
            | Command::HoldNewVersions { .. }
            | Command::Declare { .. } => Schema::V4,
            Command::Displace { .. } | Command::AcceptPaths { .. } => Schema::V5,
            Command::DivertPaths { .. } => Schema::V6,
            Command::WriteConfig { .. } => Schema::V9,
            Command::MarkHealth { .. } => Schema::V10,
        }
    }

    /// Returns false for housekeeping, and for what services do to their own nodes.
    pub fn is_audited(&self, actor: &Actor) -> bool {
        let has_reason = actor.client().is_some_and(|client| client.reason.is_some());
        match self {
            Command::Expire { .. }
            | Command::Return { .. }
            | Command::Upgrade { .. }
            | Command::Checkpoint
            | Command::SubscribeEvents { .. }
            | Command::DivertPaths { .. }
            | Command::MarkHealth { .. }
            | Command::RemoveEvent { .. } => false,
            // Whichever command displaces a node, the removal gets a separate record.
            Command::Displace { .. } => false,
            Command::Register { node, .. } => has_reason || node.is_static,
            Command::Deregister { .. } | Command::Declare { .. } => has_reason,
            Command::Drain { .. } => has_reason || actor.is_admin(),
            Command::WriteResources { writes, .. } => {
                writes.iter().any(|write| resource::is_audited(&write.key, write.descriptor, actor))
            }
            _ => true,
        }
    }

    /// Returns the command's name in logs.
    pub const fn name(&self) -> &'static str {
        match self {
            Command::AddNamespace { .. } => "add_namespace",
            Command::UpdateNamespace { .. } => "update_namespace",
            Command::DeleteNamespace { .. } => "delete_namespace",
            Command::Register { .. } => "register",
            Command::Deregister { .. } => "deregister",
            Command::SetWeight { .. } => "set_weight",
            Command::UpdateNode { .. } => "update_node",
            Command::DeleteNode { .. } => "delete_node",
            Command::Expire { .. } => "expire",
            Command::Return { .. } => "return",
            Command::Upgrade { .. } => "upgrade",
            Command::ReplaceCluster { .. } => "replace_cluster",
            Command::Drain { .. } => "drain",
            Command::AddConfig { .. } => "add_config",
            Command::UpdateConfig { .. } => "update_config",
            Command::DeleteConfig { .. } => "delete_config",
            Command::Checkpoint => "checkpoint",
            Command::SetSplit { .. } => "set_split",
            Command::ClearSplit { .. } => "clear_split",
            Command::StartRollout { .. } => "start_rollout",
            Command::SteerRollout { .. } => "steer_rollout",
            Command::SubscribeEvents { .. } => "subscribe_events",
            Command::RemoveEvent { .. } => "remove_event",
            Command::WriteResources { .. } => "write_resources",
            Command::Undo { .. } => "undo",
            Command::RecordEvent { .. } => "record_event",
            Command::HoldNewVersions { .. } => "hold_new_versions",
            Command::Declare { .. } => "declare",
            Command::Displace { .. } => "displace",
            Command::AcceptPaths { .. } => "accept_paths",
            Command::DivertPaths { .. } => "divert_paths",
            Command::WriteConfig { .. } => "write_config",
            Command::MarkHealth { .. } => "mark_health",
        }
    }
}

/// Also declares the schema that the command needs, so that the codec chooses the right format.
impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        since::needs(self.since());
        Command::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Command::deserialize(deserializer)
    }
}
