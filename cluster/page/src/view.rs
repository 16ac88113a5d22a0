//! The views: all namespaces, and one namespace. Each consists of parts that are replaced one by one.

use std::sync::Arc;

use kenger_types::{Share, Split};
use maud::{Markup, html};

use crate::alerts::alerts;
use crate::certificates::certificates;
use crate::changes::changes;
use crate::cluster::{gateways, members};
use crate::drawing::{Series, bar, lines, stacked};
use crate::format::{failure_class, milliseconds, percent, rate, version_text};
use crate::language::Language;
use crate::link::action_link;
use crate::model::{Figures, List, ListedNode, Service, VersionNodes, Versions, Viewer};
use crate::nodes::nodes;
use crate::rollout;
use crate::search::{pages, search_form};

/// The failure and latency graphs show at least this range, so that small variations do not fill the graph.
const FAILED_PERCENT_MIN: f32 = 5.0;
const P99_MS_MIN: f32 = 10.0;

/// A part of a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The id of the element.
    pub id: &'static str,
    /// Its content.
    pub html: String,
}

impl Part {
    fn new(id: &'static str, content: Markup) -> Self {
        Self { id, html: content.into_string() }
    }
}

/// Shows all namespaces, members, gateways and certificates. `flagged`: the namespaces that may have silent nodes or a rollout.
pub fn overview(
    viewer: &Viewer,
    figures: &Figures,
    services: &List<Service>,
    flagged: &[Service],
) -> Vec<Part> {
    vec![
        Part::new("alerts", alerts(viewer, figures, flagged, None)),
        Part::new("rollouts", rollouts(viewer, figures, flagged)),
        Part::new("namespaces", namespaces(viewer, figures, services)),
        Part::new("changes", changes(viewer, figures.changes.iter())),
        Part::new("members", members(viewer, figures)),
        Part::new("gateways", gateways(viewer, figures)),
        Part::new("certificates", certificates(viewer, &figures.certificates)),
    ]
}

/// Shows one namespace with its nodes.
pub fn namespace(
    viewer: &Viewer,
    figures: &Figures,
    service: &Service,
    listed: &List<ListedNode>,
) -> Vec<Part> {
    let (flagged, versions) = (std::slice::from_ref(service), Versions::of(service, figures));
    let own = figures.changes.iter().filter(|change| change.change.namespace() == service.name());
    vec![
        Part::new("alerts", alerts(viewer, figures, flagged, Some(service.name()))),
        Part::new("rollouts", rollouts(viewer, figures, flagged)),
        Part::new("traffic", traffic(viewer, figures, service, &versions)),
        Part::new("graphs", graphs(viewer.language, figures, service, &versions)),
        Part::new("nodes", nodes(viewer, figures, service, &versions, listed)),
        Part::new("changes", changes(viewer, own)),
    ]
}

fn rollouts(viewer: &Viewer, figures: &Figures, services: &[Service]) -> Markup {
    let is_current = |service: &&Service| {
        service.namespace.rollout.as_ref().is_some_and(|last| rollout::is_current(last, viewer.now))
    };
    let current: Vec<_> = services.iter().filter(is_current).collect();
    html! { @if !current.is_empty() {
        h2 { (viewer.language.of("Rollouts", "灰度发布")) }
        @for service in current { (rollout::panel(viewer, figures, service)) }
    } }
}

fn namespaces(viewer: &Viewer, figures: &Figures, services: &List<Service>) -> Markup {
    let language = viewer.language;
    html! {
        h2 { (language.of("Namespaces", "命名空间")) }
        @if services.pages > 1 || !services.search.is_empty() {
            (search_form(language, services, language.of("Name of a namespace", "命名空间的名称")))
        }
        div.wide { table {
            thead { tr {
                th { (language.of("Namespace", "命名空间")) } th.traffic { (language.of("Traffic by version", "各版本流量")) }
                (rate_titles(language)) th.n { (language.of("Nodes online", "在线节点")) }
            } }
            tbody { @for service in &services.items { (service_row(language, figures, service)) } }
        } }
        (pages(language, services))
    }
}

fn rate_titles(language: Language) -> Markup {
    html! {
        th.n { (language.of("Requests/s", "每秒请求")) } th.n { (language.of("Failed", "失败")) }
        th.n.minor { "p50" } th.n { "p99" }
    }
}

fn service_row(language: Language, figures: &Figures, service: &Service) -> Markup {
    let (name, versions) = (service.name(), Versions::of(service, figures));
    let parts = versions
        .iter()
        .map(|version| (version, versions.color(version), figures.rate(name, version).per_second));
    let parts: Vec<_> = parts.collect();
    let total = figures.total(name);
    html! {
        tr id=(format!("ns-{}", service.namespace.id)) {
            td { a href=(format!("/ui/ns/{name}")) { (name.as_str()) } }
            td.traffic { (bar(&parts)) }
            td.n { (rate(total.per_second)) }
            td.n.(failure_class(total.failed_percent())) { (percent(total.failed_percent())) }
            td.n.minor { (milliseconds(total.quantile_ms(0.5))) } td.n { (milliseconds(total.quantile_ms(0.99))) }
            (online_cell(language, service.nodes))
        }
    }
}

