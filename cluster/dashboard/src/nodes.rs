//! The table of nodes: status, weight, requests in flight, and the reason why a node gets no requests.

use kenger_types::NodeStatus;
use kenger_types::name::version_label;
use maud::{Markup, html};

use crate::format::{ago, join, stored_name, version_text};
use crate::health::Health;
use crate::language::Language;
use crate::link::{action_link, namespace_link};
use crate::list::{Column, Listing, health_filter};
use crate::model::{List, ListedNode, Versions, Viewer};
use crate::search::{HealthFilter, Search, Searchable};

pub(crate) fn nodes(viewer: &Viewer, versions: &Versions<'_>, nodes: &List<ListedNode>) -> Markup {
    let language = viewer.language;
    let listing = Listing {
        language,
        title: language.of("Nodes", "节点"),
        search_hint: language.of("Address, version, zone or status", "地址、版本、可用区或状态"),
        filter: Some(health_filter(language, &nodes.search)),
        add: None,
        list: nodes,
    };
    listing.render(columns(viewer), |node| row(viewer, Some(versions), node))
}

impl Searchable for ListedNode {
    fn is_found_by(&self, search: &Search) -> bool {
        let node = &self.node;
        search.finds_name(&node.host.authority(node.port))
            || search.finds(version_label(node.metadata.version().unwrap_or_default()))
            || node.zone.as_ref().is_some_and(|zone| search.finds(zone.as_str()))
            || search.finds_words(|language| status(language, self).1)
            || search.finds_words(|language| join(language, notes(language, self)))
    }
}

pub(crate) fn columns(viewer: &Viewer) -> Vec<Column> {
    let language = viewer.language;
    let mut columns = vec![
        Column::new(language.of("Node", "节点")),
        Column::new(language.of("Status", "状态")),
        Column::new(language.of("Version", "版本")),
        Column::new(language.of("Weight", "权重")).class("n"),
        Column::new(language.of("In flight", "处理中")).class("n minor"),
        Column::new(language.of("Changed", "变更时间")).class("minor"),
    ];
    columns.extend(viewer.may_edit.then(|| Column::actions(language)));
    columns
}

/// `versions`: those of the page's service. Without one, the row names its service.
pub(crate) fn row(viewer: &Viewer, versions: Option<&Versions<'_>>, listed: &ListedNode) -> Markup {
    let language = viewer.language;
    let node = &listed.node;
    let address = node.host.authority(node.port);
    let version = node.metadata.version().unwrap_or_default();
    let (class, status) = status(language, listed);
    let (drain_text, drain) = match node.draining_weight {
        Some(_) => (language.of("End draining", "取消排空"), "end-drain"),
        None => (language.of("Drain", "排空"), "drain"),
    };

    html! {
        tr id=(format!("node-{}", node.id)) {
            td.name.address {
                @if versions.is_none() { div { (namespace_link(&node.ns)) } }
                (stored_name(&address)) @if let Some(zone) = &node.zone { " " small { (zone.as_str()) } }
            }
            td.name.(class) { (status) @for note in notes(language, listed) { " " small { (note) } } }
            td.name { @if let Some(versions) = versions { i.(versions.color(version)) {} } (version_text(version)) }
            td.n data-label=(language.of("Weight", "权重")) {
                (node.weight.get())
                @if let Some(weight) = node.draining_weight { " " small { "(" (weight.get()) ")" } }
            }
            td.n.minor { @match listed.in_flight { Some(number) => (number), None => "–" } }
            td.minor { (ago(viewer, node.updated_at)) }
            @if viewer.may_edit { td.actions { @if listed.is_writable && !listed.is_lost {
                (action_link(language.of("Weight", "权重"), "weight", &node.ns, &[("node", &address)]))
                (action_link(drain_text, drain, &node.ns, &[("node", &address)]))
            } } }
        }
    }
}

/// Returns the CSS class and the text of a node's status.
pub(crate) fn status(language: Language, listed: &ListedNode) -> (&'static str, String) {
    let node = &listed.node;
    if listed.is_lost {
        return ("bad", language.of("offline and lost: it was removed", "离线并失联：已被移除").to_owned());
    }
    if node.status == NodeStatus::Offline {
        return ("bad", language.of("offline: no heartbeats", "离线：没有心跳").to_owned());
    }
    if let Health::Failing { reason, gateways } = &listed.health {
        let problem = language.reason(reason);
        let text = match gateways {
            1 => say!(language, "failing: {problem}", "故障：{problem}"),
            _ => say!(
                language,
                "failing: {problem} ({gateways} gateways)",
                "故障：{problem}（{gateways} 个网关）"
            ),
        };
        return ("bad", text);
    }
    let class = if listed.health == Health::Passing { "good" } else { "quiet" };
    let (class, text) = restriction(language, listed).unwrap_or((class, language.of("online", "在线")));
    (class, text.to_owned())
}

/// Returns the CSS class and the text of what limits a node's requests, apart from its health.
fn restriction(language: Language, listed: &ListedNode) -> Option<(&'static str, &'static str)> {
    let node = &listed.node;
    if listed.is_not_serving {
        return Some(("quiet", language.of("not serving", "暂停服务")));
    }
    if node.draining_weight.is_some() {
        return Some(("quiet", language.of("draining", "排空中")));
    }
    if listed.serves_without_share {
        let text = "gets requests without a share: by a rule, or because no other version can serve";
        return Some(("held", language.of(text, "没有流量比例仍接收请求：由规则指定，或其他版本都不可用")));
    }
    if node.held {
        return Some(("quiet", language.of("standby: no share for its version", "待命：其版本没有流量")));
    }
    (node.weight.get() == 0).then(|| ("quiet", language.of("no requests: weight 0", "没有请求：权重为 0")))
}

/// Returns the remarks that follow a node's status.
fn notes(language: Language, listed: &ListedNode) -> impl Iterator<Item = &'static str> {
    // The status of such a node names only its failure.
    let is_hidden = listed.is_down() && !listed.is_lost && !listed.serves_without_share;
    let restriction = restriction(language, listed).filter(|_| is_hidden).map(|(_, text)| text);
    let is_static = listed.is_static.then(|| language.of("static", "静态"));
    let is_unknown = listed.has_health(HealthFilter::Unknown).then(|| HealthFilter::Unknown.title(language));
    let is_avoided =
        listed.node.unhealthy.then(|| language.of("unhealthy: lookups avoid it", "不健康：服务发现会避开它"));
    [restriction, is_avoided, is_static, is_unknown].into_iter().flatten()
}
