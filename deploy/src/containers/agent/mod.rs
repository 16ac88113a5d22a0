//! `kenger compose agent`: registers the labelled containers of one Docker engine.
//!
//! The [`follower`] reads the [`engine`], and publishes a [`view`] of the containers with their [`placement`] and
//! [`names`]. A loop compares that view with the registry: [`admission`], [`readiness`], [`nodes`], [`routes`], [`succession`] and
//! [`problems`]. The agent deregisters nothing when it stops or loses the engine, because the containers keep running.

mod admission;
mod engine;
mod follower;
mod names;
mod nodes;
mod placement;
mod problems;
mod readiness;
mod remedy;
mod routes;
mod succession;
mod view;

use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use clap::Args;
use futures_util::future::LocalBoxFuture;
use kenger_sdk::Client;
use kenger_types::parse;
use tokio::sync::watch;
use tokio::time::sleep;

use super::context::{Context, Record};
use crate::machine::network;
use crate::process::env;
use crate::process::signals::StopSignals;
use crate::{CommandError, Result};
use engine::Engine;
use follower::Follower;
use nodes::{HEARTBEAT_INTERVAL, Nodes};
use placement::Topology;
use problems::Problems;
use readiness::{Readiness, Status};
use routes::Routes;
use succession::Succession;
use view::View;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Gathers a burst of changes into one pass.
const PASS_INTERVAL_MIN: Duration = Duration::from_millis(20);

#[derive(Args)]
pub struct AgentCommand {
    /// The Docker engine, or a proxy of its socket
    #[arg(long, value_name = "URL", env = "DOCKER_HOST", default_value = "unix:///var/run/docker.sock", value_parser = Engine::new)]
    engine: Engine,
    /// Comma-separated networks that both the gateway and the agent have joined
    #[arg(long, value_name = "LIST", env = "KENGER_NETWORKS", default_value = "kenger")]
    networks: String,
    /// This machine's address, at which other machines reach published ports
    #[arg(long, value_name = "IP", env = "KENGER_ADDRESS", value_parser = network::routable_address)]
    address: Option<IpAddr>,
    #[command(flatten)]
    context: Context,
}

/// Runs until a stop signal.
pub fn run(command: &AgentCommand) -> LocalBoxFuture<'_, Result<()>> {
    Box::pin(follow(command))
}

async fn follow(command: &AgentCommand) -> Result<()> {
    let AgentCommand { engine, context, .. } = command;
    let networks = parse::list(&command.networks).ok().filter(|networks| !networks.is_empty());
    let networks =
        networks.ok_or_else(|| CommandError::Usage("KENGER_NETWORKS has an empty name".to_owned()))?;
    let topology = Topology { networks, address: command.address };

    let mut stop = StopSignals::listen()?;
    let _lock = context.layout().lock("agent")?;

    let (sender, views) = watch::channel(View::default());
    let follower = Follower::new(engine, &topology, context.record("images")?);
    let reconcile = async { Ok::<_, CommandError>(Agent::new(context, &topology).await?.run(views).await) };
    tokio::select! {
        error = Box::pin(follower.run(sender)) => {
            Err(CommandError::Unavailable(format!("{error}; exiting, so that the socket is mounted again")))
        }
        failed = Box::pin(reconcile) => match failed? {},
        () = stop.next() => Ok(()),
    }
}

struct Agent<'a> {
    admissions: Record<admission::Decisions>,
    readiness: Readiness,
    nodes: Nodes,
    routes: Routes,
    succession: Succession,
    problems: Problems<'a>,
}

impl<'a> Agent<'a> {
    async fn new(context: &Context, topology: &'a Topology) -> Result<Self> {
        let mut id = context.record::<String>("id")?;
        if id.get().is_empty() {
            id.set(format!("{:012x}", env::random_u128() >> 80))?;
        }

        let client = context.client()?;
        let (nodes, readiness) = adopt(&client, id.get()).await;
        tracing::info!(agent = id.get(), "following the containers");
        Ok(Self {
            admissions: context.record("admissions")?,
            readiness,
            nodes,
            routes: Routes::new(client.clone(), context.record("routes")?, context.record("guarded")?),
            succession: Succession { client: client.clone(), seen: context.record("versions")? },
            problems: Problems::new(client, id.get().parse()?, topology),
        })
    }

    async fn run(mut self, mut views: watch::Receiver<View>) -> Infallible {
        loop {
            let view = views.borrow_and_update().clone();
            let view = admission::admit(view, &mut self.admissions);
            let reconciled = self.reconcile(&view).await;
            self.problems.update(&view, &self.readiness, &self.nodes, &self.routes);
            if let Err(error) = self.problems.report().await {
                tracing::warn!(%error, "cannot report the containers' problems");
            }

            let wait = match reconciled {
                Ok(true) => Duration::ZERO,
                Ok(false) => HEARTBEAT_INTERVAL,
                Err(error) => {
                    tracing::warn!(error = error.describe().0, "cannot update the registry");
                    RETRY_DELAY
                }
            };
            sleep(PASS_INTERVAL_MIN).await;
            tokio::select! {
                _ = views.changed() => {}
                () = self.readiness.until_a_probe_ends() => {}
                () = sleep(wait) => {}
            }
        }
    }

    /// Returns true if more is left to do.
    async fn reconcile(&mut self, view: &View) -> Result<bool> {
        self.readiness.update(view);
        self.nodes.heartbeat(view).await?;
        let has_written = self.nodes.reconcile(view, &self.readiness).await?;
        if has_written || !view.is_complete {
            return Ok(has_written);
        }

        let mut ready = Vec::from_iter(view.reachable().map(|(container, _)| container));
        ready.retain(|container| matches!(self.readiness.status(container), Status::Ready(_)));
        let claims = ready.iter().flat_map(|container| routes::claims(container)).collect();
        let namespaces = ready.iter().map(|container| &container.labels.namespace).collect();

        let routed = self.routes.reconcile(view, claims).await;
        self.succession.reconcile(view, &namespaces).await.and(routed)
    }
}

async fn adopt(client: &Client, id: &str) -> (Nodes, Readiness) {
    loop {
        match Nodes::adopt(client, id).await {
            Ok(adopted) => return adopted,
            Err(error) => tracing::warn!(%error, "waiting for the registry"),
        }
        sleep(RETRY_DELAY).await;
    }
}
