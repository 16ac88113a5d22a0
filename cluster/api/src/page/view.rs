//! Selects what a viewer sees.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use axum::http::Uri;
use kenger_cluster::state::{NamespaceKey, NamespaceRecord, NodeRecord, Rejection, State as Registry};
use kenger_page::{Figures, List, ListedNode, Part, Service, VersionNodes, Viewer};
use kenger_types::gateway::GatewayStatus;
use kenger_types::limits::REPORT_MAX_NODES;
use kenger_types::{NamespaceName, Node, NodeId, NodeStatus, Timestamp};

use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::gateway;
use crate::wire::query;

const ROWS_PER_PAGE: usize = 50;
/// The overview shows at most this many namespaces with a rollout or with silent nodes.
const FLAGGED_MAX: usize = 20;
/// Versions of a namespace, those with the most nodes.
const VERSIONS_MAX: usize = 20;
/// Nodes that were removed because of missing heartbeats are shown as lost for this time.
const LOST_COUNTS_MS: u64 = 600_000;
const NAMESPACES: &str = "/ui/ns/";

/// A view, as its address selects it.
#[derive(Debug, Clone)]
pub(super) struct View {
    /// `None`: all namespaces.
    namespace: Option<NamespaceName>,
    search: String,
    page: usize,
}

#[derive(serde::Deserialize)]
struct ViewQuery {
    q: Option<String>,
    page: Option<usize>,
}

impl View {
    pub(super) fn parse(uri: &Uri) -> Result<Self, HttpError> {
        let query: ViewQuery = query::parse(uri.query())?;
        let name = uri.path().strip_prefix(NAMESPACES);
        let namespace =
            name.map(|name| name.parse().map_err(|error| HttpError::invalid("ns", error))).transpose()?;
        let search = query.q.unwrap_or_default().trim().to_lowercase();
        Ok(Self { namespace, search, page: query.page.unwrap_or(1) })
    }

    pub(super) fn title(&self) -> &str {
        self.namespace.as_ref().map_or("", NamespaceName::as_str)
    }

    /// Renders the view from the present state of this member.
    pub(super) fn parts(
        &self,
        api: &Api,
        caller: &Caller,
        viewer: &Viewer,
        figures: &Figures,
    ) -> Result<Vec<Part>, HttpError> {
        let state = api.member().state();
        let Some(name) = &self.namespace else {
            let visible = || state.namespaces().filter(|record| caller.allows(&record.name));
            let matching =
                visible().filter(|record| record.name.as_str().to_lowercase().contains(&self.search));
            let matching: Vec<_> = matching.collect();
            let services = self.list(&matching, |record| service(&state, record, viewer.now));
            let mut flagged: Vec<_> =
                visible().filter(|record| is_flagged(&state, record, viewer.now)).collect();
            flagged.sort_by_key(|record| record.active_rollout().is_none());
            let flagged =
                flagged.into_iter().take(FLAGGED_MAX).map(|record| service(&state, record, viewer.now));
            return Ok(kenger_page::overview(viewer, figures, &services, &flagged.collect::<Vec<_>>()));
        };
        caller.check_read(name)?;
        let viewer = &Viewer { is_admin: viewer.is_admin && caller.may_write(name), ..*viewer };
        let record = find(&state, name)?;
        let (uses, are_complete) = node_uses(figures);
        let mut matching: Vec<_> =
            state.nodes_of(record.id).filter(|node| matches(node, &self.search)).collect();
        // Nodes that need attention are the first.
        matching.sort_by_key(|node| {
            node.status == NodeStatus::Online
                && uses.get(&node.id).is_none_or(|(_, problem)| problem.is_none())
        });
        let nodes = self.list(&matching, |node| {
            let found = uses.get(&node.id).cloned();
            let in_flight = found.as_ref().map(|(in_flight, _)| *in_flight).or(are_complete.then_some(0));
            let problem = found.and_then(|(_, problem)| problem);
            ListedNode { node: Node { held: state.is_held(node), ..node.view() }, in_flight, problem }
        });
        Ok(kenger_page::namespace(viewer, figures, &service(&state, record, viewer.now), &nodes))
    }

    /// Returns the items of the requested page, or of the last one.
    fn list<T, U>(&self, all: &[&Arc<T>], convert: impl Fn(&T) -> U) -> List<U> {
        let pages = all.len().div_ceil(ROWS_PER_PAGE).max(1);
        let page = self.page.clamp(1, pages);
        let shown = all.iter().skip((page - 1) * ROWS_PER_PAGE).take(ROWS_PER_PAGE);
        List {
            items: shown.map(|item| convert(item)).collect(),
            search: self.search.clone(),
            page,
            pages,
            total: all.len(),
        }
    }
}

