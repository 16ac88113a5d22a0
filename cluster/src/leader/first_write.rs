//! Holds back the first write of a new cluster until its schema is decided and it has a CA.

use std::sync::Arc;
use std::time::Duration;

use kenger_state::{Schema, State};
use kenger_types::Revision;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::raft::StateHandle;
use crate::trust::Authorities;

/// The first write, and the first subscribers of the feed, wait at most this long.
const FIRST_WRITE_WAIT: Duration = Duration::from_secs(2);

/// Holds back the first write, and the first subscribers of the feed. The change of the schema must be the
/// first command of a cluster, because it sets the revision that the cluster begins with.
#[derive(Clone)]
pub(crate) struct FirstWrite {
    state: StateHandle,
    authorities: Arc<Authorities>,
    is_decided: Arc<watch::Sender<bool>>,
}

impl FirstWrite {
    pub(crate) fn new(state: StateHandle, authorities: Arc<Authorities>) -> Self {
        Self { state, authorities, is_decided: Arc::new(watch::Sender::new(false)) }
    }

    /// Returns the applied state.
    pub(crate) fn state(&self) -> Arc<State> {
        self.state.load()
    }

    /// Returns true in a new cluster whose schema is not decided yet.
    pub(crate) fn is_held(&self) -> bool {
        let state = self.state();
        state.revision() == Revision(0) && state.schema() < Schema::NEWEST && !*self.is_decided.borrow()
    }

    /// Lets the first write pass.
    pub(crate) fn release(&self) {
        self.is_decided.send_replace(true);
    }

    /// Waits until the first write may pass. Returns at once if the cluster is not new.
    pub(crate) async fn wait(&self) {
        if self.is_held() {
            let mut is_decided = self.is_decided.subscribe();
            let _ = timeout(FIRST_WRITE_WAIT, is_decided.wait_for(|is_decided| *is_decided)).await;
        }
        // The first tokens need the pin.
        if self.authorities.is_pending() && self.state().schema() >= Schema::V4 {
            let _ = timeout(FIRST_WRITE_WAIT, self.authorities.created()).await;
        }
    }
}
