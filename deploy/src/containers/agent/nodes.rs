//! Makes the registry's nodes match the ready containers, and sends the heartbeats of all of them in one request.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kenger_sdk::{Client, Error, NodeQuery};
use kenger_types::api::{
    HeartbeatBatch, HeartbeatBatchItem, NodeAddress, NodeDeregister, NodeDrain, NodeRegister, NodeUpdate,
};
use kenger_types::limits::HEARTBEAT_BATCH_MAX_NODES;
use kenger_types::metadata::{UNHEALTHY_KEY, VERSION_KEY};
use kenger_types::policy::ReplayPattern;
use kenger_types::{HealthPath, Invalid, Metadata, Node, NodeId};
use tokio::time::Instant;

use super::placement;
use super::readiness::{Readiness, Status};
use super::view::{Labelled, Run, View};
use crate::containers::metadata;

pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Outlasts an upgrade of the agent, whatever the cluster's default is.
const TTL_SECONDS: i64 = 30;
/// Concurrent writes. Heartbeats and news from the engine come between two such batches.
const WRITES_MAX: usize = 16;
const REJECTION_RETRY: Duration = Duration::from_secs(15);
/// A node that moves keeps its previous address this long, so that gateways have checked the new one.
const MOVE_OVERLAP: Duration = Duration::from_secs(2);

/// A node that the registry has, or may have.
struct Entry {
    run: Run,
    state: State,
    since: Instant,
    /// `None` until the registry has confirmed the node.
    stored: Option<Stored>,
}

#[derive(Clone, Copy)]
struct Stored {
    id: NodeId,
    is_unhealthy: bool,
}

impl From<&Node> for Stored {
    fn from(node: &Node) -> Self {
        Self { id: node.id, is_unhealthy: node.metadata.get(UNHEALTHY_KEY).is_some() }
    }
}

#[derive(PartialEq)]
enum State {
    Unconfirmed,
    Registered,
    Draining,
    Rejected(String),
}

