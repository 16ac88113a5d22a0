//! Says what a restriction or a rate limit does to the requests of other routes.

use std::collections::BTreeMap;

use kenger_types::route::{Route, RouteKey, RouteResolver};

const PREFIX_HEADER: &str = "X-Forwarded-Prefix";
/// Maximum number of paths or routes that a remark names.
const EXAMPLES_MAX: usize = 5;

/// Returns the remarks about each guard that was `written`, or that affects a written route.
pub(super) fn remarks(
    routes: &BTreeMap<RouteKey, Route>,
    written: &BTreeMap<RouteKey, Route>,
) -> Vec<String> {
    let mut hosts = BTreeMap::<_, Vec<_>>::new();
    for (key, route) in routes {
        hosts.entry((&key.group, &key.host)).or_default().push((key.clone(), route.clone()));
    }
    hosts.retain(|_, routes| routes.iter().any(|(key, _)| written.contains_key(key)));

    let mut remarks = Vec::new();
    for routes in hosts.into_values() {
        let host = RouteResolver::new(routes.into_iter().collect(), |route| route);
        for (key, route) in host.table().iter().filter(|(_, route)| route.is_guard()) {
            let guard = Guard { host: &host, key, route, written };
            remarks.extend(guard.covered_paths());
            remarks.extend(guard.removed_header());
        }
    }
    remarks
}

struct Guard<'a> {
    host: &'a RouteResolver<Route>,
    key: &'a RouteKey,
    route: &'a Route,
    written: &'a BTreeMap<RouteKey, Route>,
}

impl Guard<'_> {
    fn covered_paths(&self) -> Option<String> {
        let Self { host, key, route, .. } = *self;
        let is_covered = |path: &String| {
            host.resolve(key.host.as_str().as_bytes(), path.as_bytes()).is_ok_and(|resolved| {
                self.concerns(resolved.found.key)
                    && resolved.guards.iter().any(|(guard, _)| guard == key)
                    && (route.is_restricted() || resolved.counts_against(key, b"GET"))
            })
        };

        let paths = examples(self.similar_paths().filter(is_covered))?;
        let what = if route.is_restricted() { "restriction" } else { "rate limit" };
        Some(format!(
            "the {what} of {key} also covers paths such as {paths}, which a node may read as {}; to exempt one, give it a \
             route with --exact",
            key.path
        ))
    }

    /// Returns one path for each common way to reach the guard's path.
    fn similar_paths(&self) -> impl Iterator<Item = String> {
        let path = self.key.path.as_str().trim_end_matches('/');
        let page = path.rsplit_once('.').map(|(stem, _)| stem.trim_end_matches("index").to_owned());
        let stripping = self.neighbors().filter(|(_, route)| route.strip_prefix);

        page.into_iter()
            .chain([format!("{path}.json"), format!("{path}.css"), path.to_ascii_uppercase()])
            .chain(stripping.map(move |(key, _)| format!("{}{path}", key.path)))
    }

    fn removed_header(&self) -> Option<String> {
        let removing = self.neighbors().filter(|(key, route)| {
            self.concerns(key)
                && !self.host.keeps_proxy_header(key, route, PREFIX_HEADER.as_bytes())
                && !route.request_headers.drops(PREFIX_HEADER.as_bytes())
        });

        let routes = examples(removing.map(|(key, _)| key.to_string()))?;
        Some(format!(
            "to protect {}, gateways remove a trusted proxy's {PREFIX_HEADER} and similar headers from requests for {routes}; \
             if your proxy sets one itself, add --keep-proxy-header {PREFIX_HEADER}",
            self.key
        ))
    }

    /// Returns the host's other routes to the same namespace.
    fn neighbors(&self) -> impl Iterator<Item = (&RouteKey, &Route)> {
        self.host
            .table()
            .iter()
            .filter(|(key, route)| *key != self.key && route.namespace == self.route.namespace)
    }

    /// Returns whether the effect on a neighbor may be new to the operator.
    fn concerns(&self, neighbor: &RouteKey) -> bool {
        self.written.contains_key(self.key) || self.written.contains_key(neighbor)
    }
}

/// Returns `None` if there are no items.
fn examples(mut items: impl Iterator<Item = String>) -> Option<String> {
    let named = items.by_ref().take(EXAMPLES_MAX).reduce(|list, item| format!("{list}, {item}"))?;
    Some(if items.next().is_some() { format!("{named} and others") } else { named })
}
