//! An instance as clients register it, over either transport.

use kenger_api::adapter::Result;
use kenger_types::ApiError;
use kenger_types::api::NodeAddress;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

use super::or_default;
use super::service::{DEFAULT_CLUSTER, Service};
use crate::dubbo;
use crate::http::parsed;
use crate::node_data::{Check, NacosOrigin, NodeData, Probe, Status};
use crate::registration::{self, Registration};
use crate::weight::ClientWeight;

/// Nacos's default for HTTP clients, which send a heartbeat every five seconds.
const HEARTBEAT_TIMEOUT_MS: u64 = 15_000;
const HEARTBEAT_TIMEOUT_KEY: &str = "preserved.heart.beat.timeout";
/// The lease of a gRPC client. It must outlast the client's move from a hung member to another one, and up to 30 seconds
/// more: the Python client registers again by a timer, and not when it has connected.
const CONNECTION_TTL_SECONDS: u64 = 60;
const PERSISTENT_CHECK_INTERVAL_MS: u64 = 3_000;
/// As in Nacos.
const WEIGHT_MAX: u16 = 10_000;

#[derive(Debug, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct InstanceDefinition {
    pub(super) ip: String,
    #[serde(deserialize_with = "number")]
    pub(super) port: Option<u16>,
    #[serde(deserialize_with = "number")]
    pub(super) weight: f64,
    pub(super) healthy: bool,
    pub(super) enabled: bool,
    pub(super) ephemeral: bool,
    /// A heartbeat calls it `cluster`.
    #[serde(alias = "cluster")]
    pub(super) cluster_name: String,
    pub(super) metadata: Map<String, Value>,
}

impl Default for InstanceDefinition {
    fn default() -> Self {
        Self {
            ip: String::new(),
            port: None,
            weight: 1.0,
            healthy: true,
            enabled: true,
            ephemeral: true,
            cluster_name: String::new(),
            metadata: Map::new(),
        }
    }
}

impl InstanceDefinition {
    /// Dubbo's consumers register without a port, only to be shown in a console. They are acknowledged, and not stored.
    pub(super) fn is_consumer(&self, service: &Service) -> bool {
        self.port == Some(0) && service.name.starts_with(dubbo::CONSUMERS_PREFIX)
    }

    pub(super) fn weight(&self) -> Result<ClientWeight> {
        ClientWeight::new("weight", self.weight, WEIGHT_MAX)
    }

    pub(super) fn address(&self, service: &Service) -> Result<NodeAddress> {
        let port = self.port.ok_or_else(|| ApiError::invalid("port", "is required"))?;
        Ok(NodeAddress {
            ns: service.ns.clone(),
            host: registration::host("ip", &self.ip)?,
            port: parsed("port", &port.to_string())?,
        })
    }

    /// `connection` is the id of the gRPC connection, which stands in for heartbeats.
    pub(super) fn registration(self, service: &Service, connection: Option<&str>) -> Result<Registration> {
        let address = self.address(service)?;
        let weight = self.weight()?;
        let mut metadata = registration::metadata(self.metadata);
        dubbo::adopt_version_label(&service.name, &mut metadata);

        let ttl_seconds = match (connection, metadata.get(HEARTBEAT_TIMEOUT_KEY)) {
            (Some(_), _) => CONNECTION_TTL_SECONDS,
            (None, Some(timeout_ms)) => parsed::<u64>(HEARTBEAT_TIMEOUT_KEY, timeout_ms)?.div_ceil(1_000),
            (None, None) => HEARTBEAT_TIMEOUT_MS / 1_000,
        };

        let probe = (!self.ephemeral).then_some(Probe {
            port: address.port,
            http: None,
            grpc: None,
            tls: None,
            interval_ms: PERSISTENT_CHECK_INTERVAL_MS,
            timeout_ms: PERSISTENT_CHECK_INTERVAL_MS,
        });
        let status = if self.healthy { Status::Passing } else { Status::Critical };
        let check = Check { id: "nacos".to_owned(), probe, status, ..Check::default() };
        let checks = if self.ephemeral && self.healthy { Vec::new() } else { vec![check] };

        // The Python client sends an absent cluster as `None`.
        let cluster = if self.cluster_name == "None" {
            DEFAULT_CLUSTER
        } else {
            or_default(&self.cluster_name, DEFAULT_CLUSTER)
        };
        let origin = NacosOrigin {
            tenant: service.tenant.clone(),
            group: service.group.clone(),
            service: service.name.clone(),
            cluster: cluster.to_owned(),
            connection: connection.filter(|_| self.ephemeral).map(str::to_owned),
        };
        Ok(Registration {
            address,
            weight,
            metadata,
            ttl_seconds: Some(registration::ttl(HEARTBEAT_TIMEOUT_KEY, ttl_seconds)?),
            health_path: None,
            zone: cluster.parse().ok().filter(|_| cluster != DEFAULT_CLUSTER),
            data: NodeData {
                nacos: Some(origin),
                disabled: !self.enabled,
                persistent: !self.ephemeral,
                checks,
                ..NodeData::default()
            },
        })
    }
}

/// Also reads a number from text, as the Node client sends what it has taken from the environment.
fn number<'de, D: Deserializer<'de>, T: DeserializeOwned>(from: D) -> std::result::Result<T, D::Error> {
    match Value::deserialize(from)? {
        Value::String(text) => serde_json::from_str(&text),
        other => serde_json::from_value(other),
    }
    .map_err(D::Error::custom)
}
