//! Says what a restriction or a rate limit does to the requests of other routes.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::route::{Route, RouteKey, RouteResolver};
use kenger_types::{Reason, reason};

use super::summary;

const PREFIX_HEADER: &str = "X-Forwarded-Prefix";

/// Returns the remarks about each guard that was `written`, or that affects a written route.
pub(super) fn remarks(routes: &BTreeMap<RouteKey, Route>, written: &BTreeSet<&RouteKey>) -> Vec<Reason> {
    let mut hosts = BTreeMap::<_, Vec<_>>::new();
    let sites = BTreeSet::from_iter(written.iter().map(|key| (&key.group, &key.host)));
    for (key, route) in routes.iter().filter(|(key, _)| sites.contains(&(&key.group, &key.host))) {
        hosts.entry((&key.group, &key.host)).or_default().push((key.clone(), route.clone()));
    }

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
    written: &'a BTreeSet<&'a RouteKey>,
}

impl Guard<'_> {
    fn covered_paths(&self) -> Option<Reason> {
        let Self { host, key, route, .. } = *self;
        let is_covered = |path: &String| {
            host.resolve(key.host.as_str().as_bytes(), path.as_bytes()).is_ok_and(|resolved| {
                self.concerns(resolved.found.key)
                    && resolved.guards.iter().any(|(guard, _)| guard == key)
                    && (route.is_restricted() || resolved.counts_against(key, b"GET"))
            })
        };

        let paths = examples(self.similar_paths().filter(is_covered))?;
        let remark = match route.is_restricted() {
            true => reason::restriction_also_covers,
            false => reason::rate_limit_also_covers,
        };
        Some(remark(key, paths, &key.path))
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

    fn removed_header(&self) -> Option<Reason> {
        let removing = self.neighbors().filter(|(key, route)| {
            self.concerns(key)
                && !self.host.keeps_proxy_header(key, route, PREFIX_HEADER.as_bytes())
                && !route.request_headers.drops(PREFIX_HEADER.as_bytes())
        });

        let routes = examples(removing.map(|(key, _)| key.to_string()))?;
        Some(reason::removes_proxy_header(self.key, PREFIX_HEADER, routes))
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
        self.written.contains(self.key) || self.written.contains(neighbor)
    }
}

/// Returns `None` if there are no items.
fn examples(items: impl Iterator<Item = String>) -> Option<String> {
    Some(summary(items)).filter(|text| !text.is_empty())
}
