//! The command `node list`, with the view of a gateway if one is given.

use std::collections::BTreeMap;

use kenger_sdk::{Client, Endpoint, Error, GatewayNode, NodeQuery};
use kenger_types::api::NodeAddress;
use kenger_types::{Host, NamespaceName, Node, NodeStatus, Port, Timestamp, Weight};
use serde::Serialize;

use crate::args::NodeListArgs;
use crate::clock;
use crate::command::{consistency, remark_staleness};
use crate::error::CommandError;
use crate::output::{Output, Table, since};

/// Longer versions are cut, except in the metadata of `-o wide`.
const VERSION_MAX_CHARS: usize = 20;

pub(super) async fn run(client: &Client, args: NodeListArgs, output: Output) -> Result<(), CommandError> {
    let NodeListArgs { ns, status, version, gateway, stale } = args;
    let query = NodeQuery { ns, status, version, consistency: consistency(stale.stale) };
    let mut view = match &gateway {
        Some(gateway) => Some(GatewayView::fetch(gateway, output).await?),
        None => None,
    };
    let nodes = match client.nodes(&query).await {
        Ok(answer) => {
            remark_staleness(&answer, stale.stale, output);
            answer.data
        }
        // The gateway may still know nodes of a namespace that was deleted.
        Err(error) if error.is_not_found() && view.as_ref().is_some_and(|view| view.has(&query)) => {
            Vec::new()
        }
        Err(error) => return Err(error.into()),
    };
    let mut listed: Vec<Listed> = nodes
        .into_iter()
        .map(|node| Listed { gateway: view.as_mut().map(|view| view.take(&node)), node: Entry::Known(node) })
        .collect();
    // With these filters, a node may be missing in the answer although the registry knows it.
    if query.status.is_none() && query.version.is_none() {
        listed.extend(view.into_iter().flat_map(|view| view.unknown_to_registry(query.ns.as_ref())));
    }
    output.list(&listed, &nothing_found(&query), || text(&listed, query.ns.is_none(), output.is_wide()))
}

/// A row of the list.
#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    node: Entry,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    gateway: Option<GatewayStatus>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Entry {
    Known(Node),
    /// Known to the gateway only.
    Unknown(NodeAddress),
}

/// A node's status at the gateway.
#[derive(Serialize)]
struct GatewayStatus {
    /// `None` if the gateway does not know the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    gateway_weight: Option<Weight>,
    gateway: String,
}

/// The nodes of a gateway that were not listed yet.
struct GatewayView(BTreeMap<(NamespaceName, Host, Port), GatewayNode>);

impl GatewayView {
    async fn fetch(gateway: &Endpoint, output: Output) -> Result<Self, CommandError> {
        // Without the token, which is only for members.
        let client = Client::builder().endpoints([gateway.to_string()]).build()?;
        let failed = |error| {
            let reason = match error {
                Error::Unavailable { failures } if !failures.is_empty() => failures[0].reason.clone(),
                Error::Unexpected { reason, .. } => reason,
                other => other.to_string(),
            };
            CommandError::Unavailable(format!(
                "{gateway} is not the admin API of a gateway: {reason}\n  by default it listens on port 8081, and only for \
                 programs on the same machine"
            ))
        };
        let all = client.gateway_nodes().await.map_err(failed)?.into_iter();
        let feed = client.gateway_feed().await.map_err(failed)?;
        if !feed.connected {
            let reason = feed.last_error.unwrap_or_else(|| "no member has responded yet".to_owned());
            output.remark(&format!("the gateway has no connection to the registry: {reason}"));
        }
        let nodes = all.flat_map(|(ns, nodes)| {
            nodes.into_iter().map(move |node| ((ns.clone(), node.host.clone(), node.port), node))
        });
        Ok(Self(nodes.collect()))
    }

    fn has(&self, query: &NodeQuery) -> bool {
        self.0.keys().any(|(ns, ..)| Some(ns) == query.ns.as_ref())
    }

    fn take(&mut self, node: &Node) -> GatewayStatus {
        match self.0.remove(&(node.ns.clone(), node.host.clone(), node.port)) {
            None => GatewayStatus { gateway_weight: None, gateway: "unknown node".to_owned() },
            Some(node) => GatewayStatus { gateway_weight: Some(node.weight), gateway: status(node) },
        }
    }

