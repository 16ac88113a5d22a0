//! Selects what a viewer sees.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::Uri;
use kenger_cluster::state::{NamespaceRecord, ResourceRecord, State as Registry};
use kenger_page::{
    Figures, HealthFilter, ListedConfig, ListedNode, ListedRollout, Part, Results, Searchable, Service, Tab,
    Totals, Viewer, view,
};
use kenger_types::policy::Policy;
use kenger_types::resource::{Kind, Resource};
use kenger_types::route::Route;
use kenger_types::{NamespaceName, Timestamp};

use super::history;
use super::selection::{Pager, Selection};
use super::service::{Services, find, is_flagged};
use crate::access::{Access, Caller};
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::{audit, gateway, token};
use crate::problems::is_visible;

/// The overview lists this many namespaces.
const BUSIEST_MAX: usize = 10;
/// A view shows at most this many namespaces with a rollout.
const FLAGGED_MAX: usize = 20;
const NAMESPACES: &str = "/ui/ns/";

/// A view, as its address selects it.
#[derive(Debug, Clone)]
pub(super) struct View {
    pub(super) tab: Tab,
    /// The namespace that the view is limited to.
    namespace: Option<NamespaceName>,
    selection: Selection,
}

/// Returns who may open a section.
pub(crate) fn access(tab: Tab) -> Access {
    match tab {
        Tab::Config => Access::Config,
        Tab::Tokens => Access::ClusterAdmin,
        _ => Access::Role(crate::token::Role::Read),
    }
}

impl View {
    pub(super) fn parse(uri: &Uri) -> Result<Self, HttpError> {
        let selection = Selection::parse(uri)?;
        let tab = Tab::ALL.into_iter().find(|tab| tab.path() == uri.path()).unwrap_or(Tab::Services);
        let name = uri.path().strip_prefix(NAMESPACES);
        let namespace =
            name.map(|name| name.parse().map_err(|error| HttpError::invalid("ns", error))).transpose()?;
        Ok(Self { tab, namespace, selection })
    }

    pub(super) fn subtitle(&self) -> Option<&str> {
        self.namespace.as_ref().map(NamespaceName::as_str)
    }

    /// Renders the view from the current state of this member.
    pub(super) fn parts(
        &self,
        api: &Api,
        caller: &Caller,
        viewer: &Viewer,
        figures: &Figures,
    ) -> Result<Vec<Part>, HttpError> {
        access(self.tab).check(caller)?;
        self.namespace.iter().try_for_each(|name| caller.check_read(name))?;
        let state = api.member().state();
        let services = Services { state: &state, caller, figures, now: viewer.now };
        let page = Page { selection: &self.selection, state: &state, services, caller, viewer, figures };

        Ok(match (self.tab, &self.namespace) {
            (Tab::Overview, _) => page.overview(),
            (Tab::Services, None) => page.services()?,
            (Tab::Services, Some(name)) => page.namespace(name)?,
            (Tab::Rollouts, _) => page.rollouts(),
            (Tab::Routes, _) => page.routes()?,
            (Tab::Config, _) => page.config(),
            (Tab::Cluster, _) => view::cluster(viewer, figures),
            (Tab::Tokens, _) => view::tokens(viewer, figures, &self.selection.list(token::all(api, &state))),
            (Tab::History, _) => {
                let undone = audit::undone_revisions(&state);
                let entries = history::entries(&state, caller, &self.selection, &undone);
                view::history(viewer, figures, &entries, &undone, &self.selection.search)
            }
        })
    }
}

/// One rendering of a view.
struct Page<'a> {
    selection: &'a Selection,
    state: &'a Registry,
    services: Services<'a>,
    caller: &'a Caller,
    viewer: &'a Viewer,
    figures: &'a Figures,
}

