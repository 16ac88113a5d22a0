//! The properties of a node that depend on the other nodes of its namespace: the scale of its weight, and whether it gets HTTP
//! requests. A registration sets them, and the leader corrects them when the others change.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kenger_api::adapter::{Registry, View};
use kenger_cluster::state::{NamespaceRecord, NodeRecord};
use kenger_types::{Metadata, NodeStatus, Weight};

use crate::dubbo;
use crate::node_data::NodeData;
use crate::weight::ClientWeight;

const INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of corrections per namespace and interval, so that one namespace cannot hold up the others.
const WRITES_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct Neighbours {
    heaviest: ClientWeight,
    has_http: bool,
    /// The weights in use, if an operator has set one. It is relative to them, so their scale must not change.
    pinned: BTreeMap<ClientWeight, Weight>,
}

impl Neighbours {
    /// `nodes` may be a sample of the namespace.
    pub(crate) fn new<'a>(
        view: &View,
        namespace: &NamespaceRecord,
        nodes: impl Iterator<Item = &'a Arc<NodeRecord>>,
    ) -> Self {
        let mut all = Self::default();
        for node in nodes {
            all.heaviest = all.heaviest.max(scaled_weight(node).unwrap_or_default());
            all.has_http |= !dubbo::is_application(&node.metadata);
        }

        // An operator's weight returns with a restarted node.
        if view.has_operator_weights(namespace) {
            let departed = view.departed_nodes(namespace.id).filter(|node| node.has_operator_weight());
            let known = departed.chain(view.nodes(namespace));
            for node in
                known.filter(|node| node.declared.opaque.is_some() && node.registered_weight > Weight::ZERO)
            {
                let weight = node.registered_weight;
                all.pinned.insert(scaled_weight(node).unwrap_or(weight.into()), weight);
            }
        }
        all
    }

    /// Completes the data of a node, and returns its weight.
    pub(crate) fn fit(&self, weight: ClientWeight, metadata: &Metadata, data: &mut NodeData) -> Weight {
        // The best reference has the same weight, or else was neither capped nor much rounded.
        let pinned = self
            .pinned
            .iter()
            .max_by_key(|&(&client, &node)| (client == weight, node < Weight::MAX, node, Reverse(client)));
        let scaled = match pinned {
            Some((client, node)) => weight.beside(*client, *node),
            None => weight.beside(self.heaviest.max(Weight::MAX.into()), Weight::MAX),
        };
        data.weight = (weight != ClientWeight::from(scaled)).then_some(weight);
        data.rpc_only = self.has_http && data.nacos.is_some() && dubbo::is_application(metadata);
        scaled
    }
}

/// Avoids parsing the data of most nodes.
fn scaled_weight(node: &NodeRecord) -> Option<ClientWeight> {
    node.declared.opaque.as_ref().filter(|json| json.contains(r#""weight":"#))?;
    NodeData::of(node).weight
}

/// Never returns.
pub(crate) async fn run(registry: Registry) {
    let mut balanced = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let view = registry.view().filter(|view| registry.leads() && balanced != Some(view.revision()));
        let Some(view) = view else { continue };

        balanced = Some(view.revision());
        let due: Vec<_> = view.namespaces().flat_map(|namespace| corrections(&view, namespace)).collect();
        for (node, weight, data) in due {
            if registry.reweigh(node, weight, data.declared()).await.is_err() {
                balanced = None;
            }
        }
    }
}

fn corrections<'a>(view: &'a View, namespace: &NamespaceRecord) -> Vec<(&'a NodeRecord, Weight, NodeData)> {
    let neighbours = Neighbours::new(view, namespace, view.nodes(namespace));
    let correction = |node: &'a Arc<NodeRecord>| {
        let mut data = NodeData::of(node);
        let before = (node.registered_weight, data.rpc_only);
        let weight = neighbours.fit(data.client_weight(node), &node.metadata, &mut data);
        (before != (weight, data.rpc_only)).then_some((&**node, weight, data))
    };
    view.nodes(namespace)
        .filter(|node| neighbours.heaviest.0 > 0 || dubbo::is_application(&node.metadata))
        // A correction is a registration, which would end a drain or bring a node online.
        .filter(|node| {
            node.declared.opaque.is_some() && node.status == NodeStatus::Online && !node.is_draining
        })
        .filter_map(correction)
        .take(WRITES_MAX)
        .collect()
}
