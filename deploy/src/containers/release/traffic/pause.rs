//! Lets the requests for a service's dependants wait while it is replaced. A proxy in front of it would otherwise fail them.
//!
//! The file does not show which of those requests need the service, so the pause is short. Only a dependant with `restart: true`, which
//! `docker compose up` would stop meanwhile, waits for the whole replacement.

use std::time::Duration;

use futures_util::future::join_all;
use kenger_sdk::Client;
use kenger_types::api::NodeDrain;
use kenger_types::{Node, Wait};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::site::{Site, is_node_of};
use crate::containers::release::project::definition::Order;
use crate::driver::registry::Registry;
use crate::process::terminal::{say, warn};

const SHORT_PAUSE: Duration = Duration::from_secs(8);
/// For the requests in flight. Longer ones, such as WebSockets, continue.
const IN_FLIGHT_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
enum Length {
    Short,
    /// Until the replacement ends, which takes at most this long.
    Whole(Duration),
}

impl Length {
    fn limit(self) -> Duration {
        match self {
            Self::Short => SHORT_PAUSE,
            Self::Whole(gap) => gap,
        }
    }
}

pub(crate) struct Pause {
    end: CancellationToken,
    tasks: JoinSet<()>,
}

impl Pause {
    /// The replacement takes at most the time of `gap`. A dependant that cannot be paused keeps getting its requests.
    pub(crate) async fn begin(site: &Site<'_>, order: Order, gap: Duration) -> Self {
        let service = &site.service;
        // It also ends if the script is killed.
        let mut pause = Self { end: service.host.closed.child_token(), tasks: JoinSet::new() };
        for (name, labels) in service.labelled_dependants() {
            let is_restarted =
                service.dependants().any(|(other, dependency)| other == name && dependency.restart);
            let length = match order {
                _ if is_restarted => Length::Whole(gap),
                Order::StopFirst => Length::Short,
                Order::StartFirst => continue,
            };

            let registry = Registry::with_client(site.registry.client.clone(), labels.namespace);
            let mut nodes = match registry.nodes().await {
                Ok(nodes) => nodes,
                Err(error) => {
                    warn(&format!("requests for {name} may fail: {}", error.describe().0));
                    continue;
                }
            };
            let containers = service.running_at_start(name);
            nodes.retain(|node| {
                node.draining_weight.is_none()
                    && containers.iter().any(|container| is_node_of(node, container))
            });

            // It outlasts a short pause, so that no waiting request times out.
            if site.holds.raise(&registry, length.limit().max(2 * SHORT_PAUSE)).await {
                say(&format!("requests for {name} wait too"));
                pause.add(registry.client.clone(), name.to_owned(), nodes, length).await;
            }
        }
        pause
    }

    async fn add(&mut self, client: Client, name: String, nodes: Vec<Node>, length: Length) {
        let drains =
            Vec::from_iter(nodes.iter().map(|node| drain_of(node, Some(Wait::at_most(IN_FLIGHT_WAIT)))));
        self.end.run_until_cancelled(join_all(drains.iter().map(|drain| client.drain(drain)))).await;

        let ended = self.end.clone().cancelled_owned();
        self.tasks.spawn(async move {
            if timeout(length.limit(), ended).await.is_err() && matches!(length, Length::Short) {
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
