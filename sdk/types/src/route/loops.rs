//! Detects redirect loops. Browsers cache a permanent redirect, so a loop outlasts its correction.

use std::collections::{BTreeMap, BTreeSet};

use super::key::RouteKey;
use super::resolver::RouteResolver;
use super::spec::{Action, Route};
use super::table::Match;
use super::url::RequestUrl;

/// The limit of browsers (Fetch Standard, "HTTP-redirect fetch").
const REDIRECTS_MAX: usize = 20;

/// Returns the redirects whose own path is redirected endlessly. `routes` must have all routes of each of their hosts.
pub fn redirect_loops(routes: &BTreeMap<RouteKey, Route>) -> BTreeSet<&RouteKey> {
    let redirects = || routes.iter().filter(|(_, route)| route.redirect.is_some()).map(|(key, _)| key);

    let mut loops = BTreeSet::new();
    for group in BTreeSet::from_iter(redirects().map(|key| &key.group)) {
        let own =
            routes.iter().filter(|(key, _)| key.group == *group).map(|(key, route)| (key.clone(), route));
        let table = RouteResolver::new(own.collect(), |route| *route);
        loops.extend(redirects().filter(|key| key.group == *group && is_loop(&table, key)));
    }
    loops
}

fn is_loop(table: &RouteResolver<&Route>, key: &RouteKey) -> bool {
    let host = key.host.as_str().replace('*', "any-host");
    let first = RequestUrl::parse(&format!("{host}{}", key.path)).ok();
    std::iter::successors(first, |url| follow(table, url)).nth(REDIRECTS_MAX).is_some()
}

/// Returns the status and location with which a gateway redirects a GET request that has found this route.
pub fn redirect_of<T>(route: &Route, found: &Match<'_, '_, T>) -> Option<(u16, String)> {
    match route.action() {
        Action::Redirect { url, status } => Some((status, found.redirect_location(url, route.strip_prefix))),
        Action::Forward(_) if route.strip_prefix => Some((301, found.directory_location()?)),
        Action::Forward(_) | Action::Hidden => None,
    }
}

/// Returns the location of a redirect, unless it may lead to another server: by a port, or by a host without its own routes.
fn follow(table: &RouteResolver<&Route>, url: &RequestUrl) -> Option<RequestUrl> {
    let found = url.resolve(table).ok()?.found;
    let (_, location) = redirect_of(found.value, &found)?;
    if location.starts_with('/') {
        return Some(RequestUrl { target: location, ..url.clone() });
    }

    let next = RequestUrl::parse(&location).ok()?;
    let is_routed = next.port.is_none() && next.resolve(table).ok()?.found.key.host == next.host;
    is_routed.then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_loop_is_found() {
        for (routes, is_loop) in [
            (&[("a.test", "https://a.test")][..], true),
            (&[("a.test", "https://b.test"), ("b.test", "http://a.test")], true),
            (&[("*.a.test/docs", "/docs/latest")], true),
            (&[("a.test", "https://b.test"), ("in@b.test", "http://a.test")], false),
            (&[("a.test=/", "/app")], false),
            (&[("a.test", "/app"), ("a.test/app", "https://b.test")], false),
            (&[("a.test", "https://a.test:8443")], false),
            (&[("*", "https://elsewhere.test")], false),
        ] {
            let redirect = |(key, url): &(&str, &str)| {
                (key.parse().unwrap(), Route { redirect: Some(url.parse().unwrap()), ..Route::default() })
            };
            let table = routes.iter().map(redirect).collect();
            assert_eq!(!redirect_loops(&table).is_empty(), is_loop, "{routes:?}");
        }
    }
}
