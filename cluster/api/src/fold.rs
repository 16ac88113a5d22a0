//! Expresses a split by the weights of nodes, for clients that know only weights: programs that poll `sync`, and
//! the clients of adapters.

use std::cmp::Reverse;
use std::collections::HashMap;

use kenger_cluster::state::{NamespaceRecord, NodeRecord, State as Registry};
use kenger_types::{NodeId, NodeStatus, Split, Weight};

/// A node that may get traffic.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'a> {
    pub id: NodeId,
    pub version: &'a str,
    pub weight: Weight,
    pub is_online: bool,
    pub is_unhealthy: bool,
}

impl<'a> From<&'a NodeRecord> for Candidate<'a> {
    fn from(node: &'a NodeRecord) -> Self {
        Self {
            id: node.id,
            version: node.metadata.version().unwrap_or_default(),
            weight: node.weight(),
            is_online: node.status == NodeStatus::Online,
            is_unhealthy: node.is_unhealthy,
        }
    }
}

/// The nodes of one version, or of all versions that the split does not list.
struct Group<'a> {
    share: u64,
    nodes: Vec<&'a Candidate<'a>>,
    weight: u64,
}

/// The weights of the nodes of a namespace with a split. Nodes that are not in the map have the weight 0.
pub struct FoldedWeights(HashMap<NodeId, Weight>);

impl FoldedWeights {
    /// Returns `None` if there is no split. A version that [may not serve](kenger_types::standing::Standing::may_serve) always has 0.
    pub(crate) fn new(state: &Registry, namespace: &NamespaceRecord) -> Option<Self> {
        let split = namespace.split.as_ref()?;
        let standings = state.standings(namespace);
        let nodes = state.candidates_of(namespace.id);
        let nodes: Vec<_> = nodes
            .iter()
            .map(|node| Candidate::from(&**node))
            .filter(|node| standings.of(node.version).may_serve())
            .collect();

        let own_weights = || Self(nodes.iter().map(|node| (node.id, node.weight)).collect());
        Some(Self::of_candidates(split, &nodes).unwrap_or_else(own_weights))
    }

    /// `nodes` are those whose version may serve. Returns `None` if none with a share takes traffic: then they have their own weights.
    pub fn of_candidates(split: &Split, nodes: &[Candidate<'_>]) -> Option<Self> {
        let mut groups: Vec<_> = split
            .shares
            .iter()
            .map(|(_, share)| Group { share: share.get().into(), nodes: Vec::new(), weight: 0 })
            .collect();
        for node in nodes.iter().filter(|node| node.weight > Weight::ZERO) {
            if let Some(position) = split.shares.position(node.version) {
                groups[position].weight += weight(node);
                groups[position].nodes.push(node);
            }
        }
        groups.retain(|group| group.share > 0 && group.weight > 0);
        // The largest scale at which no node has more than the largest weight.
        let scale = groups.iter().map(Group::scale_max).min()?;
        let mut weights: HashMap<_, _> =
            groups.iter().flat_map(|group| group.weights(group.share * scale)).collect();

        // Only the client's health checks can tell whether silent nodes are dead. The smallest weight lets it fail over.
        let is_online = |node: &Candidate<'_>| node.is_online && node.weight > Weight::ZERO;
        if !groups.iter().flat_map(|group| &group.nodes).any(|node| is_online(node)) {
            let smallest = Weight::try_from(1).unwrap_or(Weight::ZERO);
            weights.extend(nodes.iter().filter(|node| is_online(node)).map(|node| (node.id, smallest)));
        }
        Some(Self(weights))
    }

    pub fn of(&self, node: NodeId) -> Weight {
        self.0.get(&node).copied().unwrap_or(Weight::ZERO)
    }
}

impl Group<'_> {
    fn scale_max(&self) -> u64 {
        let heaviest = self.nodes.iter().map(|node| weight(node)).max().unwrap_or(1);
        u64::from(Weight::MAX.get()) * self.weight / (self.share * heaviest)
    }