pub(super) fn find<'a>(
    state: &'a Registry,
    name: &NamespaceName,
) -> Result<&'a Arc<NamespaceRecord>, HttpError> {
    let missing = || Rejection::NamespaceNotFound(NamespaceKey::Name(name.clone()));
    state.namespace(name).ok_or_else(|| missing().into())
}

/// Returns a namespace with the numbers of its nodes.
pub(super) fn service(state: &Registry, record: &NamespaceRecord, now: Timestamp) -> Service {
    let mut counts: HashMap<&str, VersionNodes> = HashMap::new();
    for node in state.nodes_of(record.id) {
        let nodes = counts.entry(node.metadata.version().unwrap_or_default()).or_default();
        nodes.all += 1;
        nodes.online += u64::from(node.status == NodeStatus::Online);
    }
    for node in lost_nodes(state, record, now) {
        counts.entry(node.metadata.version().unwrap_or_default()).or_default().lost += 1;
    }
    let nodes = counts.values().fold(VersionNodes::default(), |sum, it| VersionNodes {
        all: sum.all + it.all,
        online: sum.online + it.online,
        lost: sum.lost + it.lost,
    });
    let more_versions = counts.len().saturating_sub(VERSIONS_MAX);
    let mut largest: Vec<_> = counts.into_iter().collect();
    largest.sort_by_key(|(version, nodes)| (Reverse((nodes.online, nodes.all)), *version));
    let versions = largest.into_iter().take(VERSIONS_MAX).map(|(version, nodes)| (version.to_owned(), nodes));
    Service { namespace: record.view(), versions: versions.collect(), more_versions, nodes }
}

/// Returns the nodes that were removed in the last minutes, because their heartbeats had stopped.
fn lost_nodes<'a>(
    state: &'a Registry,
    record: &NamespaceRecord,
    now: Timestamp,
) -> impl Iterator<Item = &'a Arc<NodeRecord>> {
    let is_recent =
        move |node: &&Arc<NodeRecord>| now.unix_ms().saturating_sub(node.updated_at_ms) < LOST_COUNTS_MS;
    state.expired_nodes_of(record.id).filter(is_recent)
}

/// Returns true if the namespace has a rollout that is active or has just ended, or silent nodes.
fn is_flagged(state: &Registry, record: &NamespaceRecord, now: Timestamp) -> bool {
    let (nodes, online) = state.counts(record.id);
    record.rollouts.last().is_some_and(|rollout| kenger_page::is_current(rollout, now))
        || online < nodes
        || lost_nodes(state, record, now).next().is_some()
}

fn matches(node: &NodeRecord, search: &str) -> bool {
    let contains = |text: &str| text.to_lowercase().contains(search);
    search.is_empty()
        || contains(&node.host.authority(node.port))
        || contains(node.metadata.version().unwrap_or_default())
        || node.zone.as_ref().is_some_and(|zone| contains(zone.as_str()))
        || contains(&node.status.to_string())
}

/// The requests in flight to a node, and the first problem with the number of gateways that have one.
type NodeFigures = (u64, Option<(String, usize)>);

/// Adds up the reports of all gateways about single nodes. Returns false if some nodes had no place in a report.
fn node_uses(figures: &Figures) -> (HashMap<NodeId, NodeFigures>, bool) {
    let (mut uses, mut are_complete) = (HashMap::<NodeId, NodeFigures>::new(), true);
    for gateway in figures.gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Reporting) {
        are_complete &= gateway.nodes.len() < REPORT_MAX_NODES;
        for node in &gateway.nodes {
            let (in_flight, problem) = uses.entry(node.id).or_default();
            *in_flight += node.in_flight;
            match (&mut *problem, &node.problem) {
                (Some((_, gateways)), Some(_)) => *gateways += 1,
                (None, Some(first)) => *problem = Some((first.clone(), 1)),
                (_, None) => {}
            }
        }
    }
    (uses, are_complete)
}

/// Returns the latest figures without what the caller may not see.
pub(super) fn visible(api: &Api, caller: &Caller, figures: Arc<Figures>) -> Arc<Figures> {
    if !caller.is_scoped() {
        return figures;
    }
    let mut figures = Figures::clone(&figures);
    gateway::restrict(Arc::make_mut(&mut figures.gateways), &api.member().state(), caller);
    figures.changes.retain(|change| caller.allows(change.change.namespace()));
    Arc::new(figures)
}
