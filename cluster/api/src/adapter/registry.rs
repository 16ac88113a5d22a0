//! What adapters may do in the member's own name.

use std::collections::HashSet;
use std::time::Duration;

use kenger_cluster::read_pool::ReadPool;
use kenger_cluster::state::{Actor, AddressClaim, Command, Declared, KnownNodes, NodeRecord, NodeSpec};
use kenger_cluster::{CallerKind, FeedFilter, Subscription};
use kenger_types::api::NodeAddress;
use kenger_types::cluster::MemberAddress;
use kenger_types::{NamespaceName, NodeId, Revision, Weight};
use tokio_util::sync::CancellationToken;

use super::{Result, View};
use crate::api::Api;
use crate::error::HttpError;

const READINESS_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub struct Registry(Api);

impl Registry {
    pub fn new(api: Api) -> Self {
        Self(api)
    }

    /// Waits until the member has caught up for the first time. Until then, no adapter reads a stale state.
    pub async fn catch_up(&self) {
        while !self.0.member().is_ready() {
            tokio::time::sleep(READINESS_POLL_INTERVAL).await;
        }
        self.0.set_has_been_ready();
    }

    /// Returns the member's own state, with all namespaces. `None` until it has caught up for the first time.
    pub fn view(&self) -> Option<View> {
        self.0.has_been_ready().then(|| View::new(self.0.member().state(), None))
    }

    /// Returns the nodes of [`Registry::view`].
    pub fn known_nodes(&self) -> Option<KnownNodes> {
        self.0.has_been_ready().then(|| KnownNodes::of(&self.0.member().state()))
    }

    pub fn subscribe(&self, after: Revision, filter: FeedFilter) -> Subscription {
        self.0.member().subscribe(Some(after), filter)
    }

    /// Notes that a client may call the nodes of a namespace directly.
    pub fn note_lookup(&self, ns: &NamespaceName) {
        self.0.member().note_caller(ns, CallerKind::Lookup);
    }

    pub fn read_pool(&self) -> &ReadPool {
        self.0.member().read_pool()
    }

    pub fn leader(&self) -> Option<MemberAddress> {
        self.0.member().leadership().leader
    }

    pub fn leads(&self) -> bool {
        self.0.member().leadership().is_leader
    }

    /// Returns the cluster's time in Unix milliseconds. Without a leader, returns when this member last heard from one.
    pub async fn state_time_ms(&self) -> u64 {
        let member = self.0.member();
        member.learn_cluster_time().await;
        let leadership = member.leadership();
        let lag = if leadership.leader.is_some() { Duration::ZERO } else { leadership.lag };
        member.cluster_time().unix_ms().saturating_sub(lag.as_millis().try_into().unwrap_or(0))
    }

    /// Returns the nodes whose leases were renewed recently; `None` unless this member leads.
    pub async fn heard_within(&self, age_ms: u64) -> Option<HashSet<NodeId>> {
        let member = self.leads().then(|| self.0.member())?;
        let since_ms = member.wall_clock().unix_ms().saturating_sub(age_ms);
        let heard = member.last_heard(&FeedFilter::all()).await.ok()?;
        Some(heard.iter().filter(|(_, at_ms)| **at_ms >= since_ms).map(|(id, _)| *id).collect())
    }

    pub fn stopping(&self) -> &CancellationToken {
        &self.0.stopping
    }

    pub fn random_u128(&self) -> u128 {
        self.0.member().random_u128()
    }
}

/// For nodes that send no heartbeats and leave their checks to the leader. Each write fails if the node has changed since it was read.
impl Registry {
    pub async fn heartbeat(&self, nodes: Vec<NodeAddress>) -> Result<()> {
        self.0.member().heartbeat(nodes).await.map(drop).map_err(|error| HttpError::from(error).into())
    }

    pub async fn declare(&self, node: &NodeRecord, declared: Declared) -> Result<()> {
        self.propose(Command::Declare { key: node.address(), declared, if_revision: Some(node.mod_revision) })
            .await
    }

    pub async fn deregister(&self, node: &NodeRecord) -> Result<()> {
        self.propose(Command::Deregister { key: node.address(), if_revision: Some(node.mod_revision) }).await
    }

    /// Registers an expired node again, unless another one has taken its address.
    pub async fn restore(&self, expired: &NodeRecord, declared: Declared) -> Result<()> {
        // The check may have reached the service that has taken over the address.
        if self.0.member().state().rival_claim(expired) == Some(AddressClaim::FromHost) {
            return Ok(());
        }
        self.register(expired, expired.registered_weight, declared, Revision(0)).await
    }

    /// Registers a node again, with another weight.
    pub async fn reweigh(&self, node: &NodeRecord, weight: Weight, declared: Declared) -> Result<()> {
        self.register(node, weight, declared, node.mod_revision).await
    }

    async fn register(
        &self,
        before: &NodeRecord,
        weight: Weight,
        declared: Declared,
        revision: Revision,
    ) -> Result<()> {
        let node = NodeSpec {
            weight,
            health_path: before.health_path.clone(),
            metadata: before.metadata.clone(),
            ttl_seconds: before.ttl_seconds,
            zone: before.zone.clone(),
            is_static: false,
            declared,
            claim: before.claim,
        };
        let key = before.address();
        self.propose(Command::Register { key, node, create_namespace: false, if_revision: Some(revision) })
            .await
    }

    async fn propose(&self, command: Command) -> Result<()> {
        let proposed = self.0.member().propose(command, Actor::Leader).await;
        proposed.map(drop).map_err(|error| HttpError::from(error).into())
    }
}
