//! The replicated record of a problem that has lasted, so that the next leader continues where the last one stopped.

use kenger_state::{ResourceWrite, Typed};
use kenger_types::problem::Problem;
use kenger_types::reason::code;
use kenger_types::resource::{Descriptor, Kind, Quota, Scope, Visibility};
use kenger_types::{Invalid, Revision, Timestamp};
use serde::{Deserialize, Serialize};

/// One occurrence of a problem. Later ones have greater names. Since schema V5.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemRecord {
    /// As it was at its start.
    pub problem: Problem,
    /// The problem stays listed although nothing shows it any more: the leader forgets a dead gateway.
    pub is_retained: bool,
    /// The `mod_revision` of the webhook that was sent the start.
    pub announced_to: Option<Revision>,
    /// The record is deleted when the end has been sent.
    pub ended_at: Option<Timestamp>,
}

impl Kind for ProblemRecord {
    const NAME: &str = "problem";
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Cluster, Visibility::Internal, Quota { count: 4_000, bytes: 16 << 20 });
}

impl ProblemRecord {
    pub fn new(problem: Problem) -> Self {
        Self {
            is_retained: problem.reason.code() == code::gateway_down,
            problem,
            announced_to: None,
            ended_at: None,
        }
    }

    /// Returns the write that replaces or deletes a record, unless it has changed meanwhile.
    pub fn replace(stored: &Typed<Self>, value: Option<&Self>) -> Result<ResourceWrite, Invalid> {
        let name = stored.record.key.name.as_str();
        let write = match value {
            Some(value) => ResourceWrite::put(name, value)?,
            None => ResourceWrite::delete::<Self>(name)?,
        };
        Ok(write.if_revision(stored.record.mod_revision))
    }
}
