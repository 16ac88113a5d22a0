//! Calls about gateways, and calls to a gateway's own admin API.

use std::collections::BTreeMap;
use std::time::Duration;

use kenger_types::api::path;
use kenger_types::gateway::{
    ForgetOutcome, Gateway, GatewayForget, GatewayReport, Propagation, WithDiagnostics,
};
use kenger_types::{Host, NamespaceName, Port, Revision, Wait, Weight};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::Client;
use super::call::{Call, Repeat, parse};
use crate::Error;

/// Lists the gateway's nodes.
const NODES: &str = "/nodes";
/// Includes the state of the gateway's connection to the registry.
const CONFIG: &str = "/config";
/// Additional time for `gateway/forget`, in which the registry checks that the gateway is dead.
const FORGET_WAIT: Duration = Duration::from_secs(5);

/// A node in a gateway's routing table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayNode {
    /// The node's host.
    pub host: Host,
    /// The node's port.
    pub port: Port,
    /// The weight by which the gateway routes.
    pub weight: Weight,
    /// True if the gateway may send requests to the node.
    pub healthy: bool,
    /// Problems of the node, such as failed health checks or missing heartbeats, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A gateway's connection to the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayFeed {
    /// True if the gateway receives changes. Without them it routes by the last nodes that it received.
    pub connected: bool,
    /// The reason if it is not connected.
    pub last_error: Option<String>,
}

impl Client {
    /// Lists the gateways that the registry knows, with their problems.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn gateways(&self) -> Result<Vec<WithDiagnostics<Gateway>>, Error> {
        Ok(self.call(&Call::get(path::GATEWAY_LIST)).await?.data)
    }

    /// As [`Client::gateways`], but asks all gateways for new reports first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn refreshed_gateways(&self) -> Result<Vec<WithDiagnostics<Gateway>>, Error> {
        Ok(self.call(&Call::get(path::GATEWAY_LIST).query("refresh", Some(true))).await?.data)
    }

    /// Removes a dead gateway, so that waits and drains no longer depend on it. Idempotent.
    ///
    /// # Errors
    /// See [`Error`]. The code is `conflict` if the gateway is running.
    pub async fn forget_gateway(&self, body: &GatewayForget) -> Result<ForgetOutcome, Error> {
        let call = Call::post(path::GATEWAY_FORGET, body, Repeat::Idempotent)?;
        Ok(self.call(&call.wait(FORGET_WAIT)).await?.data)
    }

    /// Waits until every gateway of a namespace routes by a revision, for at most `wait`. Without a revision, it is the
    /// present one of the registry; without a namespace, all gateways count.
    ///
    /// # Errors
    /// See [`Error`]. That a gateway does not route by the revision is no error: the answer says so.
    pub async fn wait_for_gateways(
        &self,
        revision: Option<Revision>,
        ns: Option<&NamespaceName>,
        wait: Wait,
    ) -> Result<Propagation, Error> {
        let call = Call::get(path::GATEWAY_WAIT).query("revision", revision).query("ns", ns);
        Ok(self.call(&call.query("wait", Some(wait)).wait(wait.get())).await?.data)
    }

    /// As [`Client::wait_for_gateways`], after a change of a route to `ns`. Only gateways count whose token is valid for
    /// `ns`, or without it for all namespaces.
    ///
    /// # Errors
    /// See [`Client::wait_for_gateways`].
    pub async fn wait_for_routes(
        &self,
        revision: Option<Revision>,
        ns: Option<&NamespaceName>,
        wait: Wait,
    ) -> Result<Propagation, Error> {
        let call = Call::get(path::GATEWAY_WAIT).query("revision", revision).query("ns", ns);
        let call = call.query("routes", Some(true)).query("wait", Some(wait)).wait(wait.get());
        Ok(self.call(&call).await?.data)
    }

    /// Reports as a gateway. Idempotent.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn report_gateway(&self, report: &WithDiagnostics<GatewayReport>) -> Result<(), Error> {
        let call = Call::post(path::GATEWAY_REPORT, report, Repeat::Idempotent)?;
        self.call::<IgnoredAny>(&call).await.map(drop)
    }

    /// Returns the gateway's nodes by namespace. The client's endpoint must be a gateway's admin API; it
    /// needs no token.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn gateway_nodes(&self) -> Result<BTreeMap<NamespaceName, Vec<GatewayNode>>, Error> {
        let (endpoint, raw) = self.send(&Call::get(NODES)).await?;
        parse(&endpoint, &raw)
    }

    /// Returns the state of the gateway's connection to the registry. The client's endpoint must be a
    /// gateway's admin API.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn gateway_feed(&self) -> Result<GatewayFeed, Error> {
        let (endpoint, raw) = self.send(&Call::get(CONFIG)).await?;
        parse(&endpoint, &raw)
    }
}
