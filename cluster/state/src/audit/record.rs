//! One command in the audit log.

use kenger_types::{NamespaceName, Revision};
use serde::{Deserialize, Serialize};

use super::delta::{Delta, OVERHEAD_BYTES, Subject, Value, length};
use crate::actor::Actor;

/// A larger record loses its values, so that one batch of resources cannot displace the whole log.
pub const RECORD_MAX_BYTES: usize = 4 << 20;

/// Records only displace older records of their own class, so frequent changes do not displace rare ones.
///
/// An undo must find every later change of its targets. So all undoable changes of one target have the same class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Retention {
    General,
    /// Applications write the configuration, too.
    Config,
    /// What deployments and a flapping rollout repeat.
    Routine,
    /// Tokens, TLS and members, which only admins of the whole cluster change.
    Security,
    /// Downloads, which scheduled jobs repeat.
    Backup,
}

impl Retention {
    /// Maximum number of records. Like every rule of `apply`, it is fixed for a released schema.
    pub const fn max_records(self) -> usize {
        match self {
            Retention::General => 10_000,
            Retention::Config | Retention::Routine | Retention::Security => 2_000,
            Retention::Backup => 1_000,
        }
    }

    /// Maximum sum of [`AuditRecord::bytes`].
    pub const fn max_bytes(self) -> usize {
        match self {
            Retention::General => 6 << 20,
            Retention::Config => 8 << 20,
            Retention::Routine => 1 << 20,
            Retention::Security => 1_536 << 10,
            Retention::Backup => 512 << 10,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Token(String),
    Namespace(Option<NamespaceName>),
}

/// Who changed what with one command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Counts records from 1, and jumps ahead in a restored cluster.
    pub id: u64,
    /// `None` if the command made no revision.
    pub revision: Option<Revision>,
    /// The leader's wall clock in milliseconds since 1970.
    pub at_ms: u64,
    pub actor: Actor,
    pub action: String,
    pub undoes: Option<Revision>,
    pub retention: Retention,
    pub deltas: Vec<Delta>,
    /// The log has dropped a later record that conflicts with this one.
    #[serde(with = "crate::since::v5")]
    pub is_superseded: bool,
}

impl AuditRecord {
    /// Returns the length of all texts, plus a fixed amount for each part.
    pub fn bytes(&self) -> usize {
        let client = self.actor.client().map_or(0, |client| {
            length(client.token.as_ref()) + length(client.operation.as_ref()) + length(client.reason.as_ref())
        });
        OVERHEAD_BYTES + client + self.action.len() + self.deltas.iter().map(Delta::bytes).sum::<usize>()
    }

    /// Returns the changes that an undo reverts: one weight or split, or a batch of configuration entries or resources.
    ///
    /// # Errors
    /// The reason why the record cannot be undone, whatever has happened since.
    pub fn undoable_deltas(&self) -> Result<Vec<&Delta>, &'static str> {
        if self.is_superseded {
            return Err("it was overwritten by a later change, which is no longer in the audit log");
        }

        // Namespaces that a batch has created stay, because nodes may have registered in them.
        let is_reverted =
            |delta: &&Delta| delta.target.subject != Subject::Namespace || delta.before.is_some();
        let deltas: Vec<_> = self.deltas.iter().filter(is_reverted).collect();

        match deltas.iter().find(|delta| !delta.is_undoable()).and_then(|delta| delta.any_value()) {
            None if !deltas.is_empty() => Ok(deltas),
            Some(Value::Redacted) => Err("the audit log does not store tokens and keys"),
            Some(Value::Omitted) => Err("its values were too large for the audit log"),
            Some(Value::Rollout { .. }) => {
                Err("it belongs to a rollout; use `kengerctl rollout abort` or `kengerctl split set`")
            }
            _ => Err(
                "it changed something other than a weight, a split, policies, routes or the configuration",
            ),
        }
    }

    /// Returns whose share of the log the record uses: its token's, or else its namespace's.
    pub(super) fn owner(&self) -> Owner {
        match self.actor.client().and_then(|client| client.token.clone()) {
            Some(name) => Owner::Token(name),
            None => Owner::Namespace(self.deltas.first().and_then(|delta| delta.ns.clone())),
        }
    }

    /// Removes the values that the log must not store.
    pub(super) fn strip(&mut self) {
        for delta in self.deltas.iter_mut().filter(|delta| delta.is_secret()) {
            delta.replace_values(Value::redacted);
        }

        if self.bytes() > RECORD_MAX_BYTES {
            for delta in self.deltas.iter_mut().filter(|delta| !delta.is_secret()) {
                delta.replace_values(|_| Value::Omitted);
            }
        }
    }
}
