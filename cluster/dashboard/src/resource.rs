//! Routes and policies.

use kenger_manifest::spec_lines;
use kenger_types::NamespaceName;
use kenger_types::resource::Resource;
use kenger_types::route::{Action, Route};
use maud::{Markup, html};

use crate::format::{RateTexts, ago, stored_name};
use crate::link::{dialog_link, namespace_link};
use crate::list::{Column, Listing};
use crate::model::{Figures, List, Viewer};
use crate::search::{Search, Searchable};

pub(crate) fn routes(viewer: &Viewer, figures: &Figures, routes: &List<Resource>) -> Markup {
    let language = viewer.language;
    let add =
        viewer.is_cluster_admin.then(|| dialog_link(language.of("Add a route", "添加路由"), "route", &[]));
    let listing = Listing {
        language,
        title: language.of("Routes", "路由"),
        search_hint: language.of("Host, path or namespace", "主机、路径或命名空间"),
        filter: None,
        add,
        list: routes,
    };
    listing.render(route_columns(viewer), |route| route_row(viewer, figures, route))
}

impl Searchable for Resource {
    fn is_found_by(&self, search: &Search) -> bool {
        let route: Route = self.spec.decode_known().unwrap_or_default();
        search.finds_name(self.name.as_str())
            || match route.action() {
                Action::Forward(namespace) => search.finds(namespace.as_str()),
                Action::Redirect { url, .. } => search.finds_name(url.as_ref()),
                Action::Hidden => false,
            }
    }
}

pub(crate) fn route_columns(viewer: &Viewer) -> Vec<Column> {
    let language = viewer.language;
    let mut columns = vec![
        Column::new(language.of("Host and path", "主机与路径")),
        Column::new(language.of("Target", "目标")),
        Column::new(language.of("Target's requests/s", "目标的每秒请求")).class("n minor"),
        Column::new(language.of("Options", "选项")),
        Column::new(language.of("Changed", "变更时间")).class("minor"),
    ];
    columns.extend(viewer.is_cluster_admin.then(|| Column::actions(language)));
    columns
}

pub(crate) fn route_row(viewer: &Viewer, figures: &Figures, resource: &Resource) -> Markup {
    let language = viewer.language;
    let route: Route = resource.spec.decode_known().unwrap_or_default();
    let total = route.namespace.as_ref().and_then(|name| figures.total(name));
    let name = [("name", resource.name.as_str())];

    html! { tr id=(format!("route-{}", resource.name)) {
        td.name { (stored_name(resource.name.as_str())) }
        td.name { @match route.action() {
            Action::Forward(namespace) => (namespace_link(namespace)),
            Action::Redirect { url, status } => { span.badge { (status) } " " code { (url.to_string()) } },
            Action::Hidden => span.quiet { (language.of("hidden", "无权查看")) },
        } }
        td.n.minor { (RateTexts::new(total.as_ref()).per_second) }
        td.options { @for option in route.options() { span.badge { (option) } " " } }
        td.minor { (ago(viewer, resource.updated_at)) }
        @if viewer.is_cluster_admin { td.actions {
            (dialog_link(language.of("Edit", "编辑"), "route", &name))
            (dialog_link(language.of("Delete", "删除"), "delete-route", &name))
        } }
    } }
}

pub(crate) fn policy(viewer: &Viewer, name: &NamespaceName, policy: Option<&Resource>) -> Markup {
    let language = viewer.language;
    let text = policy.map(|policy| spec_lines(&policy.spec.value())).unwrap_or_default();

    html! {
        div.heading {
            h2 { (language.of("Policy", "策略")) }
            @if viewer.may_edit { p.actions {
                (dialog_link(language.of("Edit the policy", "编辑策略"), "policy", &[("name", name.as_str())]))
            } }
        }
        @if text.is_empty() {
            p.quiet { (language.of(
                "Defaults for the protocol, load balancing, health checks, timeouts and rollouts.",
                "协议、负载均衡、健康检查、超时和发布均使用默认值。"
            )) }
        } @else { pre tabindex="0" { (text) } }
    }
}
