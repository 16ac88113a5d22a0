//! Namespaces, nodes and configuration entries as the state keeps them.
//!
//! Records are part of messages between members, and all but nodes also of snapshots: [`since`](crate::since)
//! says how they gain a field.

use std::collections::BTreeMap;
use std::sync::Arc;

use kenger_types::api::NodeAddress;
use kenger_types::config::{ConfigEntry, ConfigValue};
use kenger_types::feed::NamespaceExtension;
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::{
    ConfigId, ConfigKey, Description, HealthPath, Host, Metadata, Namespace, NamespaceId, NamespaceName,
    Node, NodeId, NodeStatus, Port, Revision, ServiceVersion, Share, Split, Timestamp, TtlSeconds, Weight,
    Zone,
};
use serde::{Deserialize, Serialize};

/// A namespace. All times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceRecord {
    /// Never used for another namespace.
    pub id: NamespaceId,
    pub name: NamespaceName,
    pub description: Description,
    /// The path of health checks for nodes that declare none.
    pub health_path: HealthPath,
    pub created_at_ms: u64,
    pub updated_at_ms: u64,
    /// The revision that last changed the namespace itself. Changes of its nodes do not count.
    pub mod_revision: Revision,
    /// `None`: all nodes get requests by their weights.
    #[serde(with = "crate::since::v3")]
    pub split: Option<Arc<Split>>,
    /// The last rollouts, the latest last. Only that one can be active.
    #[serde(with = "crate::since::v3")]
    pub rollouts: Vec<Arc<Rollout>>,
    /// The options of the last rollout.
    #[serde(with = "crate::stored_options")]
    pub rollout_options: RolloutOptions,
    /// The reasons of `rollouts` with their codes, by rollout id. Those from before schema V5 are missing: read them with
    /// [`NamespaceRecord::rollout_reason`].
    #[serde(with = "crate::since::v5")]
    pub coded_reasons: BTreeMap<Revision, Arc<Reason>>,
    /// With the last rollout, an operator returns to an earlier version.
    #[serde(with = "crate::since::v8")]
    pub rollout_is_rollback: bool,
}

impl NamespaceRecord {
    /// Returns the rollout that has not ended.
    pub fn active_rollout(&self) -> Option<&Arc<Rollout>> {
        self.rollouts.last().filter(|rollout| rollout.state.is_active())
    }

    /// Returns the reason of one of the namespace's rollouts, unless it has none.
    pub fn rollout_reason(&self, rollout: &Rollout) -> Option<Reason> {
        let coded = self.coded_reasons.get(&rollout.id).map(Arc::as_ref);
        (!rollout.reason.is_empty()).then(|| reason::resolve(&rollout.reason, coded))
    }

    /// Returns whether a version that registers gets requests by its weight alone, now or after the active rollout.
    pub fn admits_new_versions(&self) -> bool {
        match self.active_rollout() {
            Some(rollout) => !rollout.settings.hold_new,
            None => self.split.as_ref().is_none_or(|split| split.shares.of(OTHER_VERSIONS) == Share::ALL),
        }
    }

    /// Returns the namespace as clients see it, without node counts.
    pub fn view(&self) -> Namespace {
        let mut namespace = Namespace::new(
            self.id,
            self.name.clone(),
            Timestamp::from_unix_ms(self.created_at_ms),
            self.mod_revision,
        );
        namespace.description = self.description.clone();
        namespace.health_path = self.health_path.clone();
        namespace.updated_at = Timestamp::from_unix_ms(self.updated_at_ms);
        namespace.split = self.split.clone();
        namespace.rollout = self.rollouts.last().cloned();
        namespace
    }

    /// Returns the properties that [`NamespaceRecord::view`] has no fields for.
    pub fn extension(&self) -> NamespaceExtension {
        let mut extension = NamespaceExtension::default();
        extension.rollout_options = self.rollout_options.clone();
        for rollout in self.rollouts.iter() {
            if self.rejects(rollout.to.as_str()) && !extension.rejects(rollout.to.as_str()) {
                extension.rejected_versions.push(rollout.to.clone());
            }
        }
        extension
    }

