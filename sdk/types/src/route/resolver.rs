//! The one decision about a request's path: which route serves it, and whose restrictions and rate limits it must pass.

use std::collections::HashMap;
use std::iter;

use super::guards::GuardTree;
use super::host::HostPattern;
use super::key::RouteKey;
use super::spec::Route;
use super::table::{Match, MatchError, RouteTable};

/// A [`RouteTable`] that also finds the *guards* of a request: the routes with a restriction or a rate limit whose path a
/// node may read the request as. Since release 0.6.
#[derive(Debug, Clone)]
pub struct RouteResolver<T> {
    table: RouteTable<T>,
    spec: fn(&T) -> &Route,
    /// Only the hosts that have guards, each with their number.
    guards: HashMap<HostPattern, (GuardTree, usize)>,
}

/// The routes that apply to a request.
#[derive(Debug)]
#[non_exhaustive]
pub struct Resolution<'t, 'r, T> {
    /// The route that serves the request.
    pub found: Match<'t, 'r, T>,
    /// The other routes whose restrictions and rate limits apply.
    pub guards: Vec<&'t (RouteKey, T)>,
    /// Some other route of the host has a restriction or a rate limit.
    pub has_guarded_neighbor: bool,
}

impl<T> RouteResolver<T> {
    /// `spec` returns the route in a value of the table.
    pub fn new(table: RouteTable<T>, spec: fn(&T) -> &Route) -> Self {
        let mut guards = HashMap::<_, (GuardTree, usize)>::new();
        for (index, (key, value)) in table.iter().enumerate() {
            if spec(value).is_guard() {
                let (tree, count) = guards.entry(key.host.clone()).or_default();
                tree.insert(key, index);
                *count += 1;
            }
        }
        Self { table, spec, guards }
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

        let neighbors = self.guards.get(&found.key.host);
        let neighbors = neighbors.filter(|(_, count)| *count > usize::from(spec(found.value).is_guard()));
        let guards = match neighbors {
            Some((tree, _)) => self.find_guards(tree, &found, target)?,
            None => Vec::new(),
        };
        Ok(Resolution { found, guards, has_guarded_neighbor: neighbors.is_some() })
    }

    fn find_guards(
        &self,
        tree: &GuardTree,
        found: &Match<'_, '_, T>,
        target: &[u8],
    ) -> Result<Vec<&(RouteKey, T)>, MatchError> {
        // With an exact route, the operator has decided about this very spelling. A redirect reaches no node.
        let route = (self.spec)(found.value);
        if found.key.exact || route.namespace.is_none() {
            return Ok(Vec::new());
        }

        let mut indexes = Vec::new();
        let depth = found.key.path.names().count().cast_signed();
        tree.find(target, depth, |index| indexes.push(index))?;

        // A route that strips `/v1` is a second way to the node's `/admin`.
        if route.strip_prefix {
            tree.find(&found.forwarded_target(true).concat(), 0, |index| {
                let guard = (self.spec)(&self.table.get(index).1);
                if guard.namespace == route.namespace && !guard.strip_prefix {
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
}
