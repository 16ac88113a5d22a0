//! Picks a node by weight and split. Does no IO.
//!
//! The Python SDK has the same rules; `sdk/contract/discovery/pick.json` tests both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kenger_types::standing::{Standing, Standings};
use kenger_types::{Namespace, Node, NodeStatus, Share};

/// After this many excluded nodes in a row, the others of the pool are listed.
const DRAWS_MAX: usize = 4;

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
        let version = version(node);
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

/// Items with the cumulative sums of their weights.
#[derive(Debug)]
struct Weighted<T>(Vec<(f64, T)>);

impl<T> Weighted<T> {
    fn new(items: impl Iterator<Item = (f64, T)>) -> Self {
        let mut sum = 0.0;
        let bounds = items.map(|(weight, item)| {
            sum += weight;
            (sum, item)
        });
        Self(bounds.collect())
    }

    fn iter(&self) -> impl Iterator<Item = (f64, &T)> {
        self.0.iter().enumerate().map(|(index, (end, item))| (end - self.start(index), item))
    }

    fn start(&self, index: usize) -> f64 {
        index.checked_sub(1).map_or(0.0, |before| self.0[before].0)
    }

    /// Returns the item at a `point` from 0 to 1, and where the point lies within that item's part.
    fn pick(&self, point: f64) -> Option<(&T, f64)> {
        let ((total, _), others) = self.0.split_last()?;
        let position = point * total;
        let index = others.partition_point(|(end, _)| *end <= position);

        let start = self.start(index);
        let (end, item) = &self.0[index];
        Some((item, (position - start) / (end - start)))
    }
}

/// The nodes that serve, in pools that each have a share of the picks.
#[derive(Debug)]
pub(super) struct Balancer(Weighted<Weighted<Arc<Node>>>);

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
        let healthy: BTreeSet<_> =
            candidates.iter().filter(|it| !it.node.unhealthy).map(|it| version(it.node)).collect();
        candidates.retain(|it| !it.node.unhealthy || !healthy.contains(version(it.node)));

        let mut pools = BTreeMap::<_, Vec<_>>::new();
        for candidate in &candidates {
            pools.entry(candidate.pool).or_default().push(candidate);
        }
        Self(Weighted::new(pools.into_values().map(|pool| {
            let nodes = pool.iter().map(|it| (f64::from(it.weight), Arc::clone(it.node)));
            (f64::from(pool[0].share.get()), Weighted::new(nodes))
        })))
    }

    /// Returns the node at a `point` from 0 to 1.
    pub(super) fn pick(&self, point: f64) -> Option<Arc<Node>> {
        let (pool, point) = self.0.pick(point)?;
        pool.pick(point).map(|(node, _)| Arc::clone(node))
    }

    /// Picks a pool, and in it a node that is not excluded. Returns `None` if that pool has none: its share must then go to
    /// others, perhaps of another rank.
    pub(super) fn pick_except(
        &self,
        is_excluded: impl Fn(&Node) -> bool,
        mut random: impl FnMut() -> f64,
    ) -> Option<Arc<Node>> {
        let (pool, _) = self.0.pick(random())?;
        let drawn = (0..DRAWS_MAX).filter_map(|_| pool.pick(random())).find(|(node, _)| !is_excluded(node));
        if let Some((node, _)) = drawn {
            return Some(Arc::clone(node));
        }

        let rest = Weighted::new(pool.iter().filter(|(_, node)| !is_excluded(node)));
        rest.pick(random()).map(|(node, _)| Arc::clone(node))
    }

    /// Returns the node at a `point` from 0 to 1 among those that have the version of `node`, and are not excluded.
    pub(super) fn pick_sibling(
        &self,
        node: &Node,
        is_excluded: impl Fn(&Node) -> bool,
        point: f64,
    ) -> Option<Arc<Node>> {
        let all = self.0.iter().flat_map(|(_, pool)| pool.iter());
        let siblings = Weighted::new(all.filter(|(_, it)| version(it) == version(node) && !is_excluded(it)));
        siblings.pick(point).map(|(node, _)| Arc::clone(node))
    }
}

fn version(node: &Node) -> &str {
    node.metadata.version().unwrap_or_default()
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
        node["unhealthy"] = json!(given["unhealthy"] == true);
        if given["offline"] == true {
            node["status"] = json!("offline");
        }
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn a_pool_keeps_its_share_when_most_of_its_weight_is_excluded() {
        let nodes =
            [(1, "v1", 1_000), (2, "v1", 1), (3, "v1", 3), (4, "v2", 1)].map(|(port, version, weight)| {
                node(&json!({"port": port, "version": version, "weight": weight}))
            });
        let namespace = namespace(&json!({"shares": {"v1": 80, "v2": 20}}));
        let balancer = Balancer::new(Some(&namespace), &Standings::default(), nodes.iter());
        let mut random = fastrand::Rng::with_seed(1);

        let mut picks = [0_u32; 5];
        for _ in 0..PICKS {
            let picked = balancer.pick_except(|node| node.port.get() == 1, || random.f64()).unwrap();
            picks[usize::from(picked.port.get())] += 1;
        }
        assert_eq!(picks.map(|count| (count + 250) / 500 * 5), [0, 0, 20, 60, 20]);
        assert!(balancer.pick_except(|node| node.port.get() < 4, || 0.0).is_none());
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
