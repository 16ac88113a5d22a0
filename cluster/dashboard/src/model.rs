//! The data that pages show.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kenger_types::Reason;
use kenger_types::api::{RolloutDetails, RolloutNow};
use kenger_types::certificate::CertificateList;
use kenger_types::cluster::ClusterStatus;
use kenger_types::config::ValueType;
use kenger_types::feed::Change;
use kenger_types::gateway::{Gateway, GatewayStatus, WithDiagnostics};
use kenger_types::problem::Problem;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::rollout_account::RolloutAccount;
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::traffic::{self, Rates, VersionRate};
use kenger_types::{Extended, Namespace, NamespaceName, Node, NodeStatus, ServiceVersion, Share, Timestamp};

use crate::health::{Health, NodeReports};
use crate::history::History;
use crate::language::Language;
use crate::search::{HealthFilter, Search};

/// The person who looks at a page.
#[derive(Debug, Clone)]
pub struct Viewer {
    pub language: Language,
    /// The token may change what the view shows.
    pub may_edit: bool,
    pub may_read_config: bool,
    pub is_cluster_admin: bool,
    /// `None` if the cluster needs no token.
    pub token_name: Option<String>,
    /// The page was opened through a gateway, which finds another member if this one fails.
    pub is_passed_on: bool,
    pub opened_at: OpenedAt,
    pub now: Timestamp,
}

/// The address in the viewer's browser, which suggests what else that browser can reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenedAt {
    /// This member's address in the member list.
    ListedAddress,
    /// A port that Docker, SSH or kubectl may forward into another network.
    Loopback,
    Other,
}

impl OpenedAt {
    /// `host` is the request's `Host` header, and `listed` this member's API address.
    pub fn of(host: &str, listed: Option<&str>) -> Self {
        if listed.is_some_and(|listed| listed.eq_ignore_ascii_case(host)) {
            Self::ListedAddress
        } else if ["127.", "localhost", "[::1]"].iter().any(|loopback| host.starts_with(loopback)) {
            Self::Loopback
        } else {
            Self::Other
        }
    }
}

#[cfg(test)]
impl Viewer {
    pub(crate) fn reader(language: Language) -> Self {
        Self {
            language,
            may_edit: false,
            may_read_config: false,
            is_cluster_admin: false,
            token_name: None,
            is_passed_on: false,
            opened_at: OpenedAt::ListedAddress,
            now: Timestamp::from_unix_ms(0),
        }
    }
}

/// Returns a rollout from v1 to v2 that has not begun its first step.
#[cfg(test)]
pub(crate) fn example_rollout(state: RolloutState) -> Rollout {
    use kenger_types::Revision;
    use kenger_types::rollout::{Evidence, RolloutSettings};

    Rollout {
        id: Revision(5),
        with: Vec::new(),
        from: "v1".parse().unwrap(),
        to: "v2".parse().unwrap(),
        steps: "50,100".parse().unwrap(),
        settings: RolloutSettings::default(),
        by: "ci".to_owned(),
        state,
        step: 0,
        share: Share::NONE,
        reason: String::new(),
        evidence: Evidence::default(),
        started_at: Timestamp::from_unix_ms(0),
        changed_at: Timestamp::from_unix_ms(0),
    }
}

/// Everything that a member knows besides its state.
#[derive(Debug, Clone, Default)]
pub struct Figures {
    /// `None` for a moment after the start of the member.
    pub cluster: Option<Arc<ClusterStatus>>,
    pub gateways: Arc<Vec<WithDiagnostics<Gateway>>>,
    /// Otherwise the leader has not responded, and `gateways` is its last list.
    pub are_gateways_current: bool,
    pub node_reports: Arc<NodeReports>,
    pub certificates: Arc<CertificateList>,
    pub problems: Arc<Vec<Problem>>,
    /// `None` if the traffic is unknown, which is not the same as no traffic.
    pub rates: Option<Arc<Rates>>,
    /// Namespaces without requests at their gateways, whose nodes have direct callers.
    pub called_directly: Arc<BTreeSet<NamespaceName>>,
    pub history: Arc<History>,
    /// The present figures of active rollouts.
    pub rollouts: BTreeMap<NamespaceName, Extended<RolloutNow, RolloutDetails>>,
    /// The last changes, the latest first.
    pub changes: VecDeque<Arc<PastChange>>,
}