    /// Returns whether a version has no share, and was the new one of its latest rollout, which was rolled back or aborted.
    pub fn rejects(&self, version: &str) -> bool {
        self.failure_of(version).is_some()
            && self.split.as_ref().is_some_and(|split| split.shares.of(version) == Share::NONE)
    }

    /// Returns how the latest rollout with a version has ended, if it was the new one, and was rolled back or aborted.
    pub fn failure_of(&self, version: &str) -> Option<RolloutState> {
        let mut rollouts = self.rollouts.iter().rev();
        let latest =
            rollouts.find(|rollout| [rollout.from.as_str(), rollout.to.as_str()].contains(&version))?;
        let has_failed = matches!(latest.state, RolloutState::RolledBack | RolloutState::Aborted);
        (has_failed && latest.to.as_str() == version).then_some(latest.state)
    }
}

/// A node. All times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Never used for another node.
    pub id: NodeId,
    pub ns_id: NamespaceId,
    /// The name of the namespace. All its nodes share one allocation.
    pub ns: NamespaceName,
    pub host: Host,
    pub port: Port,
    /// The weight that the service declared.
    pub registered_weight: Weight,
    /// The weight that an operator set instead.
    pub weight_override: Option<Weight>,
    /// `None`: the path of the namespace.
    pub health_path: Option<HealthPath>,
    pub status: NodeStatus,
    pub metadata: Metadata,
    /// `None`: the cluster's default.
    pub ttl_seconds: Option<TtlSeconds>,
    #[serde(with = "crate::since::v2")]
    pub zone: Option<Zone>,
    /// The service is about to stop: the node takes new requests only if no other node can serve. Ends with
    /// the registration.
    #[serde(with = "crate::since::v2")]
    pub is_draining: bool,
    /// The node needs no heartbeats, and never expires. Only an admin may change it.
    #[serde(with = "crate::since::v4")]
    pub is_static: bool,
    #[serde(with = "crate::since::v4")]
    pub declared: Declared,
    #[serde(with = "crate::since::v5")]
    pub claim: AddressClaim,
    /// See [`Node::unhealthy`]. Ends with the registration, and when the node goes offline.
    #[serde(with = "crate::since::v10")]
    pub is_unhealthy: bool,
    /// Changes with each registration and each return from offline, so that an expiry that was decided
    /// earlier is refused. No two nodes ever have the same epoch.
    pub epoch: u64,
    /// The time of the last registration or return. Heartbeats are not in the log.
    pub heard_at_ms: u64,
    pub created_at_ms: u64,
    pub updated_at_ms: u64,
    /// The revision that last changed the node.
    pub mod_revision: Revision,
}

/// How well a registration proves that the silent nodes of other namespaces have left its address. The strongest first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AddressClaim {
    /// Its token is valid for all namespaces, and could remove those nodes anyway.
    #[default]
    Trusted,
    /// Its token is limited to some namespaces, and the request came from the node's IP address.
    FromHost,
    /// Its token is limited to some namespaces, and the request came from elsewhere.
    Remote,
}

/// The properties of a node that only the adapters for other registries' protocols set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declared {
    /// The node is alive, but must get no requests: its weight in effect is 0.
    pub is_not_serving: bool,
    /// What the node's protocol has no property for. The state machine never reads it.
    pub opaque: Option<Arc<str>>,
}

impl Declared {
    /// Returns the size that counts as metadata in quotas.
    pub fn bytes(&self) -> u64 {
        self.opaque.as_ref().map_or(0, |opaque| opaque.len() as u64)
    }
}

impl NodeRecord {
    /// Returns whether an operator has set a weight above 0.
    pub fn has_operator_weight(&self) -> bool {
        self.weight_override > Some(Weight::ZERO)
    }

    /// Returns a node with default properties.
    pub(crate) fn new(id: NodeId, namespace: &NamespaceRecord, host: Host, port: Port, at_ms: u64) -> Self {
        Self {
            id,
            ns_id: namespace.id,
            ns: namespace.name.clone(),
            host,
            port,
            registered_weight: Weight::default(),
            weight_override: None,
            health_path: None,
            status: NodeStatus::Online,
            metadata: Metadata::default(),
            ttl_seconds: None,
            zone: None,
            is_draining: false,
            is_static: false,
            declared: Declared::default(),
            claim: AddressClaim::default(),
            is_unhealthy: false,
            epoch: 0,
            heard_at_ms: at_ms,
            created_at_ms: at_ms,
            updated_at_ms: at_ms,
            mod_revision: Revision(0),
        }
    }

