//! A service together with its namespace: which node belongs to which container, and how containers leave.

use std::collections::BTreeMap;
use std::time::Duration;

use kenger_types::{Node, NodeStatus, ServiceVersion};

use super::drain::{self, Streams};
use super::holds::Holds;
use crate::containers::container::Container;
use crate::containers::labels::Labels;
use crate::containers::metadata;
use crate::containers::release::project::service::{Service, names};
use crate::driver::registry::Registry;
use crate::driver::verdict::PATIENCE;
use crate::process::terminal::say;
use crate::{Result, eventually};

/// Outlasts an election.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(15);
/// For losers, while the winners serve.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);
/// The engine's default for `stop_grace_period`.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// What a release works with. The timeouts are those of the command line.
pub(crate) struct Site<'a> {
    pub(crate) service: Service<'a>,
    pub(crate) labels: Labels,
    pub(crate) registry: Registry,
    pub(crate) holds: &'a Holds<'a>,
    pub(crate) start_timeout: Option<Duration>,
    pub(crate) drain_timeout: Option<Duration>,
}

impl Site<'_> {
    /// Returns the site of another service, whose containers have these labels.
    pub(crate) fn other<'b>(&'b self, name: &'b str, labels: Labels) -> Site<'b> {
        let registry = Registry::with_client(self.registry.client.clone(), labels.namespace.clone());
        Site { service: self.service.other(name), labels, registry, ..*self }
    }

    /// Without a registry, a command fails here, before anything changes.
    pub(crate) async fn await_registry(&self) -> Result<()> {
        eventually(CONTACT_TIMEOUT, async || self.registry.read().await).await.map(drop)
    }

    /// Returns the nodes of these containers, and the other nodes.
    pub(crate) async fn partition_nodes(&self, containers: &[Container]) -> Result<(Vec<Node>, Vec<Node>)> {
        let nodes = eventually(PATIENCE, async || self.registry.nodes().await).await?;
        Ok(nodes.into_iter().partition(|node| containers.iter().any(|container| is_node_of(node, container))))
    }

    /// Sorts containers by version. One that has neither a node nor an image is left out.
    pub(crate) async fn by_version(
        &self,
        containers: &[Container],
    ) -> Result<BTreeMap<ServiceVersion, Vec<Container>>> {
        let (nodes, _) = self.partition_nodes(containers).await?;
        let mut versions = BTreeMap::<_, Vec<_>>::new();
        for container in containers {
            let version = match nodes.iter().find(|node| is_node_of(node, container)) {
                Some(node) => node.metadata.version().unwrap_or_default().parse().ok(),
                None => self.service.version_of(container).await.ok(),
            };
            if let Some(version) = version {
                versions.entry(version).or_default().push(container.clone());
            }
        }
        Ok(versions)
    }

    /// Drains, stops and removes the losers. Returns false and keeps them if no winner gets requests.
    pub(crate) async fn retire(&self, losers: &[Container], winners: &[Container]) -> Result<bool> {
        let are_drained = self.drain_losers(losers, winners).await?;
        if are_drained {
            self.remove(losers).await?;
        }
        Ok(are_drained)
    }

    /// The first half of [`Self::retire`].
    pub(crate) async fn drain_losers(&self, losers: &[Container], winners: &[Container]) -> Result<bool> {
        let (winning, _) = self.partition_nodes(winners).await?;
        if !winning
            .iter()
            .any(|node| node.status == NodeStatus::Online && !node.held && node.weight.get() > 0)
        {
            return Ok(false);
        }

        say(&format!("draining and removing {}", names(losers)));
        let (nodes, _) = self.partition_nodes(losers).await?;
        drain::drain(
            &self.registry.client,
            &nodes,
            self.drain_timeout.unwrap_or(DRAIN_TIMEOUT),
            Streams::Await,
        )
        .await?;
        Ok(true)
    }

    pub(crate) async fn remove(&self, losers: &[Container]) -> Result<()> {
        let remaining = self.service.refresh(losers).await?;
        self.service.apply("stop", &remaining).await?;
        self.service.apply("rm", &remaining).await
    }

    /// Drains containers that nothing replaces yet, so new requests wait.
    pub(crate) async fn drain_before_gap(&self, containers: &[Container]) -> Result<()> {
        let registry = &self.registry;
        let streams = if self.drain_timeout.is_some() { Streams::Await } else { Streams::Close };
        let nodes = async || {
            let mut nodes = registry.nodes().await?;
            nodes.retain(|node| containers.iter().any(|container| is_node_of(node, container)));
            Ok(nodes)
        };

        let draining = eventually(CONTACT_TIMEOUT, &nodes).await?;
        tokio::select! {
            drained = drain::drain(&registry.client, &draining, self.gap_drain_timeout(containers), streams) => drained,
            // The script was killed, so nothing will stop the containers.
            () = self.service.host.closed.cancelled() => drain::end(&registry.client, nodes().await?).await,
        }
    }

    /// By default, requests in flight get as long as `docker compose up` would give them.
    pub(crate) fn gap_drain_timeout(&self, containers: &[Container]) -> Duration {
        self.drain_timeout.unwrap_or_else(|| stop_timeout(containers))
    }
}

pub(crate) fn stop_timeout(containers: &[Container]) -> Duration {
    let seconds =
        containers.iter().filter_map(|container| u64::try_from(container.config.stop_timeout?).ok());
    seconds.map(Duration::from_secs).fold(STOP_TIMEOUT, Duration::max)
}

pub(crate) fn is_node_of(node: &Node, container: &Container) -> bool {
    node.metadata.get(metadata::CONTAINER_ID) == Some(container.id())
}
