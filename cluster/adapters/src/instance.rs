//! The nodes of a namespace with the weights that clients should use.

use std::collections::BTreeSet;

use kenger_api::adapter::{Candidate, FoldedWeights, View};
use kenger_cluster::state::{NamespaceRecord, NodeRecord};
use kenger_types::standing::Standing;
use kenger_types::{NodeStatus, Split, Weight};

use crate::node_data::NodeData;
use crate::weight::{self, ClientWeight};

pub(crate) struct Instance<'a> {
    pub(crate) node: &'a NodeRecord,
    pub(crate) data: NodeData,
    /// See [`effective_weights`].
    pub(crate) weight: Weight,
    listed_weight: u32,
    /// It fails the gateways' checks, and the client can do without it. See [`keep_last_selected`].
    is_unhealthy: bool,
    /// It fails the gateways' checks, and its version has another node. See [`avoided`].
    pub(crate) is_avoided: bool,
    /// The split has no share for its version.
    lacks_share: bool,
    /// Its version has a share or is a fallback, or it is an RPC port without a version.
    may_serve: bool,
}

impl Instance<'_> {
    pub(crate) fn is_online(&self) -> bool {
        self.node.status == NodeStatus::Online
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.is_online()
            && !self.is_avoided
            && !self.data.checks.iter().any(|check| check.status.is_failing())
    }

    pub(crate) fn takes_traffic(&self) -> bool {
        self.weight > Weight::ZERO
    }

    /// Returns true if a split gives its version no share.
    pub(crate) fn is_held(&self) -> bool {
        self.is_online() && !self.takes_traffic() && !self.is_avoided && self.node.weight() > Weight::ZERO
    }

    /// Returns true if lists must omit it, because many clients ignore weights and health.
    pub(crate) fn is_taken_out(&self) -> bool {
        self.node.is_draining
            || self.node.own_weight() == Weight::ZERO
            // An RPC port may have no version, and then follows the HTTP ports of its host.
            || if self.data.rpc_only { !self.takes_traffic() } else { self.lacks_share }
            || self.is_held()
    }

    /// Returns its share as a whole number for Nacos's and Consul's clients; without a share, what it has registered.
    pub(crate) fn listed_weight(&self) -> u32 {
        if self.takes_traffic() { self.listed_weight } else { self.client_weight().get().ceil() as u32 }
    }

    pub(crate) fn client_weight(&self) -> ClientWeight {
        self.data.client_weight(self.node)
    }
}

/// Returns the nodes that clients can connect to.
pub(crate) fn instances<'a>(view: &'a View, namespace: &NamespaceRecord) -> Vec<Instance<'a>> {
    with_portless(view, namespace).into_iter().filter(|instance| !instance.data.lacks_port()).collect()
}

/// Returns the registered nodes, ordered by host and port, and then the persistent ones that have expired, unless they
/// have asked to be removed after a failure.
pub(crate) fn with_portless<'a>(view: &'a View, namespace: &NamespaceRecord) -> Vec<Instance<'a>> {
    let split = namespace.split.as_deref();
    let standings = view.standings(namespace);
    let instance = |node: &'a NodeRecord| {
        let data = NodeData::of(node);
        let version = Candidate::from(node).version;
        let standing = standings.of(version);
        let follows_host = data.rpc_only && version.is_empty() && standing == Standing::Withheld;
        Instance {
            node,
            data,
            weight: Weight::ZERO,
            listed_weight: 0,
            is_unhealthy: node.is_unhealthy,
            is_avoided: false,
            lacks_share: standing != Standing::HasShare,
            may_serve: standing.may_serve() || follows_host,
        }
    };
    let mut all: Vec<_> = view.nodes(namespace).map(|node| instance(node)).collect();
    weigh(split, all.iter_mut().collect(), NodeRecord::weight);

    let expired = view.expired_nodes(namespace).map(|node| instance(node));
    let is_kept = |it: &Instance<'_>| {
        it.data.persistent && it.data.checks.iter().all(|check| check.deregister_after_ms.is_none())
    };
    all.extend(expired.filter(is_kept));
    all
}