/// A change of the registry.
#[derive(Debug, Clone)]
pub struct PastChange {
    pub at: Timestamp,
    pub change: Change,
}

/// A namespace with the numbers of its nodes.
#[derive(Debug, Clone)]
pub struct Service {
    pub namespace: Namespace,
    /// Present if its last rollout is active or has just ended.
    pub rollout_details: Option<RolloutDetails>,
    /// The token's role applies to it, and to all that are released together with it.
    pub may_steer: bool,
    /// By version; empty for nodes without one. Those with the most nodes, if there are very many.
    pub versions: BTreeMap<String, VersionNodes>,
    /// The number of versions that are not in the list.
    pub more_versions: usize,
    /// The sum over all versions.
    pub nodes: VersionNodes,
    /// What its rollouts have done, oldest first. Empty in views without graphs.
    pub events: Vec<RolloutEvent>,
}

/// A change of a rollout, from the audit log.
#[derive(Debug, Clone)]
pub struct RolloutEvent {
    pub at: Timestamp,
    pub to: ServiceVersion,
    pub state: RolloutState,
    pub share: Share,
}

#[derive(Debug, Clone)]
pub struct ListedRollout {
    pub ns: NamespaceName,
    pub rollout: Arc<Rollout>,
    pub reason: Option<Reason>,
}

/// A configuration entry without its value.
#[derive(Debug, Clone)]
pub struct ListedConfig {
    pub key: String,
    pub value_type: ValueType,
    pub bytes: u64,
    pub description: String,
    pub is_secret: bool,
    pub updated_at: Timestamp,
    pub may_edit: bool,
}

/// Sums over all namespaces that the viewer may see.
#[derive(Debug, Clone, Copy, Default)]
pub struct Totals {
    pub namespaces: usize,
    pub nodes: VersionNodes,
}

/// The nodes of one version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VersionNodes {
    /// The number of registered nodes.
    pub all: u64,
    /// Nodes that send heartbeats, and that no gateway finds unfit.
    pub online: u64,
    /// Those of the online nodes that no gateway has checked.
    pub unknown: u64,
    /// Nodes that send heartbeats, but are not fit to serve.
    pub failing: u64,
    /// Nodes that were removed in the last minutes, because their heartbeats had stopped.
    pub lost: u64,
}

impl VersionNodes {
    pub fn add(&mut self, other: Self) {
        let Self { all, online, unknown, failing, lost } = other;
        self.all += all;
        self.online += online;
        self.unknown += unknown;
        self.failing += failing;
        self.lost += lost;
    }

    /// A service is healthy if it has nodes, and all of them are.
    pub fn has_health(self, filter: HealthFilter) -> bool {
        match filter {
            HealthFilter::Down => self.down() > 0,
            HealthFilter::Unknown => self.unknown > 0,
            HealthFilter::Healthy => self.all > 0 && self.down() == 0 && self.unknown == 0,
        }
    }

    /// Returns the number of nodes that should be online.
    pub(crate) fn expected(self) -> u64 {
        self.all + self.lost
    }

    /// Returns the number of nodes that are offline, failing or lost. Only these are shown in red.
    pub(crate) fn down(self) -> u64 {
        self.expected() - self.online
    }
}

/// One page of a long list.
#[derive(Debug, Clone)]
pub struct List<T> {
    pub items: Vec<T>,
    pub search: Search,
    /// The viewer has searched for it or turned its page, so it must be on the screen.
    pub is_requested: bool,
    /// The query parameter with the number of the page.
    pub page_parameter: &'static str,
    /// The number of this page, from 1 on.
    pub page: usize,
    pub pages: usize,
    /// The number of items on all pages.
    pub total: usize,
}

#[cfg(test)]
impl<T> List<T> {
    pub(crate) fn example(items: Vec<T>, search: &str) -> Self {
        let total = items.len();
        Self {
            items,
            search: Search::new(search, None),
            is_requested: false,
            page_parameter: "page",
            page: 1,
            pages: 1,
            total,
        }
    }
}

