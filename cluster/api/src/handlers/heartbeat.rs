//! `/api/upstream/heartbeat`, for one node or many. This is the busiest path of the API.

use std::borrow::Cow;

use axum::http::request::Parts;
use kenger_types::api::{HeartbeatAck, HeartbeatBatch, HeartbeatBatchAck, NodeAddress};
use kenger_types::{Host, NamespaceName, Port};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};

use crate::api::Api;
use crate::endpoint::{Description, Input, Source};
use crate::error::HttpError;
use crate::operations::{Authorized, Result, heartbeat, role};
use crate::wire::json;

/// Both forms of the body in one type, so that it is parsed once.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Heartbeat {
    #[serde(alias = "namespace")]
    ns: Option<NamespaceName>,
    host: Option<Host>,
    port: Option<Port>,
    nodes: Option<Vec<AddressObject>>,
}

impl JsonSchema for Heartbeat {
    fn schema_name() -> Cow<'static, str> {
        "Heartbeat".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let forms = [generator.subschema_for::<NodeAddress>(), generator.subschema_for::<HeartbeatBatch>()];
        json_schema!({ "oneOf": forms })
    }
}

/// A [`NodeAddress`] that must be a JSON object; serde would accept an array, too.
#[derive(Debug)]
struct AddressObject(NodeAddress);

impl<'de> Deserialize<'de> for AddressObject {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Object;
        impl<'de> Visitor<'de> for Object {
            type Value = AddressObject;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object with ns, host and port")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<AddressObject, A::Error> {
                NodeAddress::deserialize(MapAccessDeserializer::new(map)).map(AddressObject)
            }
        }
        from.deserialize_map(Object)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Nodes {
    One(NodeAddress),
    Many(Vec<NodeAddress>),
}

impl Input for Nodes {
    fn parse<S: Source>(_: &Parts, body: &[u8]) -> Result<Self, HttpError> {
        json::parse_fast::<Heartbeat>(body)?.into_nodes()
    }

    fn describe(description: &mut Description<'_>) {
        description.request::<Heartbeat>();
    }
}

impl Heartbeat {
    fn into_nodes(self) -> Result<Nodes, HttpError> {
        let missing = |field| HttpError::invalid(field, format!("missing field `{field}`"));
        match self {
            Self { ns, host, port, nodes: None } => Ok(Nodes::One(NodeAddress {
                ns: ns.ok_or_else(|| missing("ns"))?,
                host: host.ok_or_else(|| missing("host"))?,
                port: port.ok_or_else(|| missing("port"))?,
            })),
            Self { ns: None, host: None, port: None, nodes: Some(nodes) } => {
                Ok(Nodes::Many(nodes.into_iter().map(|node| node.0).collect()))
            }
            Self { nodes: Some(_), .. } => {
                Err(HttpError::invalid("nodes", "give either nodes or ns, host and port, not both"))
            }
        }
    }
}

/// The result of a heartbeat, in the form of its request.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum HeartbeatResult {
    One(HeartbeatAck),
    Many(HeartbeatBatchAck),
}

pub(crate) async fn renew(
    api: &Api,
    caller: &Authorized<role::Register>,
    nodes: Nodes,
) -> Result<HeartbeatResult> {
    match nodes {
        Nodes::One(node) => heartbeat::one(api, caller, node).await.map(HeartbeatResult::One),
        Nodes::Many(nodes) => heartbeat::batch(api, caller, nodes).await.map(HeartbeatResult::Many),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::json::parse;

    fn nodes(body: &str) -> Result<Nodes, String> {
        parse::<Heartbeat>(body.as_bytes())
            .and_then(Heartbeat::into_nodes)
            .map_err(|error| error.error().field.clone().unwrap())
    }

    fn node(port: &str) -> NodeAddress {
        NodeAddress { ns: "a".parse().unwrap(), host: "h".parse().unwrap(), port: port.parse().unwrap() }
    }

    #[test]
    fn a_body_has_one_node_or_many() {
        assert_eq!(nodes(r#"{"ns":"a","host":"h","port":1}"#), Ok(Nodes::One(node("1"))));
        assert_eq!(nodes(r#"{"namespace":"a","host":"h","port":1}"#), Ok(Nodes::One(node("1"))));
        assert_eq!(
            nodes(r#"{"nodes":[{"ns":"a","host":"h","port":1},{"namespace":"a","host":"h","port":2}]}"#),
            Ok(Nodes::Many(vec![node("1"), node("2")]))
        );
        assert_eq!(nodes(r#"{"nodes":[]}"#), Ok(Nodes::Many(Vec::new())));
    }

    #[test]
    fn an_error_names_the_wrong_field_in_both_forms() {
        for (body, field) in [
            ("{}", "ns"),
            (r#"{"ns":"a"}"#, "host"),
            (r#"{"ns":"a","host":"h"}"#, "port"),
            (r#"{"ns":"a","host":"h","port":0}"#, "port"),
            (r#"{"ns":"a","host":"h","port":1,"weight":1}"#, "weight"),
            (r#"{"ns":"a","host":"h","port":1,"nodes":[]}"#, "nodes"),
            (r#"{"nodes":{}}"#, "nodes"),
            (r#"{"nodes":[["a","h",1]]}"#, "nodes[0]"),
            (
                r#"{"nodes":[{"ns":"a","host":"h","port":1},{"ns":"a","host":"h","port":70000}]}"#,
                "nodes[1].port",
            ),
            (r#"{"nodes":[{"ns":"a","host":"h"}]}"#, "nodes[0].port"),
            (r#"{"nodes":[{"ns":"a","host":"h","port":1,"x":1}]}"#, "nodes[0].x"),
        ] {
            assert_eq!(nodes(body), Err(field.to_owned()), "{body}");
        }
    }
}
