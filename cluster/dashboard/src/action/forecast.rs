//! How the requests to a namespace will be divided. All previews of weights and splits use it.
//!
//! Gateways avoid nodes that are down only while enough others serve. What they do then depends on their settings and on how the
//! nodes fail, so a forecast gives both extremes.

use std::collections::BTreeMap;

use kenger_types::rollout::RolloutState;
use kenger_types::{Namespace, Node, NodeId, ServiceVersion, Share, Shares, Weight, traffic};

use crate::format::percent;
use crate::language::Language;
use crate::model::ListedNode;

/// The sum of the weights of each version's nodes.
pub(super) type Weights = BTreeMap<ServiceVersion, u64>;

/// The nodes that divide one share, or all nodes if there is no split.
#[derive(Default)]
struct Pool {
    /// In percent of the requests.
    part: f64,
    weight: u64,
    /// The weight of those that are offline or failing.
    down: u64,
}

pub(super) struct Forecast<'a> {
    namespace: &'a Namespace,
    shares: Option<&'a Shares>,
    /// Without the nodes that are offline or failing.
    pub(super) serving: Division,
    pub(super) registered: Division,
    /// The percentage of the requests that gateways may send to nodes that are down.
    pub(super) risk: f64,
}

/// How the requests are divided if gateways use a set of nodes.
pub(super) struct Division {
    pub(super) weights: Weights,
    /// The percentage of the requests that each version gets.
    pub(super) parts: BTreeMap<ServiceVersion, f64>,
}

impl Division {
    fn new(weights: Weights, shares: Option<&Shares>) -> Self {
        let requests = shares.map_or_else(|| weights.clone(), |shares| shares.requests(&weights));
        let all = requests.values().sum();
        let parts = requests.into_iter().map(|(version, count)| (version, traffic::percent(count, all)));
        Self { weights, parts: parts.collect() }
    }

    pub(super) fn weight(&self, version: &ServiceVersion) -> u64 {
        self.weights.get(version).copied().unwrap_or_default()
    }

    fn part(&self, version: &ServiceVersion) -> f64 {
        self.parts.get(version).copied().unwrap_or_default()
    }
}

impl<'a> Forecast<'a> {
    /// `changed`: a node that has another weight.
    pub(super) fn new(
        namespace: &'a Namespace,
        nodes: impl IntoIterator<Item = &'a ListedNode>,
        changed: Option<(NodeId, Weight)>,
    ) -> Self {
        let mut serving = Weights::new();
        let mut registered = Weights::new();
        for listed in nodes {
            let node = &listed.node;
            let weight = changed.filter(|(id, _)| *id == node.id).map_or(node.weight, |(_, weight)| weight);
            *registered.entry(version(node)).or_default() += u64::from(weight.get());
            if !listed.is_down() {
                *serving.entry(version(node)).or_default() += u64::from(weight.get());
            }
        }
        Self::divide(namespace, namespace.split.as_ref().map(|split| &split.shares), serving, registered)
    }

    pub(super) fn with_shares(&self, shares: Option<&'a Shares>) -> Self {
        Self::divide(self.namespace, shares, self.serving.weights.clone(), self.registered.weights.clone())
    }