impl Page<'_> {
    fn namespaces(&self) -> impl Iterator<Item = &Arc<NamespaceRecord>> {
        self.state.namespaces().filter(|record| self.caller.allows(&record.name))
    }

    /// Returns the namespaces that need attention: active rollouts, then the most recent ones.
    fn flagged(&self) -> Vec<Service> {
        let now = self.viewer.now;
        let mut flagged: Vec<_> = self.namespaces().filter(|record| is_flagged(record, now)).collect();
        flagged.sort_by_key(|record| {
            (record.active_rollout().is_none(), Reverse(record.rollouts.last().map(|rollout| rollout.id)))
        });
        flagged.iter().take(FLAGGED_MAX).map(|record| self.services.with_events(record)).collect()
    }

    fn overview(&self) -> Vec<Part> {
        let mut totals = Totals::default();
        let mut rated = Vec::new();
        for record in self.namespaces() {
            totals.namespaces += 1;
            totals.nodes.add(self.services.counts(record));
            rated.push((self.figures.total(&record.name).map_or(0.0, |total| total.per_second), record));
        }

        // The rows stay sorted by name, so that they do not jump with the traffic.
        rated.sort_by(|(one, _), (other, _)| other.total_cmp(one));
        rated.truncate(BUSIEST_MAX);
        rated.sort_by_key(|(_, record)| &record.name);
        let busiest: Vec<_> = rated.iter().map(|(_, record)| self.services.service(record)).collect();
        view::overview(self.viewer, self.figures, totals, &busiest, &self.flagged())
    }

    /// Lists the services. A search also finds nodes and routes, and the services that these belong to.
    fn services(&self) -> Result<Vec<Part>, HttpError> {
        let search = &self.selection.search;
        let has_text = !search.text().is_empty();
        let wants_down_nodes = search.health == Some(HealthFilter::Down);
        let routes = if has_text && search.health.is_none() { self.found_routes()? } else { Vec::new() };
        let targets: BTreeSet<_> = routes.iter().filter_map(|route| route.ns.as_ref()).collect();

        let mut services = Vec::new();
        let mut nodes = Vec::new();
        let mut is_any_named = false;
        for record in self
            .namespaces()
            .filter(|record| search.health.is_none_or(|it| self.services.counts(record).has_health(it)))
        {
            let is_named = search.finds(record.name.as_str()) || search.finds(record.description.as_str());
            let earlier_nodes = nodes.len();
            if has_text || wants_down_nodes {
                nodes.extend(
                    self.nodes(record)
                        .filter(|node| (is_named && wants_down_nodes) || node.is_found_by(search)),
                );
            }
            if is_named || nodes.len() > earlier_nodes || targets.contains(&record.name) {
                services.push(record);
            }
            is_any_named |= is_named;
        }
        nodes.sort_by_key(|node| !node.is_down());

        let results = Results {
            services: self.selection.page(Pager::Main, services, |record| self.services.service(record)),
            nodes: self.selection.page(Pager::FoundNodes, nodes, |node| node),
            routes: self.selection.page(Pager::FoundRoutes, routes, |route| self.route(route)),
            is_for_services: is_any_named && !wants_down_nodes,
        };
        Ok(view::services(self.viewer, self.figures, &results))
    }

    /// Returns the nodes that have the selected health.
    fn nodes<'r>(&'r self, record: &'r NamespaceRecord) -> impl Iterator<Item = ListedNode> {
        let health = self.selection.search.health;
        self.services.nodes(record).filter(move |node| health.is_none_or(|health| node.has_health(health)))
    }

    fn namespace(&self, name: &NamespaceName) -> Result<Vec<Part>, HttpError> {
        let state = self.state;
        let viewer =
            &Viewer { may_edit: self.viewer.may_edit && self.caller.may_write(name), ..self.viewer.clone() };
        let record = find(state, name)?;

        let mut nodes: Vec<_> = self.nodes(record).collect();
        nodes.sort_by_key(|node| !node.is_down());
        let nodes = self.selection.list(nodes);

        let routes = state.resource_records(Route::NAME).filter(|route| route.ns.as_ref() == Some(name));
        let routes: Vec<_> = routes.map(|route| self.route(route)).collect();
        let policy = state.resource::<Policy>(name.as_str()).map(|policy| policy.record.view());
        let service = self.services.with_events(record);
        Ok(view::namespace(viewer, self.figures, &service, &nodes, &routes, policy.as_ref()))
    }

    fn rollouts(&self) -> Vec<Part> {
        let mut all = Vec::new();
        for record in self.namespaces() {
            all.extend(record.rollouts.iter().map(|rollout| ListedRollout {
                ns: record.name.clone(),
                rollout: Arc::clone(rollout),
                reason: record.rollout_reason(rollout),
            }));
        }
        all.sort_by_key(|listed| Reverse(listed.rollout.id));
        view::rollouts(self.viewer, self.figures, &self.flagged(), &self.selection.list(all))
    }

    fn routes(&self) -> Result<Vec<Part>, HttpError> {
        let routes = self.selection.page(Pager::Main, self.found_routes()?, |route| self.route(route));
        Ok(view::routes(self.viewer, self.figures, &routes))
    }

    fn found_routes(&self) -> Result<Vec<&Arc<ResourceRecord>>, HttpError> {
        let search = &self.selection.search;
        let filter = self.caller.filter(None)?;
        let visible = self.state.resource_records(Route::NAME).filter(|route| !filter.hides_spec(route));
        // A search parses each route.
        Ok(visible
            .filter(|route| search.text().is_empty() || self.route(route).is_found_by(search))
            .collect())
    }

    fn route(&self, record: &ResourceRecord) -> Resource {
        self.caller.route_secrets().view(record)
    }

    fn config(&self) -> Vec<Part> {
        let readable = self.state.config().filter(|record| self.caller.may_read_key(record.key.as_str()));
        let entries = readable.map(|record| ListedConfig {
            key: record.key.to_string(),
            value_type: record.value.value_type(),
            bytes: record.value.json().len() as u64,
            description: record.description.to_string(),
            is_secret: record.is_secret,
            updated_at: Timestamp::from_unix_ms(record.updated_at_ms),
            may_edit: self.caller.check_write_key(&record.key).is_ok(),
        });
        let viewer = Viewer { may_edit: self.caller.may_write_config(), ..self.viewer.clone() };
        view::config(&viewer, self.figures, &self.selection.list(entries))
    }
}

/// Returns the latest figures without what the caller may not see.
pub(super) fn visible(api: &Api, caller: &Caller, figures: Arc<Figures>) -> Arc<Figures> {
    if !caller.is_scoped() && figures.problems.iter().all(|problem| is_visible(problem, caller, &[])) {
        return figures;
    }
    let mut figures = Figures::clone(&figures);
    gateway::restrict(Arc::make_mut(&mut figures.gateways), &api.member().state(), caller);
    Arc::make_mut(&mut figures.problems).retain(|problem| is_visible(problem, caller, &figures.gateways));
    figures.changes.retain(|change| caller.allows(change.change.namespace()));
    Arc::make_mut(&mut figures.history).retain(|name| caller.allows(name));
    if let Some(rates) = &mut figures.rates {
        Arc::make_mut(rates).retain(|name, _| caller.allows(name));
    }
    Arc::new(figures)
}