/// Stops avoiding the instances whose version has no other one that a client would select. Instances of different `group`s cannot
/// replace each other.
pub(crate) fn keep_last_selected<G: Ord>(
    split: Option<&Split>,
    instances: &mut [Instance<'_>],
    group: impl Fn(&Instance<'_>) -> G,
    is_selected: impl Fn(&Instance<'_>) -> bool,
) {
    if !instances.iter().any(|instance| instance.is_avoided) {
        return;
    }
    let key = |instance: &Instance<'_>| (instance.node.version(), group(instance));
    let serving = instances.iter().filter(|it| it.takes_traffic() && it.is_healthy() && is_selected(it));
    let served: BTreeSet<_> = serving.map(key).collect();

    for instance in instances.iter_mut() {
        instance.is_unhealthy &= served.contains(&key(instance));
    }
    weigh(split, instances.iter_mut().filter(|it| it.is_online()).collect(), NodeRecord::weight);
}

/// Divides the traffic among a group of instances.
pub(crate) fn weigh(split: Option<&Split>, group: Vec<&mut Instance<'_>>, own: fn(&NodeRecord) -> Weight) {
    let weight = |instance: &Instance<'_>| if instance.may_serve { own(instance.node) } else { Weight::ZERO };
    let candidates: Vec<_> = group
        .iter()
        .map(|it| Candidate { weight: weight(it), is_unhealthy: it.is_unhealthy, ..it.node.into() })
        .collect();
    let weights = effective_weights(split, &candidates);

    // Unless an operator has intervened, clients read what they have registered, without the rounding of a scale.
    let pairs = || group.iter().zip(&weights);
    let is_as_registered =
        pairs().all(|(it, weight)| [Weight::ZERO, it.node.registered_weight].contains(weight));
    let exact: Vec<_> = pairs()
        .map(
            |(it, &weight)| {
                if is_as_registered && weight > Weight::ZERO { it.client_weight() } else { weight.into() }
            },
        )
        .collect();

    let is_avoided = avoided(&candidates);
    for ((instance, weight), listed) in group.into_iter().zip(weights).zip(weight::whole_numbers(&exact)) {
        instance.is_avoided = instance.is_unhealthy && is_avoided(&instance.node.into());
        instance.weight = weight;
        instance.listed_weight = listed;
    }
}

/// Returns weights that give each version its share of the split. Offline, draining, held and [`avoided`] nodes have 0: unlike
/// gateways, these clients may have no health checks.
pub(crate) fn effective_weights(split: Option<&Split>, nodes: &[Candidate<'_>]) -> Vec<Weight> {
    let is_avoided = avoided(nodes);
    let is_usable = |node: &Candidate<'_>| node.is_online && !is_avoided(node);
    let folded = split.and_then(|split| {
        let usable: Vec<_> = nodes.iter().copied().filter(is_usable).collect();
        FoldedWeights::of_candidates(split, &usable)
    });
    let weight = |node: &Candidate<'_>| match &folded {
        _ if !is_usable(node) => Weight::ZERO,
        Some(folded) => folded.of(node.id),
        None => node.weight,
    };
    nodes.iter().map(weight).collect()
}

/// Returns a test for the unhealthy nodes whose version can do without them. The leader marks no version's last nodes, but
/// notices only after a moment that the others have left.
fn avoided<'a>(nodes: &[Candidate<'a>]) -> impl Fn(&Candidate<'_>) -> bool + use<'a> {
    let healthy =
        nodes.iter().filter(|node| node.is_online && node.weight > Weight::ZERO && !node.is_unhealthy);
    let versions: BTreeSet<_> = healthy.map(|node| node.version).collect();
    move |node| node.is_unhealthy && versions.contains(node.version)
}
