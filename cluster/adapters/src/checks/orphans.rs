//! Removes Nacos instances whose process has ended while their member was down or hung, so that nobody saw their gRPC
//! connection close. Their leases would keep them listed for a minute.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use kenger_api::adapter::Registry;
use kenger_cluster::state::NodeRecord;
use tokio::time::{sleep, timeout};

use super::probe::is_listening;
use crate::node_data::NodeData;

/// Maximum number of namespaces that are probed concurrently, each with one connection.
pub(crate) const PROBES_MAX: usize = 16;
const TICK: Duration = Duration::from_secs(1);
/// A connection renews its leases every five seconds.
const SILENT_TICKS: u64 = 6;
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(2);

/// Never returns.
pub(crate) async fn run(registry: Registry) {
    let mut led_ticks = 0;
    loop {
        sleep(TICK).await;
        led_ticks = if registry.leads() { led_ticks + 1 } else { 0 };
        let heard = registry.heard_within(SILENT_TICKS * TICK.as_millis() as u64).await;
        let Some((view, heard)) = registry.view().zip(heard).filter(|_| led_ticks >= SILENT_TICKS) else {
            continue;
        };

        let mut rounds = Vec::new();
        for namespace in view.namespaces() {
            let nodes = view.nodes(namespace).map(|node| &**node);
            let (suspects, others): (Vec<_>, _) =
                nodes.partition(|node| !heard.contains(&node.id) && has_connection(node));
            if !suspects.is_empty() {
                rounds.push(remove_dead(&registry, suspects, others));
            }
        }
        stream::iter(rounds).buffer_unordered(PROBES_MAX).count().await;
    }
}

fn has_connection(node: &NodeRecord) -> bool {
    NodeData::of(node).nacos.is_some_and(|origin| origin.connection.is_some())
}

/// A firewall also refuses connections, so that counts only if another node of the service accepts them.
async fn remove_dead(registry: &Registry, suspects: Vec<&NodeRecord>, others: Vec<&NodeRecord>) {
    let mut dead = Vec::new();
    let mut is_reachable = false;
    let probes = async {
        for node in suspects {
            match is_listening(node).await {
                Some(true) => is_reachable = true,
                Some(false) => dead.push(node),
                None => {}
            }
        }
        for node in others {
            is_reachable = is_reachable || (!dead.is_empty() && is_listening(node).await == Some(true));
        }
    };
    let _ = timeout(NAMESPACE_TIMEOUT, probes).await;

    if is_reachable {
        for node in dead {
            // Fails if its client has registered it again meanwhile.
            let _ = registry.deregister(node).await;
        }
    }
}