    /// Returns its namespace, host and port.
    pub fn address(&self) -> NodeAddress {
        NodeAddress { ns: self.ns.clone(), host: self.host.clone(), port: self.port }
    }

    /// Returns the version of its service.
    pub fn version(&self) -> ServiceVersion {
        // Every metadata value is a valid version.
        self.metadata.version().and_then(|version| version.parse().ok()).unwrap_or_else(ServiceVersion::none)
    }

    /// Returns the weight in effect, which is 0 while the node is draining or not serving.
    pub fn weight(&self) -> Weight {
        if self.is_draining || self.declared.is_not_serving { Weight::ZERO } else { self.own_weight() }
    }

    /// Returns the weight that the node has when it serves and is not draining.
    pub fn own_weight(&self) -> Weight {
        self.weight_override.unwrap_or(self.registered_weight)
    }

    /// Returns the size that counts against the quota for metadata.
    pub fn metadata_bytes(&self) -> u64 {
        self.metadata.bytes() + self.declared.bytes()
    }

    /// Returns whether clients see a difference between two versions of a node. An operator's weight is one
    /// even where it equals the declared weight, because it also applies to the next registration.
    pub(crate) fn differs_for_clients(&self, before: &Self) -> bool {
        self.weight_override != before.weight_override
            || self.view() != before.view()
            || self.is_static != before.is_static
            || self.declared.is_not_serving != before.declared.is_not_serving
            || self.declared != before.declared
            || self.is_draining != before.is_draining
    }

    /// Returns the node as the feed has it: without `held`, `last_heartbeat`, `is_static` and `not_serving`.
    pub fn view(&self) -> Node {
        let mut node = Node::new(
            self.id,
            self.ns.clone(),
            self.host.clone(),
            self.port,
            Timestamp::from_unix_ms(self.created_at_ms),
            self.mod_revision,
        );
        node.weight = self.weight();
        node.registered_weight = self.registered_weight;
        // Gateways fall back to a draining node, but must not to one that is not serving.
        node.draining_weight = (self.is_draining && !self.declared.is_not_serving).then(|| self.own_weight());
        node.health_path = self.health_path.clone();
        node.status = self.status;
        node.metadata = self.metadata.clone();
        node.ttl_seconds = self.ttl_seconds;
        node.zone = self.zone.clone();
        node.unhealthy = self.is_unhealthy;
        node.updated_at = Timestamp::from_unix_ms(self.updated_at_ms);
        node
    }
}

/// A configuration entry. All times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigRecord {
    /// Never used for another entry, and never 0, so that each message with an entry declares its schema.
    #[serde(with = "crate::since::v2")]
    pub id: ConfigId,
    pub key: ConfigKey,
    pub value: ConfigValue,
    pub description: Description,
    pub created_at_ms: u64,
    pub updated_at_ms: u64,
    /// The revision that last changed the entry.
    pub mod_revision: Revision,
    #[serde(with = "crate::since::v10")]
    pub is_secret: bool,
}

impl ConfigRecord {
    /// Returns the length of all texts.
    pub(crate) fn bytes(&self) -> u64 {
        Self::bytes_of(&self.key, &self.value, &self.description) as u64
    }

    /// Returns the size that an entry counts against the limit of the store.
    pub fn bytes_of(key: &ConfigKey, value: &ConfigValue, description: &Description) -> usize {
        key.as_str().len() + value.json().len() + description.as_str().len()
    }

    /// Returns the entry as clients see it.
    pub fn view(&self) -> ConfigEntry {
        let mut entry = ConfigEntry::new(
            self.id,
            self.key.clone(),
            self.value.value(),
            self.value.value_type(),
            Timestamp::from_unix_ms(self.created_at_ms),
            self.mod_revision,
        );
        entry.description = self.description.clone();
        entry.secret = self.is_secret;
        entry.updated_at = Timestamp::from_unix_ms(self.updated_at_ms);
        entry
    }
}
