//! Selects what a viewer sees.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::http::Uri;
use kenger_cluster::state::{NamespaceRecord, State as Registry};
use kenger_page::{Figures, List, ListedConfig, ListedRollout, Part, Service, Tab, Totals, Viewer, view};
use kenger_types::policy::Policy;
use kenger_types::resource::Kind;
use kenger_types::route::Route;
use kenger_types::{NamespaceName, Timestamp};

use super::service::{Services, find, is_flagged, matches};
use crate::access::{Access, Caller};
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::{audit, gateway, token};
use crate::problems::is_visible;
use crate::wire::query;

const ROWS_PER_PAGE: usize = 50;
const AUDIT_ENTRIES_PER_PAGE: usize = 25;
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
    search: String,
    page: usize,
    /// Only audit entries with a smaller id.
    before: Option<u64>,
}

#[derive(serde::Deserialize)]
struct ViewQuery {
    q: Option<String>,
    page: Option<usize>,
    before: Option<u64>,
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
        let query: ViewQuery = query::parse(uri.query())?;
        let search = query.q.as_deref().unwrap_or_default().trim();
        let tab = Tab::ALL.into_iter().find(|tab| tab.path() == uri.path()).unwrap_or(Tab::Services);
        let name = match tab {
            Tab::History => Some(search).filter(|name| !name.is_empty()),
            _ => uri.path().strip_prefix(NAMESPACES),
        };
        let namespace =
            name.map(|name| name.parse().map_err(|error| HttpError::invalid("ns", error))).transpose()?;
        Ok(Self {
            tab,
            namespace,
            search: search.to_lowercase(),
            page: query.page.unwrap_or(1),
            before: query.before,
        })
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
        let services = Services { state: &state, caller, reports: &figures.node_reports, now: viewer.now };
        let page = Page { view: self, state: &state, services, caller, viewer, figures };

        Ok(match (self.tab, &self.namespace) {
            (Tab::Overview, _) => page.overview(),
            (Tab::Services, None) => page.services(),
            (Tab::Services, Some(name)) => page.namespace(name)?,
            (Tab::Rollouts, _) => page.rollouts(),
            (Tab::Routes, _) => page.routes()?,
            (Tab::Config, _) => page.config(),
            (Tab::Cluster, _) => view::cluster(viewer, figures),
            (Tab::Tokens, _) => {
                let found = token::all(api, &state).into_iter().filter(|token| self.finds(&token.name));
                view::tokens(viewer, figures, &self.list(found, |token| token))
            }
            (Tab::History, only) => {
                let entries =
                    audit::recent(&state, caller, only.clone(), self.before, AUDIT_ENTRIES_PER_PAGE);
                view::history(viewer, figures, &entries, only.as_ref())
            }
        })
    }

    fn finds(&self, text: &str) -> bool {
        self.search.is_empty() || text.to_lowercase().contains(&self.search)
    }

    /// Returns the items of the requested page, or of the last one.
    fn list<T, U>(&self, all: impl IntoIterator<Item = T>, convert: impl Fn(T) -> U) -> List<U> {
        let all: Vec<_> = all.into_iter().collect();
        let total = all.len();
        let pages = total.div_ceil(ROWS_PER_PAGE).max(1);
        let page = self.page.clamp(1, pages);

        let shown = all.into_iter().skip((page - 1) * ROWS_PER_PAGE).take(ROWS_PER_PAGE);
        List { items: shown.map(convert).collect(), search: self.search.clone(), page, pages, total }
    }
}

/// One rendering of a view.
struct Page<'a> {
    view: &'a View,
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

    fn services(&self) -> Vec<Part> {
        let found = self.namespaces().filter(|record| self.view.finds(record.name.as_str()));
        let services = self.view.list(found, |record| self.services.service(record));
        view::services(self.viewer, self.figures, &services)
    }

    fn namespace(&self, name: &NamespaceName) -> Result<Vec<Part>, HttpError> {
        let state = self.state;
        let viewer =
            &Viewer { may_edit: self.viewer.may_edit && self.caller.may_write(name), ..self.viewer.clone() };
        let record = find(state, name)?;

        let mut found: Vec<_> =
            self.services.nodes(record).filter(|node| matches(node, &self.view.search)).collect();
        found.sort_by_key(|node| !node.is_down());
        let nodes = self.view.list(found, |node| node);

        let routes = state.resource_records(Route::NAME).filter(|route| route.ns.as_ref() == Some(name));
        let secrets = self.caller.route_secrets();
        let routes: Vec<_> = routes.map(|route| secrets.view(route)).collect();
        let policy = state.resource::<Policy>(name.as_str()).map(|policy| policy.record.view());
        let service = self.services.with_events(record);
        Ok(view::namespace(viewer, self.figures, &service, &nodes, &routes, policy.as_ref()))
    }

    fn rollouts(&self) -> Vec<Part> {
        let all =
            self.namespaces().flat_map(|record| record.rollouts.iter().map(move |rollout| (record, rollout)));
        let mut found: Vec<_> = all
            .filter(|(record, rollout)| {
                [record.name.as_str(), rollout.from.as_str(), rollout.to.as_str()]
                    .iter()
                    .any(|text| self.view.finds(text))
            })
            .collect();
        found.sort_by_key(|(_, rollout)| Reverse(rollout.id));

        let listed = self.view.list(found, |(record, rollout)| ListedRollout {
            ns: record.name.clone(),
            rollout: Arc::clone(rollout),
            reason: record.rollout_reason(rollout),
        });
        view::rollouts(self.viewer, self.figures, &self.flagged(), &listed)
    }

    fn routes(&self) -> Result<Vec<Part>, HttpError> {
        let filter = self.caller.filter(None)?;
        let found = self.state.resource_records(Route::NAME).filter(|route| {
            let target = route.ns.as_ref().map_or("", NamespaceName::as_str);
            !filter.hides_spec(route) && (self.view.finds(route.key.name.as_str()) || self.view.finds(target))
        });
        let secrets = self.caller.route_secrets();
        Ok(view::routes(self.viewer, self.figures, &self.view.list(found, |route| secrets.view(route))))
    }

    fn config(&self) -> Vec<Part> {
        let found = self.state.config().filter(|record| {
            self.caller.may_read_key(record.key.as_str()) && self.view.finds(record.key.as_str())
        });
        let entries = self.view.list(found, |record| ListedConfig {
            key: record.key.to_string(),
            value_type: record.value.value_type(),
            bytes: record.value.json().len() as u64,
            description: record.description.to_string(),
            updated_at: Timestamp::from_unix_ms(record.updated_at_ms),
            may_edit: self.caller.check_write_key(&record.key).is_ok(),
        });
        let viewer = Viewer { may_edit: self.caller.may_write_config(), ..self.viewer.clone() };
        view::config(&viewer, self.figures, &entries)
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
