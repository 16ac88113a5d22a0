//! Takes requests away from nodes before their containers stop, and gives them back.

use std::time::Duration;

use futures_util::future::try_join_all;
use kenger_sdk::Client;
use kenger_types::api::{NodeDrain, NodeRegister};
use kenger_types::{Node, Wait, text};
use tokio::time::{sleep, timeout};

use crate::machine::compose::metadata;
use crate::machine::driver::verdict::PATIENCE;
use crate::machine::terminal::{say, warn};
use crate::machine::{POLL_INTERVAL, Result, eventually};

/// The length of one request that waits for a drain. What outlasts the first one is named.
const WAIT: Duration = Duration::from_secs(5);

/// Returns when the nodes have no request in flight, or after `limit`.
pub(super) async fn drain(client: &Client, nodes: &[Node], limit: Duration) -> Result<()> {
    match timeout(limit, try_join_all(nodes.iter().map(|node| drain_node(client, node, limit)))).await {
        Ok(drained) => drop(drained?),
        Err(_) => warn(&format!("requests may still be in flight after {limit:?} (--drain-timeout)")),
    }
    Ok(())
}

async fn drain_node(client: &Client, node: &Node, limit: Duration) -> Result<()> {
    let request = NodeDrain::new(node.ns.clone(), node.host.clone(), node.port, Some(Wait::at_most(WAIT)));
    let unfinished = async || match client.drain(&request).await {
        Err(error) if error.is_not_found() => Ok(None),
        progress => Ok(Some(progress?).filter(|progress| !progress.drained)),
    };

    let mut is_named = false;
    while let Some(progress) = eventually(PATIENCE, &unfinished).await? {
        if let Some(delay) = progress.waiting_for.first().filter(|_| !is_named) {
            is_named = true;
            say(&format!(
                "waiting for {} (gateway {}: {}). An open WebSocket or a download is closed after {} (--drain-timeout)",
                node.metadata.get(metadata::CONTAINER_NAME).unwrap_or_default(),
                delay.gateway,
                delay.reason,
                text::age(limit.as_secs())
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Ends the drains of nodes that are wanted again.
pub(super) async fn end(client: &Client, nodes: Vec<Node>) -> Result<()> {
    for node in nodes.into_iter().filter(|node| node.draining_weight.is_some()) {
        let Node { ns, host, port, health_path, metadata, ttl_seconds, mod_revision, .. } = node;
        let if_revision = Some(mod_revision);
        let again = NodeRegister {
            health_path,
            metadata,
            ttl_seconds,
            if_revision,
            ..NodeRegister::new(ns, host, port)
        };
        client.register(&again).await?;
    }
    Ok(())
}
