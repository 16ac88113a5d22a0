//! The table of namespaces.

use maud::{Markup, html};

use crate::drawing::bar;
use crate::format::RateTexts;
use crate::language::Language;
use crate::link::namespace_link;
use crate::list::{self, Column, Listing};
use crate::model::{Figures, List, Service, VersionNodes, Versions};
use crate::nodes::health_unknown;
use crate::rollout::state_badge;

/// Shows one page of all namespaces.
pub(crate) fn all(language: Language, figures: &Figures, services: &List<Service>) -> Markup {
    let listing = Listing {
        language,
        title: language.of("Namespaces", "命名空间"),
        search_hint: language.of("Name", "名称"),
        add: None,
        list: services,
    };
    listing.render(columns(language), |service| row(language, figures, service))
}

pub(crate) fn table(language: Language, figures: &Figures, services: &[Service]) -> Markup {
    list::table(columns(language), services.iter().map(|service| row(language, figures, service)))
}

fn columns(language: Language) -> [Column; 7] {
    [
        Column::new(language.of("Namespace", "命名空间")),
        Column::new(language.of("Traffic by version", "各版本流量")).class("traffic minor"),
        Column::new(language.of("Requests/s", "每秒请求")).class("n"),
        Column::new(language.of("Failed", "失败率")).class("n"),
        Column::new("p50").class("n minor"),
        Column::new("p99").class("n minor"),
        Column::new(language.of("Nodes", "节点")).class("n"),
    ]
}

fn row(language: Language, figures: &Figures, service: &Service) -> Markup {
    let name = service.name();
    let versions = Versions::of(service, figures);
    let part = |version| Some((version, versions.color(version), figures.rate(name, version)?.per_second));
    let parts: Vec<_> = versions.iter().filter_map(part).collect();
    let texts = RateTexts::new(figures.total(name).as_ref());
    let active = service.namespace.rollout.as_ref().filter(|rollout| rollout.state.is_active());

    html! {
        tr id=(format!("ns-{}", service.namespace.id)) {
            td.name {
                (namespace_link(name))
                @if let Some(rollout) = active { " " (state_badge(language, rollout.state)) }
            }
            td.traffic.minor { (bar(&parts)) }
            td.n { (texts.per_second) } td.n.(texts.failed_class) { (texts.failed) }
            td.n.minor { (texts.p50) } td.n.minor { (texts.p99) }
            td.n.count { (online(language, service.nodes)) }
        }
    }
}

/// Shows how many nodes are online.
pub(crate) fn online(language: Language, nodes: VersionNodes) -> Markup {
    let VersionNodes { online, failing, lost, .. } = nodes;
    html! {
        span.bad[nodes.down() > 0] {
            (online) "/" (nodes.expected())
            @if failing > 0 { (say!(language, ", {failing} failing", "，故障 {failing}")) }
            @if lost > 0 { (say!(language, ", {lost} lost", "，失联 {lost}")) }
        }
        @if nodes.unknown > 0 { " " small { (health_unknown(language)) } }
    }
}
