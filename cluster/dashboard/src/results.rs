//! The search over all services, nodes and routes, and its results.

use kenger_types::resource::Resource;
use maud::{Markup, html};

use crate::language::Language;
use crate::list::{self, health_filter, search_form};
use crate::model::{Figures, List, ListedNode, Service, Viewer};
use crate::navigation::Tab;
use crate::search::Search;
use crate::{nodes, resource, services};

/// Without a search, it has all services and nothing else.
#[derive(Debug)]
pub struct Results {
    /// Those that match, and those of the nodes and routes.
    pub services: List<Service>,
    pub nodes: List<ListedNode>,
    pub routes: List<Resource>,
    /// The viewer is probably looking for a service, so these come first.
    pub is_for_services: bool,
}

pub(crate) fn form(language: Language, search: &Search) -> Markup {
    let hint = language.of("Service, address, version, route or status", "服务、地址、版本、路由或状态");
    search_form(language, Some(Tab::Services.path()), search, hint, Some(&health_filter(language, search)))
}

impl Results {
    /// Shows the search, with a link to each list of results.
    pub(crate) fn summary(&self, language: Language) -> Markup {
        let search = &self.services.search;
        let lists = [
            ("#namespaces", language.of("Namespaces", "命名空间"), self.services.total),
            ("#nodes", language.of("Nodes", "节点"), self.nodes.total),
            ("#routes", language.of("Routes", "路由"), self.routes.total),
        ];

        html! {
            (form(language, search))
            @if search.is_active() { p.found { @for (anchor, title, total) in lists {
                @if total > 0 { a href=(anchor) { (say!(language, "{title}: {total}", "{title}：{total}")) } " " }
            } } }
        }
    }

    /// The services also say that nothing matches, unless another list has a result.
    pub(crate) fn services(&self, language: Language, figures: &Figures) -> Markup {
        html! { @if self.services.total > 0 || self.nodes.total + self.routes.total == 0 {
            (services::paged(language, figures, &self.services))
        } }
    }

    pub(crate) fn nodes(&self, viewer: &Viewer) -> Markup {
        let language = viewer.language;
        let heading = html! { h2 { (language.of("Nodes", "节点")) } };
        html! { @if self.nodes.total > 0 {
            (list::paged(language, &heading, &self.nodes, nodes::columns(viewer), |node| nodes::row(viewer, None, node)))
        } }
    }

    pub(crate) fn routes(&self, viewer: &Viewer, figures: &Figures) -> Markup {
        let language = viewer.language;
        let heading = html! { h2 { (language.of("Routes", "路由")) } };
        let row = |route: &Resource| resource::route_row(viewer, figures, route);
        html! { @if self.routes.total > 0 {
            (list::paged(language, &heading, &self.routes, resource::route_columns(viewer), row))
        } }
    }
}