fn online_cell(language: Language, nodes: VersionNodes) -> Markup {
    let VersionNodes { all, online, lost } = nodes;
    let class = if online < all || lost > 0 { "bad" } else { "" };
    html! { td.n.(class) {
        (online) "/" (all) @if lost > 0 { (say!(language, ", {lost} lost", "，失联 {lost}")) }
    } }
}

/// Shows the share, the requests and the nodes of each version.
fn traffic(viewer: &Viewer, figures: &Figures, service: &Service, versions: &Versions<'_>) -> Markup {
    let (language, name) = (viewer.language, service.name());
    let split = service.namespace.split.as_ref();
    let is_released = service.namespace.rollout.as_ref().is_some_and(|rollout| rollout.state.is_active());
    let total = figures.total(name).per_second;
    html! {
        h2 { (language.of("Versions", "版本")) }
        div.wide { table {
            thead { tr {
                th { (language.of("Version", "版本")) } th.n { (language.of("Share", "比例")) }
                th.n { (language.of("Traffic", "流量")) } (rate_titles(language))
                th.n.minor { (language.of("Refused", "拒绝")) } th.n { (language.of("Nodes online", "在线节点")) }
            } }
            tbody { @for version in versions.iter() {
                @let rate_now = figures.rate(name, version);
                @let nodes = service.versions.get(version).copied().unwrap_or_default();
                tr {
                    td { i.(versions.color(version)) {} (version_text(version)) }
                    td.n { (share_text(language, split, version)) }
                    td.n { @if total > 0.0 { (percent(rate_now.per_second * 100.0 / total)) } @else { "–" } }
                    td.n { (rate(rate_now.per_second)) }
                    td.n.(failure_class(rate_now.failed_percent())) { (percent(rate_now.failed_percent())) }
                    td.n.minor { (milliseconds(rate_now.quantile_ms(0.5))) } td.n { (milliseconds(rate_now.quantile_ms(0.99))) }
                    td.n.minor { (percent(rate_now.refused_percent())) }
                    (online_cell(language, nodes))
                }
            } }
        } }
        @if service.more_versions > 0 {
            @let more = service.more_versions;
            p.quiet { (say!(language, "and {more} more versions", "另有 {more} 个版本")) }
        }
        @if viewer.is_admin && !is_released { p.actions {
            (action_link(language.of("Roll out a new version", "发布新版本"), "start", name, &[]))
            (action_link(language.of("Divide the traffic", "划分流量"), "split", name, &[]))
            @if split.is_some() { (action_link(language.of("Remove the split", "取消流量划分"), "clear", name, &[])) }
        } }
    }
}

/// Describes the share of a version. Versions that a split does not list have one in common.
fn share_text(language: Language, split: Option<&Arc<Split>>, version: &str) -> String {
    let by_weight = language.of("by weight", "按权重");
    let Some(Split { shares, .. }) = split.map(|split| &**split) else { return by_weight.to_owned() };
    let is_listed = shares.iter().any(|(name, _)| name.as_str() == version);
    match shares.of(version) {
        Share::NONE => language.of("held", "保留").to_owned(),
        share if is_listed => share.to_string(),
        Share::ALL => by_weight.to_owned(),
        share => format!("{share} {by_weight}"),
    }
}

/// Draws the last 15 minutes.
fn graphs(language: Language, figures: &Figures, service: &Service, versions: &Versions<'_>) -> Markup {
    let past = figures.history.of(service.name());
    let series: Vec<Series<'_>> =
        past.map(|(version, points)| (version, versions.color(version), points)).collect();
    let titles = [
        language.of("Requests/s by version", "各版本每秒请求数"),
        language.of("Failed requests in percent", "失败请求的百分比"),
        language.of("Response time, p99, in ms", "响应时间 p99（毫秒）"),
    ];
    let drawings = [
        stacked(&series, |point| point.per_second, titles[0]),
        lines(
            &series,
            |point| (point.per_second > 0.0).then_some(point.failed_percent),
            FAILED_PERCENT_MIN,
            titles[1],
        ),
        lines(&series, |point| (point.p99_ms > 0.0).then_some(point.p99_ms), P99_MS_MIN, titles[2]),
    ];
    let axis = html! { div.legend.axis {
        span { (language.of("15 minutes ago", "15 分钟前")) } span { (language.of("now", "现在")) }
    } };
    html! {
        h2 { (language.of("The last 15 minutes", "最近 15 分钟")) }
        @if series.is_empty() { p.quiet { (language.of("No requests yet.", "还没有请求。")) } } @else {
            div.graphs { @for (title, (drawing, max)) in titles.iter().zip(drawings) {
                figure { figcaption { (title) " " small { "0–" (rate(max.into())) } } (drawing) (axis) }
            } }
            p.legend { @for (version, color, _) in &series { span { i.(color) {} (version_text(version)) } " " } }
        }
    }
}
