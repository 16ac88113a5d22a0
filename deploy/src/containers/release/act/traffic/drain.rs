//! Takes requests away from nodes before their containers stop, and gives them back.

use std::time::Duration;

use futures_util::future::try_join_all;
use kenger_sdk::Client;
use kenger_types::api::NodeDrain;
use kenger_types::gateway::DrainProgress;
use kenger_types::{Node, NodeStatus, Wait, text};
use tokio::time::{Instant, sleep, timeout};

use crate::containers::container::{Container, STOP_TIMEOUT};
use crate::containers::metadata;
use crate::containers::release::docker::service::names;
use crate::containers::release::session::{CONTACT_TIMEOUT, Session, is_node_of};
use crate::driver::verdict::PATIENCE;
use crate::process::terminal::{say, warn};
use crate::{POLL_INTERVAL, Result, eventually};

/// For losers, while the winners serve.
const LOSERS_TIMEOUT: Duration = Duration::from_secs(300);
/// The length of one request that waits for a drain, and the time that [`Streams::Close`] gives.
const WAIT: Duration = Duration::from_secs(2);
/// What outlasts this is named.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// What a drain does about WebSockets, event streams and TCP connections, which may never end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Streams {
    Await,
    Close,
}

/// Drains containers that are about to be removed. Returns false and leaves them serving if no winner gets requests.
pub(crate) async fn losers(
    session: &Session<'_>,
    losers: &[Container],
    winners: &[Container],
) -> Result<bool> {
    let (winning, _) = session.partition_nodes(winners).await?;
    if !winning.iter().any(|node| node.status == NodeStatus::Online && !node.held && node.weight.get() > 0) {
        return Ok(false);
    }
    if losers.is_empty() {
        return Ok(true);
    }

    say(&format!("draining and removing {}", names(losers)));
    let (nodes, _) = session.partition_nodes(losers).await?;
    let limit = session.request.drain_timeout.unwrap_or(LOSERS_TIMEOUT);
    drain(&session.registry.client, &nodes, limit, Streams::Await).await.map(|()| true)
}

/// Drains containers that nothing replaces yet, so new requests wait.
pub(crate) async fn before_gap(session: &Session<'_>, containers: &[Container]) -> Result<()> {
    let registry = &session.registry;
    let streams = if session.request.drain_timeout.is_some() { Streams::Await } else { Streams::Close };
    let nodes = async || {
        let mut nodes = registry.nodes().await?;
        nodes.retain(|node| containers.iter().any(|container| is_node_of(node, container)));
        Ok(nodes)
    };

    let draining = eventually(CONTACT_TIMEOUT, &nodes).await?;
    tokio::select! {
        drained = drain(&registry.client, &draining, timeout_before_gap(session, containers), streams) => drained,
        // The script was killed, so nothing will stop the containers.
        () = session.service.host.closed.cancelled() => end(&registry.client, nodes().await?).await,
    }
}

/// By default, requests in flight get as long as `docker compose up` would give them.
pub(crate) fn timeout_before_gap(session: &Session<'_>, containers: &[Container]) -> Duration {
    session.request.drain_timeout.unwrap_or_else(|| stop_timeout(containers))
}

pub(crate) fn stop_timeout(containers: &[Container]) -> Duration {
    containers.iter().map(Container::stop_timeout).fold(STOP_TIMEOUT, Duration::max)
}

/// Returns when the nodes have no request in flight, or after `limit`.
async fn drain(client: &Client, nodes: &[Node], limit: Duration, streams: Streams) -> Result<()> {
    match timeout(limit, try_join_all(nodes.iter().map(|node| drain_node(client, node, limit, streams))))
        .await
    {
        Ok(drained) => drop(drained?),
        Err(_) => warn(&format!("requests may still be in flight after {limit:?} (--drain-timeout)")),
    }
    Ok(())
}

async fn drain_node(client: &Client, node: &Node, limit: Duration, streams: Streams) -> Result<()> {
    let request = NodeDrain::new(node.ns.clone(), node.host.clone(), node.port, Some(Wait::at_most(WAIT)));
    let unfinished = async || match client.drain(&request).await {
        Err(error) if error.is_not_found() => Ok(None),
        progress => Ok(Some(progress?).filter(|progress| !progress.drained)),
    };
    let container = node.metadata.get(metadata::CONTAINER_NAME).unwrap_or_default();

    let mut quiet_until = Some(Instant::now() + QUIET_TIME);
    while let Some(progress) = eventually(PATIENCE, &unfinished).await? {
        if streams == Streams::Close && has_only_streams(client, &progress).await.unwrap_or(false) {
            say(&format!("closing the streams of {container}; to wait for them, set --drain-timeout"));
            break;
        }
        if let Some(delay) = progress.waiting_for.first()
            && quiet_until.take_if(|until| *until <= Instant::now()).is_some()
        {
            say(&format!(
                "waiting for {container} (gateway {}: {}). What is still open is closed after {} (--drain-timeout)",
                delay.gateway,
                delay.reason,
                text::age(limit.as_secs())
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn has_only_streams(client: &Client, progress: &DrainProgress) -> Result<bool> {
    client.refreshed_gateways().await?;
    let mut gateways = client.gateways().await?;
    gateways.retain(|gateway| gateway.diagnostics.streaming_nodes.contains(&progress.node.id));
    Ok(progress.waiting_for.iter().all(|delay| gateways.iter().any(|gateway| gateway.name == delay.gateway)))
}

/// Keeps requests from nodes that have had none.
pub(crate) async fn begin(client: &Client, nodes: &[Node]) -> Result<()> {
    for node in nodes.iter().filter(|node| node.draining_weight.is_none()) {
        match client.drain(&NodeDrain::new(node.ns.clone(), node.host.clone(), node.port, None)).await {
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Ends the drains of nodes that are wanted again.
pub(crate) async fn end(client: &Client, nodes: Vec<Node>) -> Result<()> {
    for node in nodes.into_iter().filter(|node| node.draining_weight.is_some()) {
        let drain = NodeDrain::new(node.ns, node.host, node.port, None);
        client.drain(&NodeDrain { draining: false, if_revision: Some(node.mod_revision), ..drain }).await?;
    }
    Ok(())
}
