//! Writes the [verdicts](super::verdict) about nodes into the state, from where they reach all lookups.

use std::sync::Arc;
use std::time::Duration;

use kenger_state::{Command, State};
use tokio::sync::watch;

use super::keeper::GatewayKeeper;
use super::verdict::Verdicts;
use crate::leader::{LeadTerm, Proposer};
use crate::raft::StateHandle;

/// The leader proposes at most one command in this time.
const INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of nodes that one line of the log names.
const NAMED_MAX: usize = 5;

pub(crate) struct HealthMarker {
    pub(crate) gateways: Arc<GatewayKeeper>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) state: StateHandle,
}

impl HealthMarker {
    /// Works while this member leads. Never returns.
    pub(crate) async fn run(self, lead: watch::Receiver<Option<LeadTerm>>) {
        let mut verdicts = Verdicts::default();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Some(term) = *lead.borrow() else { continue };
            let state = self.state.load();
            let Some(command) = self.gateways.next_verdict(&mut verdicts, &state) else { continue };

            // After a failure, the next round decides again.
            if self.proposer.propose_here(command.clone(), Some(term)).await.is_ok() {
                log(&command, &state);
            }
        }
    }
}

fn log(command: &Command, state: &State) {
    let Command::MarkHealth { unhealthy, healthy } = command else { return };
    let ids = unhealthy.iter().map(|node| node.id).chain(healthy.iter().copied());
    let nodes = ids.filter_map(|id| state.node_by_id(id)).take(NAMED_MAX);
    let nodes = nodes.map(|node| node.address().to_string()).collect::<Vec<_>>().join(", ");
    tracing::info!(
        unhealthy = unhealthy.len(),
        healthy = healthy.len(),
        nodes,
        "the gateways' verdict on the health of nodes has changed"
    );
}