    /// Divides `total` among the nodes by their own weights. What remains after rounding down goes to the nodes that lost most
    /// by it.
    fn weights(&self, total: u64) -> impl Iterator<Item = (NodeId, Weight)> {
        let mut parts: Vec<_> = self
            .nodes
            .iter()
            .map(|node| {
                let exact = total * weight(node);
                (Reverse(exact % self.weight), node.id, exact / self.weight)
            })
            .collect();
        parts.sort_unstable();
        let rest = total - parts.iter().map(|(.., part)| part).sum::<u64>();
        (0..).zip(parts).map(move |(place, (_, id, part))| {
            let part = i64::try_from(part + u64::from(place < rest)).unwrap_or(i64::MAX);
            (id, Weight::try_from(part).unwrap_or(Weight::MAX))
        })
    }
}

fn weight(node: &Candidate<'_>) -> u64 {
    node.weight.get().into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kenger_cluster::state::{Command, NamespaceKey, NodeSpec, Proposal, Schema};
    use kenger_types::Share;
    use kenger_types::api::NodeAddress;

    use super::*;

    /// Returns a namespace with a split between v1 and v2, and nodes with these weights.
    fn state(canary: &str, nodes: &[(&str, i64)]) -> Registry {
        let mut state = Registry::default();
        let mut apply = |command| state.apply(&Proposal::new(1, command)).result.unwrap();
        apply(Command::Upgrade { schema: Schema::NEWEST });
        for (port, (version, weight)) in (1..).zip(nodes) {
            let metadata = BTreeMap::from([("version".to_owned(), (*version).to_owned())]);
            let (ns, host) = ("web".parse().unwrap(), "h".parse().unwrap());
            apply(Command::Register {
                key: NodeAddress { ns, host, port: i64::from(port).try_into().unwrap() },
                node: NodeSpec {
                    weight: (*weight).try_into().unwrap(),
                    metadata: metadata.try_into().unwrap(),
                    ..NodeSpec::default()
                },
                create_namespace: true,
                if_revision: None,
            });
        }
        let canary: f64 = canary.parse().unwrap();
        let shares = serde_json::json!({"v1": (10_000.0 - canary * 100.0).round() / 100.0, "v2": canary});
        apply(Command::SetSplit {
            key: NamespaceKey::Name("web".parse().unwrap()),
            shares: serde_json::from_value(shares).unwrap(),
            sticky: None,
            rules: None,
            if_revision: None,
        });
        state
    }

    fn weights(state: &Registry) -> Vec<(String, u64)> {
        let namespace = state.namespaces().next().unwrap();
        let folded = FoldedWeights::new(state, namespace).unwrap();
        let version = |node: &NodeRecord| node.metadata.version().unwrap().to_owned();
        state.nodes_of(namespace.id).map(|node| (version(node), folded.of(node.id).get().into())).collect()
    }

    #[test]
    fn shares_are_exact_for_any_weights() {
        for case in 0..300_usize {
            let canary = ["0.01", "0.1", "1", "5", "50", "99.99"][case % 6];
            let weight = |place: usize| [1, 50, 100, 10_000][(case / 6 + place * place) % 4];
            let stable = (0..=case * 7 % 40).map(|place| ("v1", weight(place)));
            let nodes: Vec<_> =
                stable.chain((0..=case % 40).map(|place| ("v2", weight(place + 1)))).collect();
            let weights = weights(&state(canary, &nodes));
            let total: u64 = weights.iter().map(|(_, weight)| weight).sum();
            let of_canary: u64 =
                weights.iter().filter(|(version, _)| version == "v2").map(|(_, weight)| weight).sum();
            let share: Share = canary.parse().unwrap();
            assert_eq!(
                of_canary * 10_000,
                total * u64::from(share.get()),
                "{canary}% of {nodes:?}: {weights:?}"
            );
            assert!(weights.iter().all(|(_, weight)| *weight <= 10_000));
        }
    }

    #[test]
    fn nodes_keep_their_proportions_within_a_version() {
        let weights = weights(&state("50", &[("v1", 100), ("v1", 300), ("v2", 7), ("v3", 100), ("v1", 0)]));
        let weights: Vec<_> = weights.into_iter().map(|(_, weight)| weight).collect();
        assert_eq!(weights, [2_500, 7_500, 10_000, 0, 0]);
    }
}
