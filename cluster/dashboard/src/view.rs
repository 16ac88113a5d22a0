//! The views. Each consists of parts that are replaced one by one.

use std::collections::BTreeSet;

use kenger_types::Revision;
use kenger_types::audit::AuditPage;
use kenger_types::resource::Resource;
use kenger_types::token::TokenInfo;
use maud::{Markup, html};

use crate::alerts::alerts;
use crate::certificates::certificates;
use crate::changes::changes;
use crate::cluster::{gateways, members};
use crate::flow::Flow;
use crate::model::{
    Figures, List, ListedConfig, ListedNode, ListedRollout, Service, Totals, Versions, Viewer,
};
use crate::navigation::Tab;
use crate::results::{self, Results};
use crate::search::Search;
use crate::{audit, nodes, resource, rollout, tiles, traffic};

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

/// Shows what needs attention. `flagged`: the namespaces that have a current rollout.
pub fn overview(
    viewer: &Viewer,
    figures: &Figures,
    totals: Totals,
    busiest: &[Service],
    flagged: &[Service],
) -> Vec<Part> {
    let language = viewer.language;
    let count = totals.namespaces;
    let namespaces = html! {
        div.heading {
            h2 { (language.of("Services", "服务")) }
            @if count > busiest.len() {
                a href=(Tab::Services.path()) { (say!(language, "Show all {count}", "查看全部 {count} 个")) }
            }
        }
        (crate::services::table(language, figures, busiest))
        @if count == 0 { p.empty {
            (language.of("None yet. Register one with ", "暂无。可用此命令注册：")) code { "kenger run" }
        } }
    };

    vec![
        cluster_alerts(viewer, figures),
        Part::new("tiles", tiles::of_all(language, figures, totals)),
        Part::new("search", results::form(language, &Search::default())),
        Part::new("rollouts", rollout::current(viewer, figures, flagged)),
        Part::new("graphs", traffic::of_all(language, figures, flagged)),
        Part::new("namespaces", namespaces),
        Part::new("changes", changes(viewer, figures.changes.iter())),
    ]
}

pub fn services(viewer: &Viewer, figures: &Figures, results: &Results) -> Vec<Part> {
    let language = viewer.language;
    let mut lists =
        vec![Part::new("nodes", results.nodes(viewer)), Part::new("routes", results.routes(viewer, figures))];
    let position = if results.is_for_services { 0 } else { lists.len() };
    lists.insert(position, Part::new("namespaces", results.services(language, figures)));

    [vec![cluster_alerts(viewer, figures), Part::new("search", results.summary(language))], lists].concat()
}

/// Shows one namespace with its nodes.
pub fn namespace(
    viewer: &Viewer,
    figures: &Figures,
    service: &Service,
    listed: &List<ListedNode>,
    routes: &[Resource],
    policy: Option<&Resource>,
) -> Vec<Part> {
    let language = viewer.language;
    let flagged = std::slice::from_ref(service);
    let versions = &Versions::of(service, figures);
    let flow = Flow { viewer, figures, service, versions, routes, nodes: &listed.items };
    let own = figures.changes.iter().filter(|change| change.change.namespace() == service.name());

    vec![
        Part::new("alerts", alerts(viewer, figures, Some(service.name()))),
        Part::new("tiles", tiles::of_service(language, figures, service)),
        Part::new("rollouts", rollout::current(viewer, figures, flagged)),
        Part::new("traffic", flow.render()),
        Part::new("graphs", traffic::of_service(language, figures, service, versions)),
        Part::new("nodes", nodes::nodes(viewer, versions, listed)),
        Part::new("policy", resource::policy(viewer, service.name(), policy)),
        Part::new("changes", changes(viewer, own)),
    ]
}

pub fn rollouts(
    viewer: &Viewer,
    figures: &Figures,
    flagged: &[Service],
    all: &List<ListedRollout>,
) -> Vec<Part> {
    vec![
        cluster_alerts(viewer, figures),
        Part::new("rollouts", rollout::current(viewer, figures, flagged)),
        Part::new("all-rollouts", rollout::table(viewer, all)),
    ]
}