    fn divide(
        namespace: &'a Namespace,
        shares: Option<&'a Shares>,
        serving: Weights,
        registered: Weights,
    ) -> Self {
        let serving = Division::new(serving, shares);
        let registered = Division::new(registered, shares);

        let mut pools = BTreeMap::<Option<usize>, Pool>::new();
        for (version, weight) in &registered.weights {
            let pool = pools.entry(shares.and_then(|shares| shares.position(version.as_str()))).or_default();
            pool.part += registered.part(version);
            pool.weight += weight;
            pool.down += weight - serving.weight(version);
        }

        // Half is the default of the gateways' `health_panic_percent`.
        let in_panic = || pools.values().filter(|pool| 2 * pool.down > pool.weight);
        // Healthy pools take over if their shares are at least as large, but never from the stable version of a rollout.
        let has_rollout = namespace.rollout.as_ref().is_some_and(|rollout| rollout.state.is_active());
        let risk = match has_rollout || in_panic().map(|pool| pool.part).sum::<f64>() > 50.0 {
            true => in_panic().map(|pool| pool.part * pool.down as f64 / pool.weight as f64).sum(),
            false => 0.0,
        };
        Self { namespace, shares, serving, registered, risk }
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = &ServiceVersion> {
        self.registered.weights.keys()
    }

    pub(super) fn has_share(&self, version: &ServiceVersion) -> bool {
        self.shares.is_none_or(|shares| shares.of(version.as_str()) > Share::NONE)
    }

    /// Returns whether a node with a weight and a share serves.
    pub(super) fn is_served(&self) -> bool {
        self.serving.weights.iter().any(|(version, weight)| *weight > 0 && self.has_share(version))
    }

    /// Returns the percentage of the requests that a version gets, or its range. `None` if it gets none.
    pub(super) fn of_version(&self, language: Language, version: &ServiceVersion) -> Option<String> {
        let parts = self.extremes(|division| division.part(version));
        (parts != [0.0; 2]).then(|| range(language, parts))
    }

    /// The same for a node that serves, and has this weight.
    pub(super) fn of_node(&self, language: Language, node: &Node, weight: Weight) -> String {
        let version = version(node);
        let of_node = |division: &Division| {
            division.part(&version) * f64::from(weight.get()) / division.weight(&version).max(1) as f64
        };
        range(language, self.extremes(of_node))
    }

    pub(super) fn risk_warning(&self, language: Language) -> Option<String> {
        let risk = Some(self.risk).filter(|risk| *risk > 0.0).map(percent)?;
        Some(say!(
            language,
            "Too few nodes serve, so gateways may send up to {risk} of the requests to offline or failing ones (panic mode).",
            "可用节点太少，网关可能会把最多 {risk} 的请求发给离线或故障的节点（恐慌模式）。"
        ))
    }

    /// Warns of the versions that have a share here, but not `before`.
    pub(super) fn release_warnings(&self, language: Language, before: &Self) -> Vec<String> {
        let released =
            self.versions().filter(|version| self.has_share(version) && !before.has_share(version));
        let warning = |version: &ServiceVersion| {
            let rollout = self.namespace.rollout.as_ref().filter(|it| it.to == *version).map(|it| it.state);
            let effect = match self.of_version(language, version) {
                Some(part) => say!(language, "will get {part} of the requests", "将获得 {part} 的流量"),
                None => language
                    .of("will get requests once its nodes serve", "在其节点可用后将接收请求")
                    .to_owned(),
            };
            release_warning(language, version.label(), &effect, rollout)
        };
        released.map(warning).collect()
    }

    /// Returns a figure if gateways avoid the nodes that are down, and if they do not.
    fn extremes(&self, figure: impl Fn(&Division) -> f64) -> [f64; 2] {
        [&self.serving, if self.risk > 0.0 { &self.registered } else { &self.serving }].map(figure)
    }
}

/// Returns the version of a node.
pub(super) fn version(node: &Node) -> ServiceVersion {
    // A registered version is valid.
    node.metadata.version().unwrap_or_default().parse().unwrap_or_else(|_| ServiceVersion::none())
}

fn range(language: Language, [one, other]: [f64; 2]) -> String {
    let [low, high] = [one.min(other), one.max(other)].map(percent);
    if low == high { low } else { say!(language, "{low} to {high}", "{low} 到 {high}") }
}

/// Warns of the `effect` on a version without requests. `rollout`: the state of the last rollout, if it was to it.
fn release_warning(language: Language, label: &str, effect: &str, rollout: Option<RolloutState>) -> String {
    match rollout {
        Some(RolloutState::RolledBack) => {
            say!(
                language,
                "{label} failed and was rolled back, but {effect}.",
                "{label} 发布失败并已回滚，但{effect}。"
            )
        }
        Some(RolloutState::Aborted) => {
            say!(
                language,
                "The rollout of {label} was aborted, but it {effect}.",
                "{label} 的发布已中止，但它{effect}。"
            )
        }
        _ => say!(
            language,
            "{label}, which has no share now, {effect}.",
            "{label} 目前没有流量比例，但{effect}。"
        ),
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::reason;

    use super::*;
    use crate::Health;
    use crate::model::{example_node, example_rollout, example_service};

    #[test]
    fn a_share_is_exact_only_if_gateways_avoid_the_failing_nodes() {
        let running = Some(RolloutState::Running);
        for (healthy, failing, shares, rollout, of_v1, risk) in [
            (&["v1"][..], &["v2"][..], None, None, "100%", 0.0),
            (&["v1"], &["v2", "v2", "v2"], None, None, "25% to 100%", 75.0),
            (&["v1"], &["v2"], Some([50, 50]), None, "100%", 0.0),
            (&["v1"], &["v2"], Some([10, 90]), None, "10% to 100%", 90.0),
            (&["v2"], &["v1"], Some([50, 50]), running, "0.0% to 50%", 50.0),
            (&["v1", "v2"], &["v2", "v2", "v2"], Some([80, 20]), None, "80%", 0.0),
            (&["v1", "v2"], &["v2", "v2", "v2"], Some([20, 80]), None, "20%", 60.0),
            (&["v1"], &["v2", "v2"], Some([100, 0]), None, "100%", 0.0),
        ] {
            let mut nodes: Vec<_> =
                (1..).zip([healthy, failing].concat()).map(|(id, it)| example_node(id, it)).collect();
            for listed in &mut nodes[healthy.len()..] {
                listed.health = Health::Failing { reason: reason::node_unreachable(), gateways: 1 };
            }
            let service = example_service(rollout.map(example_rollout));
            let shares = shares.map(|[v1, v2]| serde_json::json!({"v1": v1, "v2": v2}));
            let shares: Option<Shares> = shares.map(|shares| serde_json::from_value(shares).unwrap());

            let forecast = Forecast::new(&service.namespace, &nodes, None).with_shares(shares.as_ref());
            let part = forecast.of_version(Language::English, &"v1".parse().unwrap()).unwrap();
            assert_eq!((part.as_str(), forecast.risk), (of_v1, risk), "{failing:?} {shares:?}");
        }
    }
}