/// A node as the registry and the gateways see it.
#[derive(Debug, Clone)]
pub struct ListedNode {
    pub node: Node,
    /// The node sends no heartbeats.
    pub is_static: bool,
    pub is_not_serving: bool,
    /// Requests in flight. `None` if there are too many nodes for the reports of the gateways.
    pub in_flight: Option<u64>,
    pub health: Health,
    /// The registry has removed it in the last minutes, because its heartbeats had stopped.
    pub is_lost: bool,
    /// It is on standby, but its version gets requests.
    pub serves_without_share: bool,
    /// The token's role applies to its namespace.
    pub is_writable: bool,
}

impl ListedNode {
    pub fn has_health(&self, filter: HealthFilter) -> bool {
        match filter {
            HealthFilter::Down => self.is_down(),
            HealthFilter::Unknown => !self.is_down() && self.health == Health::Unknown,
            HealthFilter::Healthy => !self.is_down() && self.health == Health::Passing,
        }
    }

    /// Returns true if the node is offline, failing or lost.
    pub fn is_down(&self) -> bool {
        self.is_lost
            || self.node.status == NodeStatus::Offline
            || matches!(self.health, Health::Failing { .. })
    }
}

impl Service {
    pub(crate) fn name(&self) -> &NamespaceName {
        &self.namespace.name
    }

    pub(crate) fn account(&self) -> Option<&RolloutAccount> {
        self.rollout_details.as_ref()?.account.as_ref()
    }
}

const COLORS: [&str; 8] = ["c0", "c1", "c2", "c3", "c4", "c5", "c6", "c7"];

/// The versions of a service, each with the CSS class of its color.
#[derive(Debug)]
pub(crate) struct Versions<'a>(BTreeMap<&'a str, &'static str>);

impl<'a> Versions<'a> {
    /// Returns the versions that have nodes, requests or a share.
    pub(crate) fn of(service: &'a Service, figures: &'a Figures) -> Self {
        let nodes = service.versions.keys().map(String::as_str);
        let rates = figures.rates.iter().filter_map(|rates| rates.get(service.name())).flatten();
        let rates = rates.filter(|(_, rate)| rate.per_second > 0.0).map(|(version, _)| version.as_str());
        let past = figures.history.of(service.name()).map(|(version, _)| version);
        let split = service.namespace.split.iter().flat_map(|split| split.shares.iter());
        let split = split.map(|(version, _)| version.as_str()).filter(|version| *version != OTHER_VERSIONS);
        let names: BTreeSet<&str> = nodes.chain(rates).chain(past).chain(split).collect();
        // Versions that had requests for longer choose their color first, so that it stays when others appear.
        let ages: BTreeMap<&str, usize> =
            figures.history.of(service.name()).map(|(version, points)| (version, points.len())).collect();
        let mut names: Vec<&str> = names.into_iter().collect();
        names.sort_by_key(|name| Reverse(ages.get(name).copied().unwrap_or_default()));
        let mut free = COLORS.to_vec();
        let color = |name: &'a str| {
            if free.is_empty() {
                free = COLORS.to_vec();
            }
            let sum =
                name.bytes().fold(0, |sum: usize, byte| sum.wrapping_mul(3).wrapping_add(usize::from(byte)));
            let wanted = COLORS[sum % COLORS.len()];
            let position = free.iter().position(|color| *color == wanted).unwrap_or(sum % free.len());
            (name, free.swap_remove(position))
        };
        Self(names.into_iter().map(color).collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &'a str> {
        self.0.keys().copied()
    }

    pub(crate) fn color(&self, version: &str) -> &'static str {
        self.0.get(version).copied().unwrap_or_default()
    }
}

impl Figures {
    /// Returns the current requests to all nodes of a namespace. Like the other rates, it is `None` if unknown.
    pub fn total(&self, name: &NamespaceName) -> Option<VersionRate> {
        Some(sum(self.rates_for(name)?.get(name).into_iter().flat_map(BTreeMap::values)))
    }

