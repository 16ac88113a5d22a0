//! Keeps commands out of the log until every member can read them.

use kenger_state::{Actor, Command, Schema};

use super::parts::Parts;
use crate::codec;
use crate::error::{ProposeError, ReadError};

impl Parts {
    /// Fails unless the cluster's schema can represent `command`, with the values that its fields have.
    pub(super) async fn check_schema(&self, command: &Command, actor: &Actor) -> Result<(), ProposeError> {
        let current = || self.replica.state.load().schema();
        if current() == Schema::NEWEST || matches!(command, Command::Upgrade { .. }) {
            return Ok(());
        }

        let needed = codec::needed_schema(command);
        let would_lose_actor = current() < Schema::V4 && command.is_audited(actor);
        if needed <= current() && !would_lose_actor {
            return Ok(());
        }

        // The cluster may have a newer schema than this member has applied.
        self.first_write.wait().await;
        match self.reader.barrier().await {
            Ok(()) | Err(ReadError::Behind(_)) if needed <= current() => Ok(()),
            Ok(()) => Err(ProposeError::Unsupported),
            Err(ReadError::Behind(waited_ms)) => Err(ProposeError::NoLeader(format!(
                "this member did not catch up with the leader within {waited_ms} ms"
            ))),
            Err(ReadError::NoLeader(reason)) => Err(ProposeError::NoLeader(reason)),
            Err(ReadError::TooMany(count)) => Err(ProposeError::TooMany(count)),
            Err(ReadError::Stopping) => Err(ProposeError::Stopping),
        }
    }
}
