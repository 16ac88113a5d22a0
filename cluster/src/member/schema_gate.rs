//! Keeps commands out of the log until every member can read them.

use kenger_state::{Command, Schema};

use super::parts::Parts;
use crate::codec;
use crate::error::{ProposeError, ReadError};

impl Parts {
    /// Fails unless the cluster's schema has reached the floor, and can represent `command` with the values that its fields have.
    pub(super) async fn check_schema(&self, command: &Command) -> Result<(), ProposeError> {
        let current = || self.replica.state.load().schema();
        if current() == Schema::NEWEST || matches!(command, Command::Upgrade { .. }) {
            return Ok(());
        }

        let needed = codec::needed_schema(command).max(Schema::FLOOR);
        if needed <= current() {
            return Ok(());
        }

        // The leader may be about to raise the schema, or this member may not have applied that yet.
        self.first_write.wait().await;
        if needed > Schema::FLOOR && self.first_write.reaches(needed).await {
            return Ok(());
        }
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
