//! Lets the requests for a service's dependants wait while it is replaced. A proxy in front of it would otherwise fail them.
//!
//! The file does not show which of those requests need the service, so the pause is short, however long the replacement takes.

use std::time::Duration;

use futures_util::future::join_all;
use kenger_sdk::Client;
use kenger_types::api::NodeDrain;
use kenger_types::{Node, Wait};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::site::{Site, is_node_of};
use crate::machine::driver;
use crate::machine::driver::registry::Registry;
use crate::machine::terminal::{say, warn};

const PAUSE_MAX: Duration = Duration::from_secs(8);
/// For the requests in flight. Longer ones, such as WebSockets, continue.
const IN_FLIGHT_WAIT: Duration = Duration::from_secs(1);
/// Outlasts the pause, so that no waiting request times out.
const HOLD_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Pause {
    end: CancellationToken,
    task: JoinHandle<()>,
}

impl Pause {
    /// A dependant that cannot be paused keeps getting its requests, as with `docker compose up`.
    pub(super) async fn begin(site: &Site<'_>) -> Self {
        let client = site.registry.client.clone();
        let nodes = prepare_dependants(site).await;
        let drains =
            Vec::from_iter(nodes.iter().map(|node| drain_of(node, Some(Wait::at_most(IN_FLIGHT_WAIT)))));

        // It also ends if the script is killed.
        let end = site.service.host.closed.child_token();
        end.run_until_cancelled(join_all(drains.iter().map(|drain| client.drain(drain)))).await;
        let ended = end.clone().cancelled_owned();
        let task = tokio::spawn(async move {
            let _ = timeout(PAUSE_MAX, ended).await;
            for node in nodes {
                resume(&client, &node).await;
            }
        });
        Self { end, task }
    }

    pub(super) async fn end(self) {
        self.end.cancel();
        let _ = self.task.await;
    }
}

/// Makes the gateways hold the requests of all labelled dependants. Returns their nodes that do not drain.
async fn prepare_dependants(Site { service, registry, .. }: &Site<'_>) -> Vec<Node> {
    let mut paused = Vec::new();
    for (name, labels) in service.labelled_dependants() {
        let containers = service.running_at_start(name);
        say(&format!("requests for {name} wait too, for at most {PAUSE_MAX:?}"));
        let registry = Registry::with_client(registry.client.clone(), labels.namespace);
        driver::hold_requests(&registry, HOLD_TIMEOUT).await;
        let nodes = registry.nodes().await.unwrap_or_default().into_iter();
        paused.extend(nodes.filter(|node| {
            node.draining_weight.is_none() && containers.iter().any(|container| is_node_of(node, container))
        }));
    }
    paused
}

fn drain_of(node: &Node, wait: Option<Wait>) -> NodeDrain {
    NodeDrain::new(node.ns.clone(), node.host.clone(), node.port, wait)
}

async fn resume(client: &Client, node: &Node) {
    let request = NodeDrain { draining: false, ..drain_of(node, None) };
    if let Err(error) = client.drain(&request).await
        && !error.is_not_found()
    {
        warn(&format!("a node of {} may still drain; restart its container: {error}", node.ns));
    }
}
