//! The nodes of a namespace: status, weight, requests in flight, and the reason why a node gets no requests.

use kenger_types::NodeStatus;
use maud::{Markup, html};

use crate::format::{ago, version_text};
use crate::health::Health;
use crate::language::Language;
use crate::link::action_link;
use crate::list::{Column, Listing};
use crate::model::{Figures, List, ListedNode, Service, Versions, Viewer};

pub(crate) fn nodes(
    viewer: &Viewer,
    figures: &Figures,
    service: &Service,
    versions: &Versions<'_>,
    nodes: &List<ListedNode>,
) -> Markup {
    let language = viewer.language;
    let listing = Listing {
        language,
        title: language.of("Nodes", "节点"),
        search_hint: language.of("Address, version, zone or status", "地址、版本、可用区或状态"),
        add: None,
        list: nodes,
    };

    let mut columns = vec![
        Column::new(language.of("Node", "节点")),
        Column::new(language.of("Status", "状态")),
        Column::new(language.of("Version", "版本")),
        Column::new(language.of("Weight", "权重")).class("n"),
        Column::new(language.of("In flight", "处理中")).class("n minor"),
        Column::new(language.of("Changed", "变更时间")).class("minor"),
    ];
    columns.extend(viewer.may_edit.then(|| Column::actions(language)));
    listing.render(columns, |node| row(viewer, figures, service, versions, node))
}

fn row(
    viewer: &Viewer,
    figures: &Figures,
    service: &Service,
    versions: &Versions<'_>,
    listed: &ListedNode,
) -> Markup {
    let (language, node) = (viewer.language, &listed.node);
    let (address, version) = (node.host.authority(node.port), node.metadata.version().unwrap_or_default());
    let is_used = figures.rate(service.name(), version).is_some_and(|rate| rate.per_second > 0.0);
    let (class, status) = status(language, listed, is_used);
    let is_draining = node.draining_weight.is_some();
    let (drain_text, drain) = if is_draining {
        (language.of("End draining", "取消排空"), "end-drain")
    } else {
        (language.of("Drain", "排空"), "drain")
    };
    html! {
        tr id=(format!("node-{}", node.id)) {
            td { code { (address) } @if let Some(zone) = &node.zone { " " small { (zone.as_str()) } } }
            td.(class) { (status) @for note in notes(language, listed) { " " small { (note) } } }
            td { i.(versions.color(version)) {} (version_text(version)) }
            td.n {
                (node.weight.get())
                @if let Some(weight) = node.draining_weight { " " small { "(" (weight.get()) ")" } }
            }
            td.n.minor { @match listed.in_flight { Some(number) => (number), None => "–" } }
            td.minor { (ago(viewer, node.updated_at)) }
            @if viewer.may_edit { td.actions { @if !listed.is_lost {
                (action_link(language.of("Weight", "权重"), "weight", service.name(), &[("node", &address)]))
                (action_link(drain_text, drain, service.name(), &[("node", &address)]))
            } } }
        }
    }
}

/// Returns the CSS class and the text of a node's status. `is_used`: its version has requests.
pub(crate) fn status(language: Language, listed: &ListedNode, is_used: bool) -> (&'static str, String) {
    let node = &listed.node;
    if listed.is_lost {
        return ("bad", language.of("lost: removed while offline", "失联：离线后已被移除").to_owned());
    }
    if node.status == NodeStatus::Offline {
        return ("bad", language.of("offline: no heartbeats", "离线：没有心跳").to_owned());
    }
    if let Health::Failing { reason, gateways } = &listed.health {
        let problem = language.reason(reason);
        let text = match gateways {
            1 => say!(language, "failing, taken out: {problem}", "故障，已摘除：{problem}"),
            _ => say!(
                language,
                "failing, taken out: {problem} ({gateways} gateways)",
                "故障，已摘除：{problem}（{gateways} 个网关）"
            ),
        };
        return ("bad", text);
    }
    if listed.is_not_serving {
        return ("quiet", language.of("not serving", "暂停服务").to_owned());
    }
    if node.draining_weight.is_some() {
        return ("quiet", language.of("draining", "排空中").to_owned());
    }
    if node.held && is_used {
        let text = "gets requests without a share: by a rule, or because no other version can serve";
        return (
            "held",
            language.of(text, "没有流量比例仍接收请求：由规则指定，或其他版本都不可用").to_owned(),
        );
    }
    if node.held {
        return (
            "quiet",
            language.of("standby: no share for its version", "待命：其版本没有流量").to_owned(),
        );
    }
    if node.weight.get() == 0 {
        return ("quiet", language.of("no requests: weight 0", "没有请求：权重为 0").to_owned());
    }
    let class = if listed.health == Health::Passing { "good" } else { "quiet" };
    (class, language.of("online", "在线").to_owned())
}

/// Returns the remarks that follow a node's status.
fn notes(language: Language, listed: &ListedNode) -> impl Iterator<Item = &'static str> {
    let is_unknown = !listed.is_down() && listed.health == Health::Unknown;
    let notes = [
        listed.is_static.then(|| language.of("static", "静态")),
        is_unknown.then(|| health_unknown(language)),
    ];
    notes.into_iter().flatten()
}

pub(crate) fn health_unknown(language: Language) -> &'static str {
    language.of("health unknown", "健康状况未知")
}
