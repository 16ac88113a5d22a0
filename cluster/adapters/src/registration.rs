//! A registration in the terms that all protocols share.

use std::collections::BTreeMap;

use kenger_api::adapter::{Principal, Result};
use kenger_cluster::state::NodeRecord;
use kenger_types::api::{NodeAddress, NodeRegister};
use kenger_types::limits::METADATA_MAX_PAIRS;
use kenger_types::metadata::VERSION_KEY;
use kenger_types::{ApiError, HealthPath, Host, Metadata, TtlSeconds, Zone, parse};
use serde_json::{Map, Value};

use crate::balance::Neighbours;
use crate::http::parsed;
use crate::node_data::NodeData;
use crate::weight::{self, ClientWeight};

/// The time to live of a persistent node: an unreachable one is offline after this time.
pub(crate) const PERSISTENT_TTL_SECONDS: u32 = 10;
/// A registration looks at this many nodes of its namespace. The leader looks at all.
const NEIGHBOURS_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Registration {
    pub(crate) address: NodeAddress,
    pub(crate) weight: ClientWeight,
    pub(crate) metadata: BTreeMap<String, String>,
    /// Ignored for a persistent node.
    pub(crate) ttl_seconds: Option<TtlSeconds>,
    pub(crate) health_path: Option<HealthPath>,
    pub(crate) zone: Option<Zone>,
    pub(crate) data: NodeData,
}

impl Registration {
    /// Returns the registration that has created a node.
    pub(crate) fn of(node: &NodeRecord) -> Self {
        let mut data = NodeData::of(node);
        let mut metadata = std::mem::take(&mut data.metadata);
        metadata.append(&mut node.metadata.clone().into());
        Self {
            address: node.address(),
            weight: data.client_weight(node),
            metadata,
            ttl_seconds: node.ttl_seconds,
            health_path: node.health_path.clone(),
            zone: node.zone.clone(),
            data: NodeData { weight: None, rpc_only: false, ..data },
        }
    }

    pub(crate) async fn submit(self, principal: &Principal) -> Result<()> {
        let Self { address, weight, metadata, ttl_seconds, health_path, zone, mut data } = self;
        let (metadata, oversized) = split_metadata(metadata)?;
        data.metadata = oversized;

        let neighbours = principal.peek().and_then(|view| {
            let namespace = view.namespace(&address.ns).ok()??;
            let others =
                view.nodes(namespace).filter(|node| (&node.host, node.port) != (&address.host, address.port));
            Some(Neighbours::new(&view, namespace, others.take(NEIGHBOURS_MAX)))
        });
        let weight = neighbours.unwrap_or_default().fit(weight, &metadata, &mut data);

        let ttl_seconds =
            if data.persistent { Some(ttl("ttl", PERSISTENT_TTL_SECONDS.into())?) } else { ttl_seconds };
        let node = NodeRegister::new(address.ns, address.host, address.port);
        let node = NodeRegister { weight, metadata, ttl_seconds, health_path, zone, ..node };
        principal.register(node, data.declared()).await.map_err(|mut error| {
            if error.field.as_deref() == Some("weight") {
                error.message += &format!(" (Kenger's weights are {} times the client's)", weight::SCALE);
            }
            error
        })
    }
}

pub(crate) fn ttl(field: &str, seconds: u64) -> Result<TtlSeconds> {
    TtlSeconds::try_from(i64::try_from(seconds).unwrap_or(i64::MAX))
        .map_err(|error| ApiError::invalid(field, error))
}

/// Also accepts an IPv6 address in brackets.
pub(crate) fn host(field: &str, text: &str) -> Result<Host> {
    parsed(field, text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text))
}

/// For a Consul agent, localhost is the service's own machine.
pub(crate) fn is_own_host(named: &Host, own: &Host) -> bool {
    named == own || ["localhost", "127.0.0.1", "::1", "0.0.0.0"].contains(&named.as_str())
}

/// Also accepts values that are not text.
pub(crate) fn metadata(fields: Map<String, Value>) -> BTreeMap<String, String> {
    let text = |value| match value {
        Value::String(text) => text,
        other => other.to_string(),
    };
    fields.into_iter().map(|(key, value)| (key, text(value))).collect()
}

/// Returns the entries that fit into a node's metadata, and the others. The version must fit.
fn split_metadata(mut all: BTreeMap<String, String>) -> Result<(Metadata, BTreeMap<String, String>)> {
    let mut fitting: BTreeMap<_, _> = all.remove_entry(VERSION_KEY).into_iter().collect();
    // The API decides about spaces, but cannot be given a line break.
    for version in fitting.values_mut().filter(|version| version.contains(char::is_control)) {
        *version = parse::trim(version).to_owned();
    }
    all.retain(|key, value| {
        let fits = fitting.len() < METADATA_MAX_PAIRS
            && Metadata::try_from(BTreeMap::from([(key.clone(), value.clone())])).is_ok();
        if fits {
            fitting.insert(key.clone(), std::mem::take(value));
        }
        !fits
    });
    Ok((fitting.try_into().map_err(|error| ApiError::invalid("metadata", error))?, all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_metadata_is_lost_and_the_version_always_fits() {
        let mut all: BTreeMap<_, _> = (0..40).map(|index| (format!("k{index:02}"), "v".to_owned())).collect();
        all.extend(
            [("a-long", "x".repeat(513)), ("a-line", "\n".into()), ("version", "v2".into())]
                .map(|(k, v)| (k.into(), v)),
        );

        let (metadata, mut rest) = split_metadata(all.clone()).unwrap();
        assert_eq!((metadata.len(), metadata.version()), (METADATA_MAX_PAIRS, Some("v2")));
        rest.append(&mut metadata.into());
        assert_eq!(rest, all);

        let (metadata, _) = split_metadata([("version".into(), "v2\r\n".into())].into()).unwrap();
        assert_eq!(metadata.version(), Some("v2"));
    }
}
