//! Holds back the writes of a cluster until its schema has reached [`Schema::FLOOR`] and it has a CA.

use std::sync::Arc;
use std::time::Duration;

use kenger_state::{Schema, State};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::ProposeError;
use crate::raft::StateHandle;
use crate::trust::Authorities;

/// How long a write, or a subscriber of the feed, waits for the schema, and again for the CA.
const FIRST_WRITE_WAIT: Duration = Duration::from_secs(2);

/// Holds back the first writes, and the first subscribers of the feed. A new cluster and old data begin below the floor,
/// where a command would be applied by outdated rules. Raising the schema also sets the revision that a cluster begins with.
#[derive(Clone)]
pub(crate) struct FirstWrite {
    state: StateHandle,
    authorities: Arc<Authorities>,
    /// The schema of `state`.
    schema: watch::Receiver<Schema>,
}

impl FirstWrite {
    pub(crate) fn new(
        state: StateHandle,
        authorities: Arc<Authorities>,
        schema: watch::Receiver<Schema>,
    ) -> Self {
        Self { state, authorities, schema }
    }

    /// Returns the applied state.
    pub(crate) fn state(&self) -> Arc<State> {
        self.state.load()
    }

    /// Returns true while the applied state is below the floor.
    pub(crate) fn is_held(&self) -> bool {
        self.state().schema() < Schema::FLOOR
    }

    /// Waits for the floor.
    ///
    /// # Errors
    /// It is not reached in time.
    pub(crate) async fn wait_for_floor(&self) -> Result<(), ProposeError> {
        if self.reaches(Schema::FLOOR).await {
            return Ok(());
        }
        Err(ProposeError::NoLeader(format!("the data format is not {} yet", Schema::FLOOR)))
    }

    /// Waits for a schema. Returns false if it is not reached in time.
    pub(crate) async fn reaches(&self, needed: Schema) -> bool {
        if self.state().schema() >= needed {
            return true;
        }
        let mut schema = self.schema.clone();
        matches!(timeout(FIRST_WRITE_WAIT, schema.wait_for(|schema| *schema >= needed)).await, Ok(Ok(_)))
    }

    /// Waits for the floor, and for the CA, whose pin the first tokens need. Returns after a timeout without them.
    pub(crate) async fn wait(&self) {
        if self.wait_for_floor().await.is_ok() && self.authorities.is_pending() {
            let _ = timeout(FIRST_WRITE_WAIT, self.authorities.created()).await;
        }
    }
}
