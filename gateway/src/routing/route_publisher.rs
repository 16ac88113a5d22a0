//! Puts changes of routes into effect without failing a request:
//!
//! 1. Namespaces with a first route get a table, and their nodes a health check. The old routes serve meanwhile.
//! 2. The new routes are published.
//! 3. When all workers have released the old routes, they have *settled*: the revision can be reported (invariant 25), and
//!    namespaces without a route can be removed.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kenger_types::NamespaceName;
use kenger_types::resource::{Kind, Resource};
use kenger_types::route::{GroupName, Route, RouteKey};
use tokio::time::Instant;

use super::registry_view::RegistryView;
use super::resource_view::ResourceChange;
use super::routes::{CurrentRoutes, NamedRoute, Routes};
use super::tables::namespace::ServedNamespace;
use super::tables::served::ServedNamespaces;

/// Longest delay of new routes by health checks. Reports wait as well, so it must be well below `report::ALONE_AFTER`.
const FIRST_CHECKS_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct RoutePublisher {
    group: GroupName,
    current: Arc<CurrentRoutes>,
    routes: BTreeMap<RouteKey, Arc<NamedRoute>>,
    /// Those that `routes` name.
    namespaces: BTreeSet<NamespaceName>,
    /// Present while `routes` are not published.
    deadline: Option<Instant>,
    /// New namespaces whose first health checks have not ended.
    unchecked: Vec<NamespaceName>,
    /// Routes that a worker may still have. Keeping them here also spares the workers freeing them.
    replaced: Vec<Arc<Routes>>,
}

impl RoutePublisher {
    pub(super) fn new(group: GroupName, current: Arc<CurrentRoutes>) -> Self {
        Self {
            group,
            current,
            routes: BTreeMap::new(),
            namespaces: BTreeSet::new(),
            deadline: None,
            unchecked: Vec::new(),
            replaced: Vec::new(),
        }
    }

    /// Parses the changed routes, and adds and retires namespaces accordingly.
    pub(super) fn apply(
        &mut self,
        changes: &[ResourceChange],
        view: &RegistryView,
        served: &mut ServedNamespaces,
    ) {
        let is_first = self.current.routes.load().is_none();
        if !self.parse(changes) && !is_first {
            return;
        }
        self.deadline.get_or_insert_with(|| Instant::now() + FIRST_CHECKS_WAIT_MAX);

        let namespaces: BTreeSet<_> =
            self.routes.values().filter_map(|route| route.spec.namespace.clone()).collect();
        for name in self.namespaces.difference(&namespaces) {
            served.retire(name.clone());
        }
        for name in namespaces.difference(&self.namespaces) {
            if served.add(name, view) && !is_first {
                served.shared.schedule.plan_namespace_now(name);
                self.unchecked.push(name.clone());
            }
        }
        self.namespaces = namespaces;
    }

    /// Returns whether a route of this group has changed.
    fn parse(&mut self, changes: &[ResourceChange]) -> bool {
        let mut has_changed = false;
        for (key, resource) in changes.iter().filter(|(key, _)| key.kind.as_str() == Route::NAME) {
            let key = key.name.as_str().parse::<RouteKey>();
            let Some(key) = key.ok().filter(|key| key.group == self.group) else { continue };
            has_changed = true;
            match resource {
                Some(resource) => self.routes.insert(key, Arc::new(decode(resource))),
                None => self.routes.remove(&key),
            };
        }
        has_changed
    }

    /// Returns the time at which [`RoutePublisher::publish_if_due`] stops waiting for health checks.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// The tables of `served` must be up to date. Returns whether routes were published.
    pub(super) fn publish_if_due(&mut self, served: &mut ServedNamespaces) -> bool {
        if mem::take(&mut served.has_new_tables) {
            self.deadline.get_or_insert_with(Instant::now);
        }
        let Some(deadline) = self.deadline else { return false };
        self.unchecked.retain(|name| !served.get(name).is_none_or(ServedNamespace::is_assessed));
        if !self.unchecked.is_empty() && Instant::now() < deadline {
            return false;
        }
        self.deadline = None;
        self.unchecked.clear();

        let table = |name: &NamespaceName| Some((name.clone(), Arc::clone(served.get(name)?.table())));
        let routes = Routes::new(&self.routes, self.namespaces.iter().filter_map(table).collect());
        self.replaced.extend(self.current.routes.swap(Some(Arc::new(routes))));
        self.current.replaced.send_replace(());
        true
    }

    /// Returns whether all workers have the latest routes. A worker does not yield between the lookup of a route and the pick
    /// of a node, so each request of an earlier route counts as in flight by then.
    pub(super) fn has_settled(&mut self) -> bool {
        self.replaced.retain_mut(|routes| Arc::get_mut(routes).is_none());
        self.replaced.is_empty() && self.deadline.is_none()
    }
}

fn decode(resource: &Resource) -> NamedRoute {
    let decoded = resource.spec.decode_known::<Route>();
    if decoded.as_ref().is_ok_and(|route| route.namespace.is_some() && route.is_withheld()) {
        tracing::warn!(
            route = %resource.name,
            "the route responds with 503, because this token does not get its password hashes or request headers; \
             restart the gateway with a token from `kengerctl token create NAME --role gateway`"
        );
    }

    let users = decoded.iter().flat_map(|route| &route.passwords).flat_map(BTreeMap::keys);
    NamedRoute {
        name: resource.name.as_str().into(),
        error: decoded.as_ref().err().map(ToString::to_string),
        verified: users.map(|user| (user.clone(), OnceLock::new())).collect(),
        spec: decoded.unwrap_or_default(),
    }
}
