//! Lets the requests for a service's dependants wait while it is replaced. A proxy in front of it would otherwise fail them.

use std::time::Duration;

use futures_util::future::join_all;
use kenger_sdk::Client;
use kenger_types::api::NodeDrain;
use kenger_types::{Node, Wait};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::holds::Holds;
use crate::containers::release::plan::{Dependant, PauseLength};
use crate::containers::release::session::{Session, is_node_of};
use crate::containers::release::snapshot::Observation;
use crate::driver::registry::Registry;
use crate::process::terminal::{say, warn};

const SHORT_PAUSE: Duration = Duration::from_secs(8);
/// For the requests in flight. Longer ones, such as WebSockets, continue.
const IN_FLIGHT_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct Pause {
    end: CancellationToken,
    tasks: JoinSet<()>,
}

impl Pause {
    /// The replacement takes at most the time of `gap`. A dependant that cannot be paused keeps getting its requests.
    pub(crate) async fn begin(
        session: &Session<'_>,
        holds: &Holds<'_>,
        dependants: &[Dependant],
        seen: &Observation,
        gap: Duration,
    ) -> Self {
        // It also ends if the script is killed.
        let mut pause = Self { end: session.service.host.closed.child_token(), tasks: JoinSet::new() };
        for dependant in dependants {
            let Dependant { name, namespace: Some(namespace), pause: Some(length), .. } = dependant else {
                continue;
            };
            let limit = if *length == PauseLength::Short { SHORT_PAUSE } else { gap };

            let registry = Registry::with_client(session.registry.client.clone(), namespace.clone());
            let mut nodes = match registry.nodes().await {
                Ok(nodes) => nodes,
                Err(error) => {
                    warn(&format!("requests for {name} may fail: {}", error.describe().0));
                    continue;
                }
            };
            let containers = seen.of_service(name);
            nodes.retain(|node| {
                node.draining_weight.is_none()
                    && containers.iter().any(|container| is_node_of(node, container))
            });

            // It outlasts a short pause, so that no waiting request times out.
            if holds.raise(&registry, limit.max(2 * SHORT_PAUSE)).await {
                say(&format!("requests for {name} wait too"));
                pause.add(registry.client.clone(), name.to_owned(), nodes, limit).await;
            }
        }
        pause
    }

    async fn add(&mut self, client: Client, name: String, nodes: Vec<Node>, limit: Duration) {
        let drains =
            Vec::from_iter(nodes.iter().map(|node| drain_of(node, Some(Wait::at_most(IN_FLIGHT_WAIT)))));
        self.end.run_until_cancelled(join_all(drains.iter().map(|drain| client.drain(drain)))).await;

        let ended = self.end.clone().cancelled_owned();
        self.tasks.spawn(async move {
            if timeout(limit, ended).await.is_err() && limit == SHORT_PAUSE {
                warn(&format!(
                    "requests for {name} no longer wait, and may fail. With `restart: true` in its depends_on, they would keep waiting"
                ));
            }
            for node in nodes {
                resume(&client, &node).await;
            }
        });
    }

    pub(crate) async fn end(self) {
        self.end.cancel();
        self.tasks.join_all().await;
    }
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
