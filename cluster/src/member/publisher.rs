//! Passes applied commands on: first to TLS, then to the leases, then to the feed.

use std::sync::Arc;

use kenger_state::{Applied, Schema, State};
use tokio::sync::{mpsc, watch};

use crate::feed::Hub;
use crate::lease::LeaseSessions;
use crate::membership::Checkpoint;
use crate::raft::ApplySink;
use crate::trust::Authorities;

pub(super) struct Publisher {
    pub(super) authorities: Arc<Authorities>,
    pub(super) schema: watch::Sender<Schema>,
    pub(super) sessions: Arc<LeaseSessions>,
    pub(super) hub: Arc<Hub>,
    /// For the digests of the state.
    pub(super) checkpoints: mpsc::Sender<Checkpoint>,
}

impl Publisher {
    fn update_schema_and_ca(&self, state: &State) {
        self.authorities.observe(state);
        self.schema.send_if_modified(|schema| std::mem::replace(schema, state.schema()) != state.schema());
    }
}

impl ApplySink for Publisher {
    fn applied(&self, state: &Arc<State>, applied: Vec<Applied>) {
        self.update_schema_and_ca(state);
        let leases: Vec<_> = applied.iter().flat_map(|applied| applied.leases.iter().copied()).collect();
        self.sessions.observe(state, &leases);
        self.hub.publish(state, applied);
    }

    fn replaced(&self, state: &Arc<State>) {
        self.update_schema_and_ca(state);
        self.sessions.replaced(state);
        self.hub.replace(state);
    }

    fn checkpoint(&self, index: u64, state: &Arc<State>) {
        // A member that is still busy with an earlier one leaves this one out.
        let _ = self.checkpoints.try_send((index, Arc::clone(state)));
    }
}
