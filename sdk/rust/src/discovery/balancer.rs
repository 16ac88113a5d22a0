//! Picks a node by weight and split. Does no IO.
//!
//! The Python SDK has the same rules; `sdk/contract/discovery/pick.json` tests both.

use std::collections::BTreeMap;
use std::sync::Arc;

use kenger_types::standing::{Standing, Standings};
use kenger_types::{Namespace, Node, NodeStatus, Share};

/// Only the nodes with the lowest rank serve. Unlike a gateway, a client has no health checks that could show that an
/// offline node is alive, so it prefers any online one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    standing: Standing,
    is_offline: bool,
    is_draining: bool,
}

struct Candidate<'a> {
    node: &'a Arc<Node>,
    rank: Rank,
    weight: u16,
    /// The position in the split whose share it divides with others. `None`: it is held, or there is no split.
    pool: Option<usize>,
    share: Share,
}

impl<'a> Candidate<'a> {
    fn new(node: &'a Arc<Node>, namespace: Option<&Namespace>, standings: &Standings) -> Self {
        let version = node.metadata.version().unwrap_or_default();
        let shares = namespace.and_then(|namespace| namespace.split.as_ref()).map(|split| &split.shares);

        let (pool, share) = match shares.filter(|shares| shares.of(version) > Share::NONE) {
            Some(shares) => (shares.position(version), shares.of(version)),
            None => (None, Share::ALL),
        };
        let rank = Rank {
            standing: standings.of(version),
            is_offline: node.status == NodeStatus::Offline,
            is_draining: node.draining_weight.is_some(),
        };
        Self { node, rank, weight: node.draining_weight.unwrap_or(node.weight).get(), pool, share }
    }
}

/// The nodes that serve, with the cumulative sums of their parts of the picks.
#[derive(Debug, Default)]
pub(super) struct Balancer(Vec<(f64, Arc<Node>)>);

impl Balancer {
    pub(super) fn new<'a>(
        namespace: Option<&Namespace>,
        standings: &Standings,
        nodes: impl Iterator<Item = &'a Arc<Node>>,
    ) -> Self {
        let mut candidates: Vec<_> = nodes
            .map(|node| Candidate::new(node, namespace, standings))
            .filter(|it| it.weight > 0 && it.rank.standing.may_serve())
            .collect();
        let best = candidates.iter().map(|it| it.rank).min();
        candidates.retain(|it| Some(it.rank) == best);

        let mut pool_weights = BTreeMap::<_, f64>::new();
        for candidate in &candidates {
            *pool_weights.entry(candidate.pool).or_default() += f64::from(candidate.weight);
        }

        let mut sum = 0.0;
        let bounds = candidates.iter().map(|it| {
            sum += f64::from(it.share.get()) * f64::from(it.weight) / pool_weights[&it.pool];
            (sum, Arc::clone(it.node))
        });
        Self(bounds.collect())
    }

    /// Returns the node at a `point` from 0 to 1.
    pub(super) fn pick(&self, point: f64) -> Option<Arc<Node>> {
        let ((total, last), others) = self.0.split_last()?;
        let index = others.partition_point(|(bound, _)| *bound <= point * total);
        Some(Arc::clone(others.get(index).map_or(last, |(_, node)| node)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const PICKS: u32 = 10_000;

    fn contract(text: &str) -> Value {
        serde_json::from_str(text).unwrap()
    }

    fn snapshot() -> Value {
        contract(include_str!("../../../contract/watch.json"))["events"][0]["data"].take()
    }

    fn namespace(case: &Value) -> Namespace {
        let mut namespace = snapshot()["namespaces"][0].take();
        if let Some(shares) = case.get("shares") {
            let rules = case.get("rules").cloned().unwrap_or(json!([]));
            namespace["split"] = json!({"shares": shares, "sticky": null, "rules": rules, "salt": 0});
        }
        if let Some(fields) = case["rollout"].as_object() {
            let mut example = contract(include_str!("../../../contract/rollout_resume.json"));
            namespace["rollout"] = example["valid"][0]["response"]["data"].take();
            namespace["rollout"].as_object_mut().unwrap().extend(fields.clone());
        }
        serde_json::from_value(namespace).unwrap()
    }

    fn node(given: &Value) -> Arc<Node> {
        let mut node = snapshot()["nodes"][0].take();
        node["port"] = given["port"].clone();
        node["metadata"] = given.get("version").map_or(json!({}), |version| json!({"version": version}));
        node["weight"] = json!(0);
        node[if given["draining"] == true { "draining_weight" } else { "weight" }] = given["weight"].clone();
        if given["offline"] == true {
            node["status"] = json!("offline");
        }
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn picks_follow_the_contract() {
        for case in contract(include_str!("../../../contract/discovery/pick.json")).as_array().unwrap() {
            let excluded = case["exclude"].as_array().cloned().unwrap_or_default();
            let nodes = case["nodes"].as_array().unwrap().iter();
            let nodes: Vec<_> = nodes.filter(|it| !excluded.contains(&it["port"])).map(node).collect();
            let extension =
                serde_json::from_value(case.get("extension").cloned().unwrap_or(json!({}))).unwrap();
            let policy = case.get("policy").map(|spec| spec.clone().try_into().unwrap());
            let namespace = namespace(case);
            let standings = Standings::new(&namespace, &extension, policy.as_ref());
            let balancer = Balancer::new(Some(&namespace), &standings, nodes.iter());

            let mut picks = BTreeMap::<String, u32>::new();
            for node in (0..PICKS).filter_map(|n| balancer.pick((f64::from(n) + 0.5) / f64::from(PICKS))) {
                *picks.entry(node.port.to_string()).or_default() += 1;
            }
            assert_eq!(json!(picks), case["picks"], "{}", case["name"]);
        }
    }
}
