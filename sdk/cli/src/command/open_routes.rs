//! Warns about routes that take requests from a restricted one. Routes inherit nothing, so a longer path or a more
//! specific host escapes the restriction.

use std::collections::BTreeMap;

use kenger_types::route::{Route, RouteKey};

use crate::output::Output;

/// Warns about each such pair of which one route was `written`.
pub(super) fn warn(routes: &BTreeMap<RouteKey, Route>, written: &BTreeMap<RouteKey, Route>, output: Output) {
    let forwarding: Vec<_> = routes.iter().filter(|(_, route)| route.namespace.is_some()).collect();
    for (outer, _) in routes.iter().filter(|(_, route)| route.is_restricted()) {
        for (inner, _) in forwarding.iter().filter(|(inner, _)| overrides_host(inner, outer)) {
            if (written.contains_key(inner) || written.contains_key(outer))
                && let Some(warning) = warning(routes, inner, outer)
            {
                output.remark(&warning);
            }
        }
    }
}

fn warning(routes: &BTreeMap<RouteKey, Route>, inner: &RouteKey, outer: &RouteKey) -> Option<String> {
    let kept = restrictions(&routes[inner]);
    let mut lost = restrictions(&routes[outer]);
    lost.retain(|flag| !kept.contains(flag));
    if lost.is_empty() {
        return None;
    }

    let state = if kept.is_empty() {
        "stays open to everyone".to_owned()
    } else {
        format!("lacks {}", lost.join(" and "))
    };
    if covers_path(outer, inner) {
        return Some(format!("the route {inner} {state}; to restrict it too, give it the flags of {outer}"));
    }

    // Only the routes of the best host count, so `a.test` also takes the requests of `*.test/admin`.
    let mut missing = outer.clone();
    missing.host = inner.host.clone();
    (covers_path(inner, outer) && !routes.contains_key(&missing))
        .then(|| format!("{missing} {state}; to restrict it too, add that route with the flags of {outer}"))
}

fn restrictions(route: &Route) -> Vec<&'static str> {
    let flags = [
        route.allow_from.is_some().then_some("--allow-from"),
        route.maintenance.then_some("--maintenance"),
        route.passwords.is_some().then_some("--password-file"),
    ];
    flags.into_iter().flatten().collect()
}

/// Also true for the same host.
fn overrides_host(inner: &RouteKey, outer: &RouteKey) -> bool {
    let is_below = outer.host.wildcard_suffix().is_some_and(|suffix| inner.host.as_str().ends_with(suffix));
    inner.group == outer.group && (inner.host == outer.host || is_below)
}

fn covers_path(outer: &RouteKey, inner: &RouteKey) -> bool {
    if outer.exact {
        return inner.exact && inner.path == outer.path;
    }
    let prefix = format!("{}/", outer.path.as_str().trim_end_matches('/'));
    format!("{}/", inner.path).starts_with(&prefix)
}
