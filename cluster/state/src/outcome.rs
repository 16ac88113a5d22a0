//! The effects of an applied command.

use std::sync::Arc;

use derive_more::Display;
use kenger_types::config::ConfigChange;
use kenger_types::feed::Change;
use kenger_types::limits::CONFIG_BATCH_MAX_BYTES;
use kenger_types::reason::{self, Reason};
use kenger_types::resource::ResourceKey;
use kenger_types::{ClusterId, ConfigKey, NamespaceName, NodeId, Revision, TtlSeconds};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::command::NamespaceKey;
use crate::record::{ConfigRecord, NamespaceRecord, NodeRecord};
use crate::resource::{ResourceEffect, ResourceRecord};
use crate::schema::Schema;

/// Everything that one command did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The revision after the command. It grows by one if the command [has changes](Self::has_changes), and otherwise stays the same,
    /// except that [`Upgrade`](crate::Command::Upgrade) may move it to the leader's clock.
    pub revision: Revision,
    /// The answer to the client that sent the command.
    pub result: Result<Output, Rejection>,
    /// For subscribers of the feed, who apply them in this order.
    pub changes: Vec<Change>,
    /// For subscribers to the configuration.
    pub config: Vec<ConfigEffect>,
    /// Changes of resources, including secret ones.
    pub resources: Vec<ResourceEffect>,
    /// For the leader's leases.
    pub leases: Vec<LeaseEffect>,
}

impl Applied {
    /// Returns whether the command made a revision.
    pub fn has_changes(&self) -> bool {
        !self.changes.is_empty()
            || !self.config.is_empty()
            || self.resources.iter().any(ResourceEffect::has_revision)
    }
}

/// The answer to a successful command. Records are as they are after the command; deleted ones as they last
/// were.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Output {
    Namespace(Arc<NamespaceRecord>),
    Node(Arc<NodeRecord>),
    /// With the number of nodes that were deleted with the namespace.
    NamespaceDeleted(Arc<NamespaceRecord>, u64),
    NodeDeleted(Arc<NodeRecord>),
    /// The numbers of nodes that an [`Expire`](crate::Command::Expire) marked offline and deleted.
    Expired {
        offline: u64,
        deleted: u64,
    },
    /// The nodes that a [`Return`](crate::Command::Return) brought back. The others do not exist any more.
    Returned(Vec<NodeId>),
    /// The schema in force.
    Upgraded(Schema),
    /// All clusters that this one has replaced, the latest last.
    Replaces(#[serde(with = "crate::since::v2")] Vec<ClusterId>),
    Config(Arc<ConfigRecord>),
    /// One record for each put of a batch.
    Resources(#[serde(with = "crate::since::v4")] Vec<Arc<ResourceRecord>>),
    /// The keys that a batch has changed.
    ConfigKeys(#[serde(with = "crate::since::v9")] Vec<ConfigKey>),
}

/// A change of one configuration entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigEffect {
    Put(Arc<ConfigRecord>),
    Deleted(Arc<ConfigRecord>),
}

impl ConfigEffect {
    /// Returns the entry after the change, or as it last was.
    pub fn record(&self) -> &Arc<ConfigRecord> {
        match self {
            ConfigEffect::Put(record) | ConfigEffect::Deleted(record) => record,
        }
    }

    /// Returns the change as clients see it.
    pub fn view(&self) -> ConfigChange {
        match self {
            ConfigEffect::Put(record) => ConfigChange::ConfigPut { entry: record.view() },
            ConfigEffect::Deleted(record) => {
                ConfigChange::ConfigDeleted { id: record.id, key: record.key.clone() }
            }
        }
    }
}

/// A change of a node that the leader's lease for it must follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseEffect {
    /// The node has registered or returned: it is online, and its time to live starts now. That of a static node never ends.
    Renewed { id: NodeId, epoch: u64, ttl: Option<TtlSeconds>, is_static: bool },
    /// The node was marked offline, and will be deleted unless it returns.
    Offline { id: NodeId, epoch: u64 },
    /// The lease continues with another time to live.
    TtlChanged { id: NodeId, ttl: Option<TtlSeconds> },
    /// The node does not exist any more.
    Removed { id: NodeId },
}

