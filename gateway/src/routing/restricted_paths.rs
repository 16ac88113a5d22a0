//! The paths of each namespace that some route restricts, on any host and in any group.
//!
//! A check goes straight to a node, so it would evade the restrictions of all gateways, not only those of its own.

use std::collections::BTreeMap;

use kenger_types::NamespaceName;
use kenger_types::resource::{Kind, Resource};
use kenger_types::route::{MatchError, Route, RouteKey, RouteResolver};

/// The routes of each host that has a restriction.
#[derive(Debug)]
pub(crate) struct RestrictedPaths(Vec<RouteResolver<Route>>);

impl RestrictedPaths {
    pub(super) fn new(resources: &[Resource]) -> Self {
        let mut hosts = BTreeMap::<_, Vec<_>>::new();
        for resource in resources.iter().filter(|resource| resource.kind.as_str() == Route::NAME) {
            if let Ok(key) = resource.name.as_str().parse::<RouteKey>() {
                let route = resource.spec.decode_known().unwrap_or_else(|_| closed(resource));
                hosts.entry((key.group.clone(), key.host.clone())).or_default().push((key, route));
            }
        }

        let restricted =
            hosts.into_values().filter(|routes| routes.iter().any(|(_, route)| route.is_restricted()));
        Self(
            restricted
                .map(|routes| RouteResolver::new(routes.into_iter().collect(), |route| route))
                .collect(),
        )
    }

    /// `target` is the path and query as a node receives them.
    pub(crate) fn contains(&self, namespace: &NamespaceName, target: &str) -> bool {
        self.0.iter().any(|routes| restricts(routes, namespace, target))
    }
}

fn restricts(routes: &RouteResolver<Route>, namespace: &NamespaceName, target: &str) -> bool {
    let mut own = routes.table().iter().filter(|(_, route)| route.namespace.as_ref() == Some(namespace));
    own.any(|(key, route)| {
        let prefix = if route.strip_prefix { key.path.as_str().trim_end_matches('/') } else { "" };
        let requested = format!("{prefix}{target}");
        match routes.resolve(key.host.as_str().as_bytes(), requested.as_bytes()) {
            Ok(resolved) => {
                resolved.found.value.namespace == route.namespace
                    && resolved.values().any(Route::is_restricted)
            }
            Err(error) => error != MatchError::NoRoute,
        }
    })
}

/// Stands for a route that this release cannot read, and that may have a later kind of restriction.
fn closed(resource: &Resource) -> Route {
    let mut route = resource.ns.clone().map(Route::to_namespace).unwrap_or_default();
    route.maintenance = true;
    route
}
