//! Calls about nodes.

use kenger_types::api::{
    HeardQuery, HeartbeatAck, HeartbeatBatch, HeartbeatBatchAck, NodeAddress, NodeDelete, NodeDeregister,
    NodeDrain, NodeHeard, NodeRegister, NodeUpdate, NodeWeight, path,
};
use kenger_types::gateway::DrainProgress;
use kenger_types::{NamespaceName, Node, NodeStatus, Wait};
use serde::de::IgnoredAny;

use super::call::{Call, Repeat, decode};
use super::{Answer, Client, Consistency};
use crate::Error;

/// A filter for [`Client::nodes`]. `None` matches all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeQuery {
    /// Only nodes of this namespace.
    pub ns: Option<NamespaceName>,
    /// Only nodes with this status.
    pub status: Option<NodeStatus>,
    /// Only nodes whose metadata has this `version`.
    pub version: Option<String>,
    /// The consistency of the answer.
    pub consistency: Consistency,
}

impl NodeQuery {
    fn call(&self) -> Call {
        Call::get(path::NODE_LIST)
            .query("ns", self.ns.as_ref())
            .query("status", self.status)
            .query("version", self.version.as_ref())
            .consistency(self.consistency)
    }
}

impl Client {
    /// Lists nodes.
    ///
    /// # Errors
    /// See [`Error`]. Fails if `query.ns` does not exist.
    pub async fn nodes(&self, query: &NodeQuery) -> Result<Answer<Vec<Node>>, Error> {
        self.call(&query.call()).await
    }

    /// Returns when the leader last heard from some nodes.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn nodes_heard(&self, query: &HeardQuery) -> Result<Vec<NodeHeard>, Error> {
        Ok(self.call(&Call::post(path::NODE_HEARD, query, Repeat::Idempotent)?).await?.data)
    }

    /// Registers a node, or updates its registration. Idempotent without `if_revision`: it then tries all
    /// endpoints until one answers. To keep the node alive as well, use
    /// [`register_and_keep`](Self::register_and_keep).
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn register(&self, body: &NodeRegister) -> Result<Node, Error> {
        let repeat = Repeat::idempotent_unless(body.if_revision);
        Ok(self.call(&Call::post(path::NODE_REGISTER, body, repeat)?).await?.data)
    }

    /// Registers a server that sends no heartbeats, such as a database, or makes a registered node static. It never
    /// expires, and gateways' health checks decide whether it gets traffic. Idempotent without `if_revision`.
    ///
    /// Needs the role `admin`, as does each later change of the node. [`register`](Self::register) makes it depend on
    /// heartbeats again.
    ///
    /// # Errors
    /// See [`Error`]. Fails if `body.ttl_seconds` is set.
    pub async fn register_static(&self, body: &NodeRegister) -> Result<Node, Error> {
        let repeat = Repeat::idempotent_unless(body.if_revision);
        Ok(self.call(&Call::post(path::NODE_REGISTER_STATIC, body, repeat)?).await?.data)
    }

    /// Deregisters a node, as its service does when it stops. Idempotent without `if_revision`: it then tries
    /// all endpoints until one answers.
    ///
    /// # Errors
    /// See [`Error`]. Fails if the node does not exist, unless an earlier attempt of this call may have
    /// removed it.
    pub async fn deregister(&self, body: &NodeDeregister) -> Result<(), Error> {
        let repeat = Repeat::idempotent_unless(body.if_revision);
        match self.send(&Call::post(path::NODE_DEREGISTER, body, repeat)?).await {
            Ok((endpoint, raw)) => decode::<IgnoredAny>(endpoint, &raw).map(drop),
            Err(failed) if failed.after_unknown && failed.error.is_not_found() => Ok(()),
            Err(failed) => Err(failed.error),
        }
    }

    /// Marks a node as draining, because its service is about to stop, and waits as long as the request says until no
    /// gateway has a request in flight to it. Idempotent without `if_revision`.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn drain(&self, body: &NodeDrain) -> Result<DrainProgress, Error> {
        let repeat = Repeat::idempotent_unless(body.if_revision);
        let wait = body.wait.map(Wait::get).unwrap_or_default();
        Ok(self.call(&Call::post(path::NODE_DRAIN, body, repeat)?.wait(wait)).await?.data)
    }

    /// Sets the weight of a node, which then takes precedence over the weight that the service registers.
    /// `None` removes it. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set_weight(&self, body: &NodeWeight) -> Result<Node, Error> {
        Ok(self.call(&Call::post(path::NODE_WEIGHT, body, Repeat::Never)?).await?.data)
    }

    /// Changes a node and returns its new state. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update_node(&self, body: &NodeUpdate) -> Result<Node, Error> {
        Ok(self.call(&Call::post(path::NODE_UPDATE, body, Repeat::Never)?).await?.data)
    }

    /// Deletes a node, as an operator does. A service that still sends heartbeats registers it again. Never
    /// sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_node(&self, body: &NodeDelete) -> Result<(), Error> {
        self.call::<IgnoredAny>(&Call::post(path::NODE_DELETE, body, Repeat::Never)?).await.map(drop)
    }

    /// Sends a heartbeat of a node. Idempotent.
    ///
    /// # Errors
    /// See [`Error`]. After [`Error::is_not_found`] the node must register again.
    pub async fn heartbeat(&self, node: &NodeAddress) -> Result<HeartbeatAck, Error> {
        Ok(self.call(&Call::post(path::HEARTBEAT, node, Repeat::Idempotent)?).await?.data)
    }

    /// Sends the heartbeats of up to 5000 nodes
    /// ([`HEARTBEAT_BATCH_MAX_NODES`](kenger_types::limits::HEARTBEAT_BATCH_MAX_NODES)). Idempotent.
    ///
    /// # Errors
    /// See [`Error`]. Nodes that must register again are no error: the answer lists them.
    pub async fn heartbeat_batch(&self, batch: &HeartbeatBatch) -> Result<HeartbeatBatchAck, Error> {
        Ok(self.call(&Call::post(path::HEARTBEAT, batch, Repeat::Idempotent)?).await?.data)
    }
}
