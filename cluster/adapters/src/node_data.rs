//! What adapters store with a node, as JSON in its opaque data. Later releases must read it, so fields are only ever added.

use std::collections::BTreeMap;

use kenger_cluster::state::{Declared, NodeRecord};
use kenger_types::{Host, Port};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::weight::ClientWeight;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeData {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) nacos: Option<NacosOrigin>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) consul: Option<ConsulOrigin>,
    /// The entries that exceed the limits of a node's own metadata.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) metadata: BTreeMap<String, String>,
    /// Disabled in Nacos, or in maintenance in Consul.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) disabled: bool,
    /// The node sends no heartbeats. The leader renews its lease while it is reachable.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) persistent: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) checks: Vec<Check>,
    /// Present if the node's registered weight is scaled down.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) weight: Option<ClientWeight>,
    /// Dubbo's port in a namespace that also has HTTP ports. It serves only Nacos's clients.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) rpc_only: bool,
}

/// The identity of a node that has registered through Nacos's protocol.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NacosOrigin {
    pub(crate) tenant: String,
    pub(crate) group: String,
    pub(crate) service: String,
    pub(crate) cluster: String,
    /// The gRPC connection that renews the lease.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) connection: Option<String>,
}

/// The identity of a node that has registered through Consul's protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConsulOrigin {
    pub(crate) name: String,
    pub(crate) id: String,
    /// The machine that has sent the registration. In Consul, an id is unique only on its machine.
    pub(crate) agent: Host,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) tags: Vec<String>,
    /// Some frameworks keep their endpoints here.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) tagged_addresses: Map<String, Value>,
    /// The node's port is a placeholder, and only Consul's clients see the node. From schema V6 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) lacks_port: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) tag_override: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) warning_weight: Option<u16>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) maintenance_reason: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Check {
    pub(crate) id: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) name: String,
    /// `None`: the node reports the status itself.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) probe: Option<Probe>,
    pub(crate) status: Status,
    /// The leader deregisters the node when this check has failed for so long.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) deregister_after_ms: Option<u64>,
    /// It was registered on its own, and outlasts a registration of its service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) standalone: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) notes: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) output: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) thresholds: Thresholds,
}

/// The numbers of successes or failures in a row after which a probed check gets each status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Thresholds {
    pub(crate) passing: u32,
    pub(crate) warning: u32,
    pub(crate) critical: u32,
}

/// A check that the leader runs. It has no host, because it can only go to the node's own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) port: Port,
    /// Without this and `grpc`, the probe only connects.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) http: Option<HttpProbe>,
    /// The service to name in a gRPC health check; empty for the whole server. From schema V5 on, like `tls`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) grpc: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) tls: Option<TlsProbe>,
    pub(crate) interval_ms: u64,
    pub(crate) timeout_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TlsProbe {
    pub(crate) server_name: Host,
    pub(crate) skip_verify: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HttpProbe {
    /// Path and query.
    pub(crate) target: String,
    /// `HEAD` instead of `GET`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) head: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) headers: Vec<(String, String)>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) disable_redirects: bool,
    /// Applies after a redirect from HTTP to HTTPS.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) skip_verify: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Status {
    #[default]
    Passing,
    Warning,
    /// The node or its machine has said that it does not work.
    Critical,
    /// The leader cannot reach the node. That may be the leader's fault, so the node becomes silent instead of not serving.
    Unreachable,
    /// Critical, and unreachable since.
    Lost,
}

impl Status {
    /// Returns true if the last word of the node was that it does not work.
    pub(crate) fn is_down(self) -> bool {
        matches!(self, Self::Critical | Self::Lost)
    }

    pub(crate) fn is_unreachable(self) -> bool {
        matches!(self, Self::Unreachable | Self::Lost)
    }

    pub(crate) fn is_failing(self) -> bool {
        self.is_down() || self.is_unreachable()
    }

    /// Returns the status after a probe. Silence does not bring a node back.
    pub(crate) fn after(self, result: Self) -> Self {
        if self.is_down() && result.is_unreachable() { Self::Lost } else { result }
    }
}

impl NodeData {
    /// Returns the default for a node that has registered through the API.
    pub(crate) fn of(node: &NodeRecord) -> Self {
        node.declared.opaque.as_ref().and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    /// Returns false if the node is enabled and all of its checks pass, without parsing its data.
    pub(crate) fn may_fail(node: &NodeRecord) -> bool {
        node.declared.opaque.as_deref().is_some_and(|json| {
            json.contains(r#""disabled":true"#)
                || json.split(r#""status":"#).skip(1).any(|rest| !rest.starts_with(r#""passing""#))
        })
    }

    pub(crate) fn declared(&self) -> Declared {
        Declared {
            is_not_serving: self.rpc_only || self.lacks_port() || self.is_down(),
            opaque: serde_json::to_string(self).ok().map(Into::into),
        }
    }

    pub(crate) fn lacks_port(&self) -> bool {
        self.consul.as_ref().is_some_and(|origin| origin.lacks_port)
    }

    pub(crate) fn is_down(&self) -> bool {
        self.disabled || self.checks.iter().any(|check| check.status.is_down())
    }

    pub(crate) fn client_weight(&self, node: &NodeRecord) -> ClientWeight {
        self.weight.unwrap_or(node.registered_weight.into())
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.checks.iter().any(|check| check.status.is_unreachable())
    }

    pub(crate) fn has_ttl_check(&self) -> bool {
        self.checks.iter().any(|check| check.probe.is_none())
    }

    /// Returns the metadata as the client has registered it.
    pub(crate) fn all_metadata<'a>(&'a self, node: &'a NodeRecord) -> BTreeMap<&'a str, &'a str> {
        self.metadata
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .chain(node.metadata.iter())
            .collect()
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As release 0.4 stores it.
    const STORED: &str = concat!(
        r#"{"nacos":{"tenant":"public","group":"PAY","service":"web","cluster":"DEFAULT","connection":"c1"},"#,
        r#""consul":{"name":"web","id":"web-1","agent":"127.0.0.2","tags":["a"],"tagged_addresses":{"b":{}}},"#,
        r#""metadata":{"k":"v"},"disabled":true,"persistent":true,"checks":["#,
        r#"{"id":"ttl","status":"warning","standalone":true},"#,
        r#"{"id":"http","name":"n","probe":{"port":80,"http":{"target":"/","head":true,"headers":[["a","b"]]},"#,
        r#""interval_ms":1000,"timeout_ms":500},"status":"unreachable","deregister_after_ms":60000}]}"#,
    );

    #[test]
    fn stored_data_is_read_whole() {
        let data: NodeData = serde_json::from_str(STORED).unwrap();
        assert_eq!(data.declared().opaque.as_deref(), Some(STORED));
    }

    #[test]
    fn silence_neither_declares_a_node_down_nor_brings_it_back() {
        let mut data = NodeData { disabled: false, ..serde_json::from_str(STORED).unwrap() };
        assert!(!data.declared().is_not_serving);

        for (result, is_not_serving) in
            [(Status::Critical, true), (Status::Unreachable, true), (Status::Passing, false)]
        {
            data.checks[1].status = data.checks[1].status.after(result);
            assert_eq!(data.declared().is_not_serving, is_not_serving, "{result:?}");
        }
    }
}