/// The reason why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum Rejection {
    #[error("there is no namespace {}", namespace(.0))]
    NamespaceNotFound(NamespaceKey),
    #[error("there is no node {0}")]
    NodeNotFound(String),
    #[error("there is a namespace {0:?} already; choose another name or update that one")]
    NamespaceExists(NamespaceName),
    #[error(
        "if_revision is {expected}, but mod_revision is {current}; read the current values and try again"
    )]
    RevisionMismatch {
        /// The object's `mod_revision`; 0 if the object does not exist.
        current: Revision,
        expected: Revision,
    },
    #[error("there is no configuration entry {0}")]
    ConfigNotFound(#[serde(with = "crate::since::v2")] String),
    #[error("there is a configuration entry {0:?} already; update that one")]
    ConfigExists(#[serde(with = "crate::since::v2")] String),
    #[error("the configuration has at most {0}; delete some entries first")]
    ConfigFull(#[serde(with = "crate::since::v2")] String),
    /// The state of a rollout does not allow the request.
    #[error("{0}")]
    Rollout(#[serde(with = "crate::since::v3")] Explanation),
    #[error(
        "{key} has changed: if_revision is {expected}, but mod_revision is {current}; read it and try again"
    )]
    ResourceChanged {
        key: ResourceKey,
        /// 0 if the resource does not exist.
        #[serde(with = "crate::since::v4")]
        current: Revision,
        #[serde(with = "crate::since::v4")]
        expected: Revision,
    },
    /// A batch of resources exceeds a quota or is inconsistent.
    #[error("{0}")]
    Resource(#[serde(with = "crate::since::v4")] String),
    #[error("cannot undo revision {revision}: {reason}")]
    Undo {
        revision: Revision,
        #[serde(with = "crate::since::v4")]
        reason: Explanation,
    },
    #[error("{0} is a static node; only a token with the role admin may replace, drain or remove it")]
    StaticNode(#[serde(with = "crate::since::v4")] String),
    #[error(
        "{key:?} has changed: if_revision is {expected}, but mod_revision is {current}; read it and try again"
    )]
    ConfigChanged {
        #[serde(with = "crate::since::v9")]
        key: String,
        /// 0 if the entry does not exist.
        current: Revision,
        expected: Revision,
    },
    #[error(
        "with the values that it replaces, a batch must have at most {CONFIG_BATCH_MAX_BYTES} bytes, not {0}; split it"
    )]
    ConfigBatchTooLarge(#[serde(with = "crate::since::v9")] u64),
}

impl Rejection {
    /// Returns the message with its code, if it has one.
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Self::Rollout(explanation) => explanation.coded.as_deref().cloned(),
            Self::Undo { revision, reason } => {
                Some(reason::cannot_undo(revision.0, reason.coded.as_deref()?.clone()))
            }
            _ => None,
        }
    }
}

/// The text of a rejection. Its code is not sent to other members, which find most rejections in their own preview.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Display)]
#[display("{text}")]
pub struct Explanation {
    text: String,
    #[serde(skip)]
    coded: Option<Box<Reason>>,
}

impl From<Reason> for Explanation {
    fn from(reason: Reason) -> Self {
        Self { text: reason.to_string(), coded: Some(Box::new(reason)) }
    }
}

impl From<String> for Explanation {
    fn from(text: String) -> Self {
        Self { text, coded: None }
    }
}

fn namespace(key: &NamespaceKey) -> String {
    match key {
        NamespaceKey::Id(id) => format!("with id {id}"),
        NamespaceKey::Name(name) => format!("{name:?}"),
    }
}