pub fn routes(viewer: &Viewer, figures: &Figures, routes: &List<Resource>) -> Vec<Part> {
    vec![
        cluster_alerts(viewer, figures),
        Part::new("routes", resource::routes(viewer, figures, routes)),
        Part::new("certificates", certificates(viewer, &figures.certificates)),
    ]
}

pub fn config(viewer: &Viewer, figures: &Figures, entries: &List<ListedConfig>) -> Vec<Part> {
    vec![cluster_alerts(viewer, figures), Part::new("config", crate::config::entries(viewer, entries))]
}

pub fn cluster(viewer: &Viewer, figures: &Figures) -> Vec<Part> {
    vec![
        cluster_alerts(viewer, figures),
        Part::new("members", members(viewer, figures)),
        Part::new("gateways", gateways(viewer, figures)),
    ]
}

pub fn tokens(viewer: &Viewer, figures: &Figures, tokens: &List<TokenInfo>) -> Vec<Part> {
    vec![cluster_alerts(viewer, figures), Part::new("tokens", crate::tokens::tokens(viewer, tokens))]
}

pub fn history(
    viewer: &Viewer,
    figures: &Figures,
    page: &AuditPage,
    undone: &BTreeSet<Revision>,
    search: &Search,
) -> Vec<Part> {
    vec![cluster_alerts(viewer, figures), Part::new("history", audit::log(viewer, page, undone, search))]
}

fn cluster_alerts(viewer: &Viewer, figures: &Figures) -> Part {
    Part::new("alerts", alerts(viewer, figures, None))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use kenger_types::traffic::{Rates, VersionRate};
    use kenger_types::{Namespace, NamespaceId, Timestamp};

    use super::*;
    use crate::document::document;
    use crate::language::Language;
    use crate::model::VersionNodes;

    const VERSIONS: [&str; 3] = ["v1", "v2", "v3"];

    fn service(id: u64) -> Service {
        let name = format!("service-{id}").parse().unwrap();
        let nodes = VersionNodes { all: 2, online: 2, ..VersionNodes::default() };
        Service {
            namespace: Namespace::new(NamespaceId(id), name, Timestamp::from_unix_ms(0), Revision(1)),
            versions: VERSIONS.map(|version| (version.to_owned(), nodes)).into(),
            more_versions: 0,
            nodes,
            events: Vec::new(),
            rollout_details: None,
            may_steer: false,
        }
    }

    /// Returns 15 minutes of traffic to each version.
    fn figures(services: &[Service]) -> Figures {
        let rate = VersionRate { per_second: 5.0, ..VersionRate::default() };
        let versions = BTreeMap::from(VERSIONS.map(|version| (version.to_owned(), rate.clone())));
        let rates: Rates =
            services.iter().map(|service| (service.name().clone(), versions.clone())).collect();

        let mut figures = Figures::default();
        for interval in 0..90 {
            figures.add_interval(Timestamp::from_unix_ms(interval * 10_000), Some(&rates), rates.keys());
        }
        Figures { rates: Some(Arc::new(rates)), ..figures }
    }

    #[test]
    fn the_traffic_of_500_namespaces_keeps_pages_small() {
        let viewer = Viewer::reader(Language::English);
        let all: Vec<_> = (0..500).map(service).collect();
        let figures = figures(&all);
        let totals = Totals { namespaces: all.len(), ..Totals::default() };
        let results = Results {
            services: List::example(all[..50].to_vec(), ""),
            nodes: List::example(Vec::new(), ""),
            routes: List::example(Vec::new(), ""),
            is_for_services: true,
        };

        for (tab, parts) in [
            (Tab::Overview, overview(&viewer, &figures, totals, &all[..10], &all[..20])),
            (Tab::Services, services(&viewer, &figures, &results)),
        ] {
            let bytes = document(&viewer, &figures, tab, None, &parts, true).len();
            assert!(bytes < 64 << 10, "{tab:?} has {bytes} bytes");
        }
    }
}