enum Write<'a> {
    Register(&'a Labelled, Option<HealthPath>),
    /// Unlike a registration, this does not end a drain.
    UpdateHealth(&'a Labelled, NodeId),
    Drain,
    Deregister,
}

pub(super) struct Nodes {
    client: Client,
    agent: String,
    entries: BTreeMap<NodeAddress, Entry>,
    heartbeat_at: Instant,
}

impl Nodes {
    /// Takes over the nodes that this agent has registered before its restart. They count as ready.
    pub(super) async fn adopt(client: &Client, agent: &str) -> Result<(Self, Readiness), Error> {
        let mut entries = BTreeMap::new();
        let mut ready = BTreeMap::new();
        let all = client.nodes(&NodeQuery::default()).await?.data;
        for node in all.into_iter().filter(|node| node.metadata.get(metadata::AGENT) == Some(agent)) {
            let value = |key| node.metadata.get(key).unwrap_or_default().to_owned();
            let run =
                Run { container_id: value(metadata::CONTAINER_ID), started_at: value(metadata::STARTED_AT) };
            let stored = Some(Stored::from(&node));
            ready.insert((run.clone(), placement::published(&node.host, node.port)), node.health_path);

            let address = NodeAddress { ns: node.ns, host: node.host, port: node.port };
            entries.insert(address, Entry { run, state: State::Registered, since: Instant::now(), stored });
        }

        let nodes =
            Self { client: client.clone(), agent: agent.to_owned(), entries, heartbeat_at: Instant::now() };
        Ok((nodes, Readiness::new(client.clone(), ready)))
    }

    /// Returns the runs that the registry does not accept, each with the reason.
    pub(super) fn rejections(&self) -> impl Iterator<Item = (&Run, &str)> {
        self.entries.values().filter_map(|entry| match &entry.state {
            State::Rejected(cause) => Some((&entry.run, cause.as_str())),
            _ => None,
        })
    }

    /// Makes one batch of writes. Returns false if there was nothing to do.
    pub(super) async fn reconcile(&mut self, view: &View, readiness: &Readiness) -> Result<bool, Error> {
        let mut writes = self.plan(view, readiness);
        writes.truncate(WRITES_MAX);
        let results = join_all(writes.iter().map(|(address, write)| self.send(address, write))).await;

        let mut outcome = Ok(!writes.is_empty());
        for ((address, write), result) in writes.into_iter().zip(results) {
            if let Err(error) = self.record(address, &write, result) {
                outcome = Err(error);
            }
        }
        outcome
    }

    fn plan<'a>(&self, view: &'a View, readiness: &Readiness) -> Vec<(NodeAddress, Write<'a>)> {
        // These go first and alone, because another container may have the address by now.
        let ended = self.entries.iter().filter(|(_, entry)| view.has_ended(&entry.run));
        let mut writes = Vec::from_iter(ended.map(|(address, _)| (address.clone(), Write::Deregister)));
        if !writes.is_empty() {
            return writes;
        }

        let mut settled = BTreeMap::new();
        for (container, placement) in view.reachable() {
            let Status::Ready(path) = readiness.status(container) else { continue };
            let ns = container.labels.namespace.clone();
            let address = NodeAddress { ns, host: placement.host.clone(), port: placement.port };

            let entry = self.entries.get(&address);
            if let Some(Entry { state: State::Registered, stored: Some(stored), .. }) = entry
                && stored.is_unhealthy != container.is_unhealthy()
                && !container.is_stopping()
            {
                writes.push((address.clone(), Write::UpdateHealth(container, stored.id)));
            }

            match entry.map(|entry| (&entry.state, entry.since.elapsed())) {
                Some((State::Registered, _)) if container.is_stopping() => {
                    writes.push((address, Write::Drain));
                }
                Some((State::Registered, age)) if age >= MOVE_OVERLAP => {
                    settled.insert(&container.run, address);
                }
                Some((State::Registered, _)) => {}
                Some((State::Rejected(_), age)) if age < REJECTION_RETRY => {}
                _ if container.is_stopping() => {}
                _ => writes.push((address, Write::Register(container, path))),
            }
        }

        let moved =
            self.entries.iter().filter(|(old, entry)| settled.get(&entry.run).is_some_and(|new| new != *old));
        writes.extend(moved.map(|(address, _)| (address.clone(), Write::Deregister)));
        writes
    }

    /// Returns the node if it was registered or updated.
    async fn send(&self, address: &NodeAddress, write: &Write<'_>) -> Result<Option<Stored>, Error> {
        let NodeAddress { ns, host, port } = address.clone();
        let invalid = |Invalid(why)| Error::Config(why);
        let result = match write {
            Write::Register(container, path) => {
                let node = NodeRegister {
                    health_path: path.clone(),
                    metadata: self.describe(container).map_err(invalid)?,
                    ttl_seconds: Some(TTL_SECONDS.try_into().map_err(invalid)?),
                    ..NodeRegister::new(ns, host, port)
                };
                return Ok(Some(Stored::from(&self.client.register(&node).await?)));
            }
            Write::UpdateHealth(container, id) => {
                let metadata = Some(self.describe(container).map_err(invalid)?);
                let update = NodeUpdate { metadata, ..NodeUpdate::new(*id) };
                return Ok(Some(Stored::from(&self.client.update_node(&update).await?)));
            }
            Write::Drain => self.client.drain(&NodeDrain::new(ns, host, port, None)).await.map(drop),
            Write::Deregister => self.client.deregister(&NodeDeregister::new(ns, host, port)).await,
        };
        match result {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(None),
        }
    }

    fn describe(&self, container: &Labelled) -> Result<Metadata, Invalid> {
        let pairs = [
            (VERSION_KEY, container.version.as_str()),
            (metadata::AGENT, &self.agent),
            (metadata::CONTAINER_NAME, &container.name),
            (metadata::CONTAINER_ID, &container.run.container_id),
            (metadata::STARTED_AT, &container.run.started_at),
        ];
        let replay = container.labels.replay.as_deref().map(|list| (ReplayPattern::METADATA_KEY, list));
        let unhealthy = container.is_unhealthy().then_some((UNHEALTHY_KEY, "true"));
        let pairs = pairs.into_iter().chain(replay).chain(unhealthy);
        BTreeMap::from_iter(pairs.map(|(key, value)| (key.to_owned(), value.to_owned()))).try_into()
    }

    /// Returns the error if the write is to be retried. A node whose removal is rejected gets no more heartbeats, and expires.
    fn record(
        &mut self,
        address: NodeAddress,
        write: &Write<'_>,
        result: Result<Option<Stored>, Error>,
    ) -> Result<(), Error> {
        let is_final = |error: &Error| {
            matches!(error, Error::Refused { .. } | Error::Config(_)) && !error.is_retryable()
        };
        let failure = result.clone().err().filter(|error| !is_final(error));
        let stored = result.as_ref().ok().copied().flatten();
        match write {
            Write::Register(container, _) => {
                let state = match result {
                    Ok(_) => {
                        tracing::info!(node = %address, container = container.name, "registered");
                        State::Registered
                    }
                    Err(_) if failure.is_some() => State::Unconfirmed,
                    Err(error) => State::Rejected(error.to_string()),
                };
                self.entries.insert(
                    address,
                    Entry { run: container.run.clone(), state, since: Instant::now(), stored },
                );
            }
            // After any error, it is unknown what the registry has. A registration replaces it.
            Write::UpdateHealth(..) => {
                self.entries.entry(address).and_modify(|entry| match stored {
                    Some(_) => entry.stored = stored,
                    None => entry.state = State::Unconfirmed,
                });
            }
            _ if failure.is_some() => {}
            Write::Drain => {
                self.entries.entry(address).and_modify(|entry| entry.state = State::Draining);
            }
            Write::Deregister => {
                match result {
                    Ok(_) => tracing::info!(node = %address, "deregistered"),
                    Err(error) => tracing::warn!(node = %address, %error, "could not deregister"),
                }
                self.entries.remove(&address);
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Sends the heartbeats if they are due.
    pub(super) async fn heartbeat(&mut self, view: &View) -> Result<(), Error> {
        if Instant::now() < self.heartbeat_at {
            return Ok(());
        }

        let is_alive = |entry: &Entry| {
            matches!(entry.state, State::Registered | State::Draining) && !view.has_ended(&entry.run)
        };
        let mut alive = Vec::from_iter(self.entries.iter_mut().filter(|(_, entry)| is_alive(entry)));
        for chunk in alive.chunks_mut(HEARTBEAT_BATCH_MAX_NODES) {
            let nodes = chunk.iter().map(|(address, _)| (*address).clone()).collect();
            let results = self.client.heartbeat_batch(&HeartbeatBatch { nodes }).await?.nodes;
            for ((_, entry), result) in chunk.iter_mut().zip(results) {
                if result == HeartbeatBatchItem::NodeNotFound {
                    entry.state = State::Unconfirmed;
                }
            }
        }
        self.heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        Ok(())
    }
}
