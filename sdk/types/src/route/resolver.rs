//! The one decision about a request's path: which route serves it, and whose restrictions and rate limits it must pass.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::iter;

use super::guards::{GuardTree, is_asset_named_after, spells};
use super::headers::HeaderName;
use super::host::HostPattern;
use super::key::RouteKey;
use super::spec::Route;
use super::table::{Match, MatchError, RouteTable};
use crate::NamespaceName;

/// A [`RouteTable`] that also finds the *guards* of a request: the routes with a restriction or a rate limit whose path a
/// node may read the request as. Only routes to the same namespace count, because no other program gets the request.
#[derive(Debug, Clone)]
pub struct RouteResolver<T> {
    table: RouteTable<T>,
    spec: fn(&T) -> &Route,
    /// Only the sites that have guards or keep headers.
    sites: HashMap<HostPattern, BTreeMap<NamespaceName, Site>>,
}

/// The routes of one host to one namespace.
#[derive(Debug, Clone, Default)]
struct Site {
    guards: GuardTree,
    guard_count: usize,
    kept_headers: BTreeSet<HeaderName>,
}

/// The routes that apply to a request.
#[derive(Debug)]
#[non_exhaustive]
pub struct Resolution<'t, 'r, T> {
    /// The route that serves the request.
    pub found: Match<'t, 'r, T>,
    /// The other routes whose restrictions and rate limits apply.
    pub guards: Vec<&'t (RouteKey, T)>,
    /// Some other route with the same host and namespace has a restriction or a rate limit.
    pub has_guarded_neighbor: bool,
}

impl<T> RouteResolver<T> {
    /// `spec` returns the route in a value of the table.
    pub fn new(table: RouteTable<T>, spec: fn(&T) -> &Route) -> Self {
        let mut sites = HashMap::<_, BTreeMap<_, Site>>::new();
        for (index, (key, value)) in table.iter().enumerate() {
            let route = spec(value);
            let is_relevant = route.is_guard() || route.keep_proxy_headers.is_some();
            let Some(namespace) = route.namespace.clone().filter(|_| is_relevant) else { continue };

            let site = sites.entry(key.host.clone()).or_default().entry(namespace).or_default();
            site.kept_headers.extend(route.keep_proxy_headers.iter().flatten().cloned());
            if route.is_guard() {
                site.guards.insert(key, index);
                site.guard_count += 1;
            }
        }
        Self { table, spec, sites }
    }

    /// Returns all routes.
    pub fn table(&self) -> &RouteTable<T> {
        &self.table
    }

    /// Finds the routes for the value of a `Host` header and a path with its query.
    ///
    /// # Errors
    /// No route matches, or the normalized path could match a route that forwards requests differently.
    pub fn resolve<'t, 'r>(
        &'t self,
        host: &[u8],
        target: &'r [u8],
    ) -> Result<Resolution<'t, 'r, T>, MatchError> {
        let spec = self.spec;
        let found =
            self.table.find_with(host, target, |matched, other| spec(matched).forwards_like(spec(other)))?;

        let site = self.guarded_neighbors(found.key, spec(found.value));
        let guards = match site {
            Some(site) => self.find_guards(&site.guards, &found, target)?,
            None => Vec::new(),
        };
        Ok(Resolution { found, guards, has_guarded_neighbor: site.is_some() })
    }

    /// Returns whether a route forwards a trusted proxy's header that changes the path. Beside a guard, it must be among the
    /// [`Route::keep_proxy_headers`], because a proxy may also forward the headers of its clients.
    pub fn keeps_proxy_header(&self, key: &RouteKey, route: &Route, name: &[u8]) -> bool {
        // A proxy that replaces `X-Forwarded-Prefix` lets `X_Forwarded_Prefix` pass, so only the letter case may differ.
        let is_named = |kept: &HeaderName| name.eq_ignore_ascii_case(kept.as_str().as_bytes());
        self.guarded_neighbors(key, route).is_none_or(|site| site.kept_headers.iter().any(is_named))
    }

    /// Returns the site of a route, if another of its routes is a guard.
    fn guarded_neighbors(&self, key: &RouteKey, route: &Route) -> Option<&Site> {
        let site = self.sites.get(&key.host)?.get(route.namespace.as_ref()?)?;
        (site.guard_count > usize::from(route.is_guard())).then_some(site)
    }

    fn find_guards(
        &self,
        tree: &GuardTree,
        found: &Match<'_, '_, T>,
        target: &[u8],
    ) -> Result<Vec<&(RouteKey, T)>, MatchError> {
        // With an exact route, the operator has decided about this very spelling.
        if found.key.exact {
            return Ok(Vec::new());
        }

        let mut indexes = Vec::new();
        let depth = found.key.path.names().count().cast_signed();
        tree.find(target, depth, |index| indexes.push(index))?;

        // A route that strips `/v1` is a second way to the node's `/admin`.
        if (self.spec)(found.value).strip_prefix {
            tree.find(&found.forwarded_target(true).concat(), 0, |index| {
                let guard = (self.spec)(&self.table.get(index).1);
                if !guard.strip_prefix {
                    indexes.push(index);
                }
            })?;
        }

        indexes.sort_unstable();
        indexes.dedup();
        Ok(indexes
            .into_iter()
            .map(|index| self.table.get(index))
            .filter(|(key, _)| key != found.key)
            .collect())
    }
}

impl<'t, T> Resolution<'t, '_, T> {
    /// Returns the values of the serving route and of the guards.
    pub fn values(&self) -> impl Iterator<Item = &'t T> + Clone {
        iter::once(self.found.value).chain(self.guards.iter().map(|(_, value)| value))
    }

    /// Returns the routes whose list of clients, such as users or networks, must have the client. `has_list` selects the kind of
    /// list.
    ///
    /// A guard's list replaces those of the routes above it, as it does for its own path: the password of `/admin` opens
    /// `/admin.css`, and that of `/` does not. A path that may also lead elsewhere, such as `/a/../admin`, needs both.
    pub fn admitting(&self, has_list: impl Fn(&T) -> bool + Copy) -> impl Iterator<Item = &'t T> {
        let target = self.found.target;
        let specificity = |key: &RouteKey| (key.path.names().count(), key.exact);
        let guards = self.guards.iter().map(|(key, value)| (key, value));
        let is_replaced = move |outer: &RouteKey| {
            self.guards.iter().any(|(inner, value)| {
                has_list(value)
                    && specificity(inner) > specificity(outer)
                    && spells(target, inner)
                    && spells(target, outer)
            })
        };

        iter::once((self.found.key, self.found.value))
            .chain(guards)
            .filter(move |(key, value)| has_list(value) && !is_replaced(key))
            .map(|(_, value)| value)
    }

    /// Returns whether a request with this method counts against the rate limit of one of its guards.
    ///
    /// Loading `/login.css` is no attempt to log in, but Rails accepts a `POST` to it as one.
    pub fn counts_against(&self, guard: &RouteKey, method: &[u8]) -> bool {
        !(matches!(method, b"GET" | b"HEAD") && is_asset_named_after(self.found.target, guard))
    }
}
