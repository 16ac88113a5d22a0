//! The summary at the top of a view.

use kenger_types::cluster::ClusterStatus;
use kenger_types::gateway::GatewayStatus;
use kenger_types::traffic::VersionRate;
use maud::{Markup, html};

use crate::format::RateTexts;
use crate::language::Language;
use crate::link::{health_path, namespace_path};
use crate::model::{Figures, Service, Totals, VersionNodes};
use crate::navigation::Tab;
use crate::search::HealthFilter;

pub(crate) fn of_all(language: Language, figures: &Figures, totals: Totals) -> Markup {
    let reporting = figures.gateways.iter().filter(|it| it.status == GatewayStatus::Reporting).count();
    let gateways = figures.gateways.iter().filter(|it| it.status != GatewayStatus::Unable).count();
    let members = figures.cluster.as_ref().map(|status| {
        let reachable = status.members.iter().filter(|member| member.is_reachable()).count();
        (reachable as u64, status.members.len() as u64)
    });

    html! { dl.tiles {
        (traffic(language, figures.total_of_all().as_ref()))
        (nodes(language, totals.nodes, Tab::Services.path()))
        (fraction(language, language.of("Members up", "在线成员"), members))
        (leader(language, figures.cluster.as_deref()))
        (fraction(
            language,
            language.of("Gateways up", "在线网关"),
            figures.are_gateways_current.then_some((reporting as u64, gateways as u64)),
        ))
    } }
}

pub(crate) fn of_service(language: Language, figures: &Figures, service: &Service) -> Markup {
    html! { dl.tiles {
        (traffic(language, figures.total(service.name()).as_ref()))
        (nodes(language, service.nodes, &namespace_path(service.name())))
    } }
}

fn traffic(language: Language, rate: Option<&VersionRate>) -> Markup {
    let texts = RateTexts::new(rate);
    let known = |text| rate.is_some().then_some(text);
    html! {
        (tile(language, language.of("Requests/s", "每秒请求"), known(&texts.per_second), ""))
        (tile(language, language.of("Failed", "失败率"), known(&texts.failed), texts.failed_class))
        (tile(language, language.of("Latency, p99", "延迟 p99"), known(&texts.p99), ""))
    }
}

/// `page` lists the nodes. The whole tile leads to those that are down.
fn nodes(language: Language, nodes: VersionNodes, page: &str) -> Markup {
    let link = |filter: HealthFilter, count: u64| {
        let title = filter.title(language);
        html! { @if count > 0 {
            a.cover[filter == HealthFilter::Down] href=(health_path(page, filter)) {
                (say!(language, "{title}: {count}", "{title}：{count}"))
            }
        } }
    };

    html! { div {
        dt { (language.of("Nodes online", "在线节点")) }
        dd class=[(nodes.down() > 0).then_some("bad")] {
            (nodes.online) "/" (nodes.expected())
            (link(HealthFilter::Down, nodes.down()))
            (link(HealthFilter::Unknown, nodes.unknown))
        }
    } }
}

/// Shows how many members or gateways work. If not all do, the tile leads to their list.
fn fraction(language: Language, title: &str, counts: Option<(u64, u64)>) -> Markup {
    let Some((working, all)) = counts else { return tile(language, title, None, "") };
    let down = all - working;

    html! { div {
        dt { (title) }
        dd class=[(down > 0).then_some("bad")] {
            (working) "/" (all)
            @if down > 0 { a.cover href=(Tab::Cluster.path()) { (say!(language, "down: {down}", "故障：{down}")) } }
        }
    } }
}

fn leader(language: Language, status: Option<&ClusterStatus>) -> Markup {
    let name = status.map(|status| match status.leader_id {
        Some(id) => say!(language, "member {id}", "成员 {id}"),
        None => language.of("none", "无").to_owned(),
    });
    let class = if status.is_some_and(|status| status.leader_id.is_none()) { "bad" } else { "" };
    tile(language, "Leader", name.as_ref(), class)
}

fn tile(language: Language, title: &str, value: Option<&String>, class: &str) -> Markup {
    html! { div {
        dt { (title) }
        @match value {
            Some(value) => dd.(class) { (value) },
            None => dd.quiet { (language.of("unknown", "未知")) },
        }
    } }
}
