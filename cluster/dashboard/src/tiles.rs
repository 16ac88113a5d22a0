//! The summary at the top of a view.

use kenger_types::gateway::GatewayStatus;
use kenger_types::traffic::VersionRate;
use maud::{Markup, html};

use crate::format::RateTexts;
use crate::language::Language;
use crate::model::{Figures, Service, Totals, VersionNodes};

pub(crate) fn of_all(language: Language, figures: &Figures, totals: Totals) -> Markup {
    let reporting = figures.gateways.iter().filter(|it| it.status == GatewayStatus::Reporting).count();
    let gateways = figures.gateways.iter().filter(|it| it.status != GatewayStatus::Unable).count();
    let members = figures.cluster.as_ref().map(|status| {
        let reachable = status.members.iter().filter(|member| member.is_reachable()).count();
        (reachable as u64, status.members.len() as u64)
    });

    html! { dl.tiles {
        (traffic(language, figures.total_of_all().as_ref()))
        (nodes(language, totals.nodes))
        (fraction(language, language.of("Members up", "在线成员"), members))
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
        (nodes(language, service.nodes))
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

fn nodes(language: Language, nodes: VersionNodes) -> Markup {
    let unknown = nodes.unknown;
    html! { div {
        dt { (language.of("Nodes online", "在线节点")) }
        dd.bad[nodes.down() > 0] {
            (nodes.online) "/" (nodes.expected())
            @if unknown > 0 { small { (say!(language, "health unknown: {unknown}", "健康状况未知：{unknown}")) } }
        }
    } }
}

/// Shows how many of something work.
fn fraction(language: Language, title: &str, counts: Option<(u64, u64)>) -> Markup {
    let class = if counts.is_some_and(|(working, all)| working < all) { "bad" } else { "" };
    tile(language, title, counts.map(|(working, all)| format!("{working}/{all}")).as_ref(), class)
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