    pub(crate) fn total_of_all(&self) -> Option<VersionRate> {
        let is_any_silent = || self.gateways.iter().any(|gateway| gateway.status == GatewayStatus::Silent);
        let rates = self.rates.as_ref().filter(|rates| !rates.is_empty() || !is_any_silent())?;
        Some(sum(rates.values().flat_map(BTreeMap::values)))
    }

    pub(crate) fn rate(&self, name: &NamespaceName, version: &str) -> Option<VersionRate> {
        let versions = self.rates_for(name)?.get(name);
        Some(versions.and_then(|versions| versions.get(version)).cloned().unwrap_or_default())
    }

    pub fn has_requests(&self, name: &NamespaceName, version: &str) -> bool {
        self.rate(name, version).is_some_and(|rate| rate.per_second > 0.0)
    }

    /// Adds an interval to the graphs. `rates` is `None` if no gateway has reported; `namespaces` are all that exist.
    pub fn add_interval<'a>(
        &mut self,
        end: Timestamp,
        rates: Option<&Rates>,
        namespaces: impl Iterator<Item = &'a NamespaceName>,
    ) {
        let unknown = namespaces.filter(|name| rates.is_some_and(|rates| self.is_unmeasured(rates, name)));
        let unknown = unknown.cloned().collect();
        Arc::make_mut(&mut self.history).push(end, rates, unknown);
    }

    fn rates_for(&self, name: &NamespaceName) -> Option<&Rates> {
        self.rates.as_deref().filter(|rates| !self.is_unmeasured(rates, name))
    }

    fn is_unmeasured(&self, rates: &Rates, name: &NamespaceName) -> bool {
        traffic::is_unmeasured(&self.gateways, rates, name)
            || (self.called_directly.contains(name) && is_idle(rates, name))
    }

    /// Returns the namespaces that gateways serve, but have no requests for.
    pub fn idle_namespaces(&self) -> Vec<NamespaceName> {
        let served: BTreeSet<_> =
            self.gateways.iter().flat_map(|gateway| gateway.namespaces.keys()).collect();
        let has_none = |name: &&NamespaceName| self.rates.as_ref().is_none_or(|rates| is_idle(rates, name));
        served.into_iter().filter(has_none).cloned().collect()
    }
}

fn is_idle(rates: &Rates, name: &NamespaceName) -> bool {
    rates.get(name).into_iter().flat_map(BTreeMap::values).all(|rate| rate.per_second == 0.0)
}

fn sum<'a>(rates: impl Iterator<Item = &'a VersionRate>) -> VersionRate {
    let mut sum = VersionRate::default();
    rates.for_each(|rate| sum.add(rate));
    sum
}

/// Returns the service `web`, without nodes.
#[cfg(test)]
pub(crate) fn example_service(rollout: Option<Rollout>) -> Service {
    use kenger_types::{NamespaceId, Revision};

    let mut namespace =
        Namespace::new(NamespaceId(1), "web".parse().unwrap(), Timestamp::from_unix_ms(0), Revision(1));
    namespace.rollout = rollout.map(Arc::new);
    Service {
        namespace,
        versions: BTreeMap::new(),
        more_versions: 0,
        nodes: VersionNodes::default(),
        events: Vec::new(),
        rollout_details: None,
        may_steer: true,
    }
}

