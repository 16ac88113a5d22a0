//! The routes of the gateway's group, as workers read them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use kenger_types::NamespaceName;
use kenger_types::route::{Route, RouteKey, RouteResolver, UserName};
use tokio::sync::watch;

use super::tables::served::unknown_table;
use super::tables::table::SharedTable;
use crate::sighting::Sighting;

/// Readers load routes and challenges without a lock.
#[derive(Debug, Default)]
pub(crate) struct CurrentRoutes {
    /// `None` while the routes are unknown.
    pub(crate) routes: Arc<ArcSwapOption<Routes>>,
    /// Responses by ACME token.
    pub(crate) challenges: ArcSwap<HashMap<Vec<u8>, String>>,
    /// Notified when `routes` was replaced. The gateway reports no revision until all readers have released the old value.
    pub(crate) replaced: watch::Sender<()>,
    pub(crate) hidden_clients: HiddenClients,
}

/// The addresses behind which the routes could not see their clients. Workers record them, and reports name them.
#[derive(Debug, Default)]
pub(crate) struct HiddenClients {
    /// A [bridge](crate::bridge) behind which an allow list has rejected a client.
    pub(crate) rejected_bridge: Sighting,
    /// A proxy whose request would have been treated differently if it were in `trusted_proxies`.
    pub(crate) untrusted_proxy: Sighting,
}

#[derive(Debug)]
pub(crate) struct NamedRoute {
    pub(crate) name: Arc<str>,
    pub(crate) spec: Route,
    /// Why this release cannot read the spec. The route then responds with 404, so that no other route gets its requests.
    pub(crate) error: Option<String>,
    /// For each user, a fast digest of the password, once a request has had the right one.
    pub(crate) verified: BTreeMap<UserName, OnceLock<[u8; 32]>>,
}

/// The routes at one revision.
#[derive(Debug)]
pub(crate) struct Routes {
    /// Each route has a position below the length of the table.
    pub(crate) resolver: RouteResolver<(usize, Arc<NamedRoute>)>,
    namespaces: BTreeMap<NamespaceName, SharedTable>,
    no_nodes: SharedTable,
}

impl Routes {
    pub(super) fn new(
        routes: &BTreeMap<RouteKey, Arc<NamedRoute>>,
        namespaces: BTreeMap<NamespaceName, SharedTable>,
    ) -> Self {
        let table = routes.keys().cloned().zip(routes.values().cloned().enumerate()).collect();
        let resolver = RouteResolver::<(usize, Arc<NamedRoute>)>::new(table, |(_, route)| &route.spec);
        Self { resolver, namespaces, no_nodes: unknown_table(0) }
    }

    /// Returns the nodes of a route. A redirect has none.
    pub(crate) fn nodes(&self, route: &Route) -> &SharedTable {
        route.namespace.as_ref().and_then(|name| self.namespaces.get(name)).unwrap_or(&self.no_nodes)
    }
}