    /// Returns the nodes that the registry does not know. Call [`take`](Self::take) for all its nodes before.
    fn unknown_to_registry(self, only: Option<&NamespaceName>) -> impl Iterator<Item = Listed> {
        let left = self.0.into_iter().filter(move |((ns, ..), _)| only.is_none_or(|only| only == ns));
        left.map(|((ns, host, port), node)| Listed {
            node: Entry::Unknown(NodeAddress { ns, host, port }),
            gateway: Some(GatewayStatus {
                gateway_weight: Some(node.weight),
                gateway: format!("{}; not in the registry", status(node)),
            }),
        })
    }
}

fn status(node: GatewayNode) -> String {
    node.reason.unwrap_or_else(|| if node.healthy { "healthy" } else { "unhealthy" }.to_owned())
}

fn nothing_found(query: &NodeQuery) -> String {
    let status = query.status.map_or_else(String::new, |status| format!("{status} "));
    let version =
        query.version.as_ref().map_or_else(String::new, |version| format!(" of version {version:?}"));
    match &query.ns {
        Some(ns) => format!("no {status}nodes{version} in namespace {ns:?}"),
        None => format!("no {status}nodes{version}"),
    }
}

fn text(nodes: &[Listed], with_namespace: bool, wide: bool) -> String {
    let mut titles = vec!["ADDRESS", "STATUS", ">WEIGHT", ">REGISTERED", "VERSION", ">HEARTBEAT", ">AGE"];
    if wide {
        titles.extend([">ID", ">REVISION", ">TTL", "ZONE", "HEALTH PATH", "METADATA"]);
    }
    let columns_of_registry = titles.len();
    if with_namespace {
        titles.insert(0, "NAMESPACE");
    }
    if nodes.iter().any(|listed| listed.gateway.is_some()) {
        titles.extend([">GW WEIGHT", "GATEWAY"]);
    }
    let mut table = Table::new(&titles);
    let now = clock::now();
    for Listed { node, gateway } in nodes {
        let mut row = match node {
            Entry::Known(node) => row(node, now),
            Entry::Unknown(node) => vec![node.host.authority(node.port)],
        };
        row.resize(columns_of_registry, String::new());
        if with_namespace {
            let (Entry::Known(Node { ns, .. }) | Entry::Unknown(NodeAddress { ns, .. })) = node;
            row.insert(0, ns.to_string());
        }
        if let Some(GatewayStatus { gateway_weight, gateway }) = gateway {
            row.extend([
                gateway_weight.map_or_else(String::new, |weight| weight.to_string()),
                gateway.clone(),
            ]);
        }
        table.row(row);
    }
    table.render()
}

fn row(node: &Node, now: Timestamp) -> Vec<String> {
    vec![
        node.host.authority(node.port),
        match node.draining_weight {
            Some(_) => "draining".to_owned(),
            None if node.not_serving && node.status == NodeStatus::Online => "not serving".to_owned(),
            None if node.unhealthy => "unhealthy".to_owned(),
            None if node.held && node.status == NodeStatus::Online => "standby".to_owned(),
            None => node.status.to_string(),
        },
        node.draining_weight.unwrap_or(node.weight).to_string(),
        node.registered_weight.to_string(),
        shortened(node.metadata.version().unwrap_or_default()),
        match node.is_static {
            true => "static".to_owned(),
            false => node.last_heartbeat.map_or_else(String::new, |heard| since(heard, now)),
        },
        since(node.created_at, now),
        node.id.to_string(),
        node.mod_revision.to_string(),
        node.ttl_seconds.map_or_else(String::new, |ttl| format!("{ttl}s")),
        node.zone.as_ref().map_or_else(String::new, ToString::to_string),
        node.health_path.as_ref().map_or_else(String::new, ToString::to_string),
        node.metadata.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(","),
    ]
}

/// Cuts long versions, which would widen all rows.
fn shortened(version: &str) -> String {
    match version.char_indices().nth(VERSION_MAX_CHARS) {
        None => version.to_owned(),
        Some((end, _)) => format!("{}…", &version[..end]),
    }
}
