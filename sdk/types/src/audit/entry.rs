//! An entry of the audit log, as clients see it.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{NamespaceName, Revision, Timestamp};

/// One operator change or rollout decision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AuditEntry {
    /// Increases with each entry.
    pub id: u64,
    /// The revision that the change made. Changes of members, gateways and CAs, and backups, make none.
    pub revision: Option<Revision>,
    /// The leader's wall clock.
    pub time: Timestamp,
    /// Who made the change.
    pub actor: AuditActor,
    /// The operation, such as `node/weight` or `rollout/rollback`.
    pub action: String,
    /// The reason that the actor gave.
    pub reason: Option<String>,
    /// The revision that this change has undone.
    pub undoes: Option<Revision>,
    /// Whether this kind of change can be undone. A later change may still prevent it.
    pub undoable: bool,
    /// The changed objects that the reader may see.
    pub changes: Vec<AuditChange>,
    /// The number of further ones that a filter has left out. An undo reverts them too. Since release 0.14.
    #[serde(default)]
    pub more_changes: usize,
}

impl AuditEntry {
    /// Returns an entry without changes.
    pub fn new(id: u64, time: Timestamp, actor: AuditActor, action: String) -> Self {
        Self {
            id,
            revision: None,
            time,
            actor,
            action,
            reason: None,
            undoes: None,
            undoable: false,
            changes: Vec::new(),
            more_changes: 0,
        }
    }
}

/// The author of a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AuditActor {
    /// Tells the cluster from its clients, whatever their tokens are named.
    pub kind: ActorKind,
    /// The name of the client's token, unless the cluster has no authentication.
    pub token: Option<String>,
    /// The remote address of the client's connection.
    pub address: Option<SocketAddr>,
}

/// The kind of an actor.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ActorKind {
    /// A client of the API.
    Client,
    /// The cluster itself.
    Leader,
    /// The change was in flight while the upgrade to release 0.4 completed.
    #[default]
    #[serde(other)]
    Unknown,
}

/// One object before and after a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AuditChange {
    /// For example `weight`, `split`, `config`, `member`, or a kind of resource.
    pub kind: String,
    /// The object's namespace, under the name that it had at the time.
    pub ns: Option<NamespaceName>,
    /// The object's name, unless its namespace or the cluster has only one of the kind.
    pub name: Option<String>,
    /// `null` if the object did not exist, `"(redacted)"` for a token or key, `"(omitted)"` if the entry was too large.
    /// A hidden secret is `["hidden"]`, or `["hidden", "changed"]` after its change. An entry then has `secret_value` instead of `value`.
    pub before: Value,
    /// As `before`.
    pub after: Value,
}
