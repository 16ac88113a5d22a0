//! Moves a service's requests from its old containers to the new ones, and removes the losers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use kenger_types::api::{NodeDrain, NodeRegister};
use kenger_types::reason::code;
use kenger_types::rollout::RolloutState;
use kenger_types::{Node, NodeStatus, Revision, ServiceVersion, Wait};
use tokio::time::{Instant, sleep, timeout};

use super::service::Service;
use crate::machine::compose::container::{Container, HealthStatus};
use crate::machine::compose::metadata;
use crate::machine::driver::registry::Registry;
use crate::machine::driver::verdict::{self, PATIENCE, Watch};
use crate::machine::terminal::{remark, say, warn};
use crate::machine::{CommandError, Result, eventually};

/// Outlasts an election.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(15);
/// Each poll runs `docker` twice.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The length of one request that waits for a drain.
const DRAIN_WAIT: Duration = Duration::from_secs(10);

/// What a release works with.
pub(super) struct Site<'a> {
    pub(super) service: Service<'a>,
    pub(super) registry: Registry,
    pub(super) start_timeout: Duration,
    pub(super) drain_timeout: Duration,
}

impl Site<'_> {
    /// Without a registry, a command fails here, before anything changes.
    pub(super) async fn await_registry(&self) -> Result<()> {
        eventually(CONTACT_TIMEOUT, async || self.registry.read().await).await.map(drop)
    }

    /// Returns the nodes of these containers, and the other nodes.
    pub(super) async fn partition_nodes(&self, containers: &[Container]) -> Result<(Vec<Node>, Vec<Node>)> {
        let nodes = eventually(PATIENCE, async || self.registry.nodes().await).await?;
        Ok(nodes.into_iter().partition(|node| containers.iter().any(|container| is_node_of(node, container))))
    }

    /// Sorts containers by version. One that has neither a node nor an image is left out.
    pub(super) async fn by_version(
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
    async fn retire(&self, losers: &[Container], winners: &[Container]) -> Result<bool> {
        let (winning, _) = self.partition_nodes(winners).await?;
        if !winning
            .iter()
            .any(|node| node.status == NodeStatus::Online && !node.held && node.weight.get() > 0)
        {
            return Ok(false);
        }

        say(&format!("draining and removing {}", names(losers)));
        let (nodes, _) = self.partition_nodes(losers).await?;
        match timeout(self.drain_timeout, try_join_all(nodes.iter().map(|node| self.drain(node)))).await {
            Ok(drained) => drop(drained?),
            Err(_) => warn(&format!(
                "requests may still be in flight after {:?} (--drain-timeout)",
                self.drain_timeout
            )),
        }

        let mut remaining = self.service.containers().await?;
        remaining.retain(|found| losers.iter().any(|container| container.id() == found.id()));
        self.service.apply("stop", &remaining).await?;
        self.service.apply("rm", &remaining).await?;
        Ok(true)
    }

    async fn drain(&self, node: &Node) -> Result<()> {
        let request =
            NodeDrain::new(node.ns.clone(), node.host.clone(), node.port, Some(Wait::at_most(DRAIN_WAIT)));
        let is_drained = async || match self.registry.client.drain(&request).await {
            Err(error) if error.is_not_found() => Ok(true),
            progress => Ok(progress?.drained),
        };
        while !eventually(PATIENCE, &is_drained).await? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn is_node_of(node: &Node, container: &Container) -> bool {
    node.metadata.get(metadata::CONTAINER_ID) == Some(container.id())
}

fn names(containers: &[Container]) -> String {
    Vec::from_iter(containers.iter().map(Container::name)).join(", ")
}

pub(super) struct Replacement<'a> {
    pub(super) site: &'a Site<'a>,
    pub(super) version: ServiceVersion,
    /// As they were before the start.
    pub(super) new: Vec<Container>,
    pub(super) old: Vec<Container>,
}

impl Replacement<'_> {
    /// Waits until the agent has registered all new containers. `started` is the result of starting them.
    pub(super) async fn until_ready(&self, started: Result<()>) -> Result<()> {
        if let Err(error) = started {
            return self.fail(&format!("did not start: {}", error.describe().0), None).await;
        }

        let deadline = Instant::now() + self.site.start_timeout;
        loop {
            let current = self.check_running().await?;
            let (nodes, _) = self.site.partition_nodes(&self.new).await?;
            let is_ready = |container| {
                nodes.iter().any(|node| is_node_of(node, container) && node.status == NodeStatus::Online)
            };
            let Some(late) = current.iter().find(|container| !is_ready(*container)) else {
                return self.end_drains(nodes).await;
            };

            let problems = self.site.registry.client.cluster_problems().await.unwrap_or_default().problems;
            let problem = problems.iter().find(|problem| {
                problem.name == late.id() && !problem.reason.has(code::container_unpublished)
            });
            if Instant::now() >= deadline
                || problem.is_some_and(|problem| {
                    [code::container_unreachable, code::container_label_invalid]
                        .iter()
                        .any(|code| problem.reason.has(code))
                })
            {
                let cause = match problem {
                    Some(problem) => problem.to_string(),
                    None if late.state.health.status == HealthStatus::Starting => {
                        "its HEALTHCHECK has not passed within --start-timeout".to_owned()
                    }
                    None => "it was not registered within --start-timeout; check kenger.port, and that the agent runs"
                        .to_owned(),
                };
                return self.fail(&format!("did not become ready: {cause}"), Some(late)).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// An interrupted release may have begun to drain the containers that are now wanted again.
    async fn end_drains(&self, nodes: Vec<Node>) -> Result<()> {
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
            self.site.registry.client.register(&again).await?;
        }
        Ok(())
    }

    /// Returns the current state of the new containers, and fails the release if one has ended.
    async fn check_running(&self) -> Result<Vec<Container>> {
        let mut current = self.site.service.containers().await?;
        current.retain(|found| self.new.iter().any(|new| new.id() == found.id()));
        for before in &self.new {
            let event = match current.iter().find(|found| found.id() == before.id()) {
                None => "was removed".to_owned(),
                Some(now) if now.state.status == "paused" => "is paused".to_owned(),
                Some(now) if !now.is_running() => format!("exited with code {}", now.state.exit_code),
                Some(now) if now.restart_count > before.restart_count => {
                    "exited, and was restarted".to_owned()
                }
                Some(_) => continue,
            };
            return self.fail(&format!("failed: {} {event}", before.name()), Some(before)).await;
        }
        Ok(current)
    }

    /// Shows a rollout until it ends.
    pub(super) async fn watch(&self, id: Revision) -> Result<()> {
        let Site { registry, service, .. } = self.site;
        let mut watch = Watch::new(id, format!("kenger-release {} --rollback", service.name));
        loop {
            let rollout = watch.poll(registry).await?.ok_or_else(interrupted)?;
            match rollout.state {
                RolloutState::Done => return Ok(()),
                state if !state.is_active() => {
                    return self.fail(&verdict::failure(registry, &rollout).await, None).await;
                }
                _ => {}
            }
            self.check_running().await?;
            watch.check_progress(registry, &rollout).await?;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Gives the version all requests without a comparison.
    pub(super) async fn switch(&self, rollout: Option<Revision>) -> Result<()> {
        let registry = &self.site.registry;
        let ended =
            eventually(PATIENCE, async || verdict::switch(registry, &self.version, rollout).await).await?;
        match ended.filter(|rollout| rollout.state != RolloutState::Done) {
            Some(rollout) => self.fail(&verdict::failure(registry, &rollout).await, None).await,
            None => Ok(()),
        }
    }

    pub(super) async fn succeed(&self) -> Result<()> {
        let registry = &self.site.registry;
        let version = &self.version;
        eventually(PATIENCE, async || registry.await_gateways().await).await?;
        if !self.old.is_empty() && !self.site.retire(&self.old, &self.new).await? {
            return Err(CommandError::Unconfirmed(format!(
                "no node of {version} gets requests, so the old containers stay; see `kengerctl node list {}`",
                registry.namespace
            )));
        }

        let (_, others) = self.site.partition_nodes(&self.old).await?;
        for node in others.iter().filter(|node| node.held) {
            let name = node.metadata.get(metadata::CONTAINER_NAME).unwrap_or("a node");
            warn(&format!("{name} at {} is on standby; run this command there too", node.host));
        }

        let routes = eventually(PATIENCE, async || registry.routes().await).await?;
        let routes = Vec::from_iter(routes.iter().map(ToString::to_string));
        let state =
            if routes.is_empty() { "is running".to_owned() } else { format!("serves {}", routes.join(", ")) };
        say(&format!("{} {version} {state}", registry.namespace));
        Ok(())
    }

    /// Withdraws the version, and returns the error to exit with.
    pub(super) async fn fail<T>(&self, problem: &str, culprit: Option<&Container>) -> Result<T> {
        let Site { registry, service, .. } = self.site;
        if let Some(container) = culprit.or(self.new.first()) {
            remark(&service.last_log_lines(container).await);
        }
        if let Err(error) = self.withdraw().await {
            warn(&format!(
                "cannot remove the new containers: {}; run this command again",
                error.describe().0
            ));
        }
        Err(CommandError::RolloutFailed(format!("{} {} {problem}", registry.namespace, self.version)))
    }

    async fn withdraw(&self) -> Result<()> {
        let registry = &self.site.registry;
        let abort = async || match registry.active_rollout().await? {
            Some(active) if active.to == self.version => registry.abort().await,
            _ => Ok(()),
        };
        eventually(PATIENCE, abort).await?;
        if !self.site.retire(&self.new, &self.old).await? {
            warn(&format!("keeping {}, because no other container serves", names(&self.new)));
        }
        Ok(())
    }
}

pub(super) fn interrupted() -> CommandError {
    CommandError::Unconfirmed(
        "interrupted; a rollout continues, and both versions keep running until you run this command again"
            .to_owned(),
    )
}