/// Returns a node of `web` that passes its checks.
#[cfg(test)]
pub(crate) fn example_node(id: u64, version: &str) -> ListedNode {
    let at = Timestamp::from_unix_ms(0);
    let node = serde_json::json!({
        "id": id, "ns": "web", "host": "127.0.0.1", "port": id, "weight": 100, "registered_weight": 100,
        "status": "online", "metadata": {"version": version},
        "created_at": at, "updated_at": at, "mod_revision": 1,
    });
    ListedNode {
        node: serde_json::from_value(node).unwrap(),
        is_static: false,
        is_not_serving: false,
        in_flight: None,
        health: Health::Passing,
        is_lost: false,
        serves_without_share: false,
        is_writable: true,
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::Revision;
    use kenger_types::gateway::NamespaceTraffic;

    use super::*;

    fn colors(versions: &[&str]) -> Vec<&'static str> {
        let versions =
            versions.iter().map(|version| ((*version).to_owned(), VersionNodes::default())).collect();
        let service = Service { versions, ..example_service(None) };
        let figures = Figures::default();
        let versions = Versions::of(&service, &figures);
        versions.iter().map(|version| versions.color(version)).collect()
    }

    #[test]
    fn versions_have_different_colors_that_do_not_change_with_a_release() {
        let (before, now) = (colors(&["v8", "v9"]), colors(&["v10", "v8", "v9"]));
        assert!(
            before[0] != before[1] && now[1..] == before[..] && !before.contains(&now[0]),
            "{before:?} {now:?}"
        );
        assert_eq!(colors(&["1", "2", "3", "4", "5", "6", "7", "8", "9"]).len(), 9);
    }

    /// Returns the hue of a CSS class in degrees.
    fn hue(class: &str) -> i32 {
        let (_, hex) = include_str!("page.css").split_once(&format!(".{class} {{ color: #")).unwrap();
        let [red, green, blue] = [0, 2, 4].map(|at| i32::from_str_radix(&hex[at..at + 2], 16).unwrap());

        let max = red.max(green).max(blue);
        let (base, offset) = match max {
            _ if max == red => (360, green - blue),
            _ if max == green => (120, blue - red),
            _ => (240, red - green),
        };
        (base + 60 * offset / (max - red.min(green).min(blue))) % 360
    }

    #[test]
    fn the_first_versions_have_distinct_hues_and_no_version_is_red_or_green() {
        let mut hues: Vec<_> = colors(&["v1", "v2", "v3", "v4"]).into_iter().map(hue).collect();
        hues.sort_unstable();
        assert!(hues.windows(2).all(|pair| pair[1] - pair[0] >= 35), "{hues:?}");

        for class in COLORS {
            assert!(matches!(hue(class), 30..=60 | 185..=310), "{class}: {}", hue(class));
        }
    }

    /// Returns a gateway that has forwarded requests to its only namespace.
    fn gateway(namespace: &str, status: GatewayStatus) -> WithDiagnostics<Gateway> {
        let mut traffic = NamespaceTraffic::default();
        traffic.versions.entry("v1".to_owned()).or_default().requests = 100;

        let mut gateway = Gateway::new(namespace.parse().unwrap(), status, Revision(1));
        gateway.namespaces.insert(namespace.parse().unwrap(), traffic);
        gateway.into()
    }

    #[test]
    fn a_namespace_whose_only_gateway_is_silent_has_a_gap() {
        let names: [NamespaceName; 3] = ["web", "api", "idle"].map(|name| name.parse().unwrap());
        let [web, api, idle] = &names;
        let rate =
            BTreeMap::from([("v1".to_owned(), VersionRate { per_second: 5.0, ..VersionRate::default() })]);

        let mut figures = Figures::default();
        for (status, measured) in [
            (GatewayStatus::Reporting, &[web, api][..]),
            (GatewayStatus::Silent, &[api]),
            (GatewayStatus::Reporting, &[api]),
            (GatewayStatus::Reporting, &[web, api]),
        ] {
            let rates: Rates = measured.iter().map(|name| ((*name).clone(), rate.clone())).collect();
            let mut reporting = gateway("api", GatewayStatus::Reporting);
            reporting.inner.namespaces.insert(idle.clone(), NamespaceTraffic::default());
            figures.gateways = Arc::new(vec![gateway("web", status), reporting]);
            figures.add_interval(Timestamp::from_unix_ms(0), Some(&rates), names.iter());
            figures.rates = Some(Arc::new(rates));

            assert_eq!(figures.total(web).is_some(), measured.contains(&web));
            assert_eq!(figures.total(idle), Some(VersionRate::default()));
        }

        let known = |history: &History, only| -> Vec<_> {
            history.last_intervals(4, only).iter().map(|interval| interval.is_known).collect()
        };
        assert_eq!(known(&figures.history, Some(web)), [true, false, false, true]);
        for only in [Some(api), Some(idle), None] {
            assert_eq!(known(&figures.history, only), [true; 4], "{only:?}");
        }

        // The overview of a token that sees only this namespace.
        Arc::make_mut(&mut figures.history).retain(|name| name == web);
        assert_eq!(known(&figures.history, None), [true, false, false, true]);
    }
}
