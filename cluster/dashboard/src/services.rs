//! The table of namespaces.

use kenger_types::NamespaceName;
use maud::{Markup, html};

use crate::drawing::bar;
use crate::format::RateTexts;
use crate::language::Language;
use crate::link::{health_path, namespace_link, namespace_path};
use crate::list::{self, Column};
use crate::model::{Figures, List, Service, VersionNodes, Versions};
use crate::rollout::state_badge;
use crate::search::HealthFilter;

/// Shows one page of the namespaces.
pub(crate) fn paged(language: Language, figures: &Figures, services: &List<Service>) -> Markup {
    let heading = html! { h2 { (language.of("Namespaces", "命名空间")) } };
    list::paged(language, &heading, services, columns(language), |service| row(language, figures, service))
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
    let description = service.namespace.description.as_str();
    let active = service.namespace.rollout.as_ref().filter(|rollout| rollout.state.is_active());

    html! {
        tr id=(format!("ns-{}", service.namespace.id)) {
            td.name {
                (namespace_link(name))
                @if let Some(rollout) = active { " " (state_badge(language, rollout.state)) }
                @if !description.is_empty() { div { small { (description) } } }
            }
            td.traffic.minor { (bar(&parts)) }
            td.n { (texts.per_second) } td.n.(texts.failed_class) { (texts.failed) }
            td.n.minor { (texts.p50) } td.n.minor { (texts.p99) }
            td.n.count { (online(language, name, service.nodes)) }
        }
    }
}

/// Shows how many nodes of a namespace are online. If some are not, it links to them.
pub(crate) fn online(language: Language, name: &NamespaceName, nodes: VersionNodes) -> Markup {
    let VersionNodes { online, failing, lost, .. } = nodes;
    let count = html! {
        (online) "/" (nodes.expected())
        @if failing > 0 { (say!(language, ", {failing} failing", "，故障 {failing}")) }
        @if lost > 0 { (say!(language, ", {lost} lost", "，失联 {lost}")) }
    };

    html! {
        @if nodes.down() > 0 {
            a.bad href=(health_path(&namespace_path(name), HealthFilter::Down)) { (count) }
        } @else { (count) }
        @if nodes.unknown > 0 { " " small { (HealthFilter::Unknown.title(language)) } }
    }
}
