//! Removes silent nodes whose address a service of another namespace has taken over.
//!
//! A token for some namespaces can register any address, so its registration alone removes nothing: the silent node may still
//! serve. The gateways of the silent node decide, because they see its process end. If it has none, a registration that came
//! from the address itself counts as proof.

use std::sync::Arc;
use std::time::Duration;

use kenger_state::{AddressClaim, Command, NodeRecord, State};
use kenger_types::{NodeStatus, Revision};
use tokio::sync::watch;

use crate::gateways::GatewayKeeper;
use crate::leader::{LeadTerm, Proposer};
use crate::raft::StateHandle;

/// A new leader waits at least this long, so that the gateways have reported to it.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);

pub(crate) struct Displacer {
    pub(crate) gateways: Arc<GatewayKeeper>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) state: StateHandle,
}

impl Displacer {
    /// Works while this member leads. Never returns.
    pub(crate) async fn run(self, lead: watch::Receiver<Option<LeadTerm>>) {
        let mut scanned = Revision(0);
        let mut contested = Vec::new();
        loop {
            let term = *lead.borrow();
            tokio::time::sleep(CHECK_INTERVAL).await;
            let state = self.state.load();
            if term.is_none() || term != *lead.borrow() {
                continue;
            }

            if state.revision() != scanned {
                scanned = state.revision();
                contested = contested_nodes(&state);
            }
            if contested.is_empty() || self.gateways.refresh().await.is_err() {
                continue;
            }

            for (node, claim) in &contested {
                if self.gateways.is_lost(node).unwrap_or(*claim == AddressClaim::FromHost) {
                    let command = Command::Displace { id: node.id, if_revision: node.mod_revision };
                    // The next round tries again, unless the node has changed.
                    let _ = self.proposer.propose_here(command, term).await;
                }
            }
        }
    }
}

/// Returns the silent nodes whose address another namespace claims without being trusted.
fn contested_nodes(state: &State) -> Vec<(Arc<NodeRecord>, AddressClaim)> {
    let offline = state.nodes().filter(|node| node.status == NodeStatus::Offline);
    let expired = state.namespaces().flat_map(|namespace| state.expired_nodes_of(namespace.id));
    let with_claim = |node: &Arc<NodeRecord>| {
        let claim = state.rival_claim(node).filter(|claim| *claim != AddressClaim::Trusted)?;
        Some((Arc::clone(node), claim))
    };
    offline.chain(expired).filter_map(with_claim).collect()
}
