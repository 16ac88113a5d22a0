//! Detects redirect loops. Browsers cache a permanent redirect, so a loop outlasts its correction.

use kenger_types::Invalid;
use kenger_types::route::{Action, Match, Route, RouteKey, RouteResolver};

use super::url::Url;

/// The limit of browsers (Fetch Standard, "HTTP-redirect fetch").
const REDIRECTS_MAX: usize = 20;

/// Fails if a request for the path of `key` is redirected endlessly. `table` already has the route.
pub(super) fn check(table: &RouteResolver<Route>, key: &RouteKey) -> Result<(), Invalid> {
    let host = key.host.as_str().replace('*', "any-host");
    let mut url = Url::parse(&format!("{host}{}", key.path))?;

    for _ in 0..REDIRECTS_MAX {
        let Some(next) = follow(table, &url) else { return Ok(()) };
        url = next;
    }
    Err(Invalid(format!(
        "route \"{key}\" would redirect in a loop; first give its target a route to a namespace. HTTP is redirected to \
         HTTPS without --redirect"
    )))
}

/// Returns the status and location with which a gateway redirects a GET request.
pub(super) fn redirect(found: &Match<'_, '_, Route>) -> Option<(u16, String)> {
    let route = found.value;
    match route.action() {
        Action::Redirect { url, status } => Some((status, found.redirect_location(url, route.strip_prefix))),
        Action::Forward(_) if route.strip_prefix => Some((301, found.directory_location()?)),
        Action::Forward(_) | Action::Hidden => None,
    }
}

/// Returns the location of a redirect, unless it may lead to another server: by a port, or by a host without its own routes.
fn follow(table: &RouteResolver<Route>, url: &Url) -> Option<Url> {
    let (_, location) = redirect(&url.resolve(table).ok()?.found)?;
    if location.starts_with('/') {
        return Some(Url { target: location, ..url.clone() });
    }

    let next = Url::parse(&location).ok()?;
    let is_routed = next.port.is_none() && next.resolve(table).ok()?.found.key.host == next.host;
    is_routed.then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_loop_is_rejected() {
        for (routes, is_loop) in [
            (&[("a.test", "https://a.test")][..], true),
            (&[("a.test", "https://b.test"), ("b.test", "http://a.test")], true),
            (&[("*.a.test/docs", "/docs/latest")], true),
            (&[("a.test=/", "/app")], false),
            (&[("a.test", "/app"), ("a.test/app", "https://b.test")], false),
            (&[("a.test", "https://a.test:8443")], false),
            (&[("*", "https://elsewhere.test")], false),
        ] {
            let redirect = |(key, url): &(&str, &str)| {
                let mut route = Route::default();
                route.redirect = Some(url.parse().unwrap());
                (key.parse().unwrap(), route)
            };
            let table = RouteResolver::new(routes.iter().map(redirect).collect(), |route| route);
            assert_eq!(check(&table, &routes[0].0.parse().unwrap()).is_err(), is_loop, "{routes:?}");
        }
    }
}
