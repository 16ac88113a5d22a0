//! Finds the route of a request, without allocating: a hash lookup of the host, then a walk down a tree of segments.

use std::collections::HashMap;
use std::ptr;

use derive_more::Display;

use super::host::{DOMAIN_MAX_BYTES, request_host};
use super::key::RouteKey;
use super::path::{PieceKind, Reading, pieces, scan, segments};
use super::redirect::RedirectUrl;

/// Maximum number of positions in the tree that the readings of one path may reach. A path with more is rejected.
pub(super) const POSITIONS_MAX: usize = 32;
pub(super) const AMBIGUOUS: &str =
    "the path is ambiguous: decoded or normalized, it leaves its route for another namespace or protection";

/// The routes of one group, each with a value.
///
/// The best host is the exact one, then the longest wildcard, then `*`. Only its routes count. Among them, an exact path
/// wins, then the longest prefix of whole segments.
#[derive(Debug, Clone)]
pub struct RouteTable<T> {
    routes: Vec<(RouteKey, T)>,
    hosts: Hosts,
}

/// Why a request has no route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display)]
pub enum MatchError {
    /// No route matches: 404.
    #[display("no route matches the host and path")]
    NoRoute,
    /// A node could read the path differently than the gateway: 400, with this reason.
    UnsafePath(&'static str),
}

/// The route of a request. It borrows from the table (`'t`) and from the request (`'r`).
#[derive(Debug)]
pub struct Match<'t, 'r, T> {
    /// The key of the route.
    pub key: &'t RouteKey,
    /// Its value in the table.
    pub value: &'t T,
    pub(super) target: &'r [u8],
    /// The length of the route's path as the request spells it.
    prefix_bytes: usize,
}

impl<T> RouteTable<T> {
    /// Finds the route for the value of a `Host` header and a path with its query.
    ///
    /// # Errors
    /// No route matches, or a node could read the path as that of another route.
    pub fn find<'t, 'r>(&'t self, host: &[u8], target: &'r [u8]) -> Result<Match<'t, 'r, T>, MatchError> {
        self.find_with(host, target, |_, _| false)
    }

    /// As [`RouteTable::find`], but accepts a path that could be read as that of another route if `may_serve` returns true
    /// for the values of the matched route and the other one, as [`Route::may_serve`](super::Route::may_serve) does.
    ///
    /// # Errors
    /// No route matches, or the path is unsafe.
    pub fn find_with<'t, 'r>(
        &'t self,
        host: &[u8],
        target: &'r [u8],
        may_serve: impl Fn(&T, &T) -> bool,
    ) -> Result<Match<'t, 'r, T>, MatchError> {
        let tree = self.hosts.best(host).ok_or(MatchError::NoRoute)?;
        let may_serve =
            |matched: usize, other: usize| may_serve(&self.routes[matched].1, &self.routes[other].1);
        let (index, prefix_bytes) = tree.find(target, &may_serve)?;
        let (key, value) = &self.routes[index];
        Ok(Match { key, value, target, prefix_bytes })
    }

    /// Returns whether some path of this host has a route.
    pub fn has_host(&self, host: &[u8]) -> bool {
        self.hosts.best(host).is_some()
    }

    /// Returns the routes of the best host: those among which [`RouteTable::find`] chooses by path.
    pub fn candidates(&self, host: &[u8]) -> Vec<(&RouteKey, &T)> {
        let mut candidates = Vec::new();
        let mut pending = Vec::from_iter(self.hosts.best(host));
        while let Some(tree) = pending.pop() {
            let routes = tree.prefix.into_iter().chain(tree.exact).map(|index| &self.routes[index]);
            candidates.extend(routes.map(|(key, value)| (key, value)));
            pending.extend(tree.children.iter().rev().map(|(_, child)| child));
        }
        candidates
    }

    /// Returns all routes, in the order of insertion.
    pub fn iter(&self) -> impl Iterator<Item = (&RouteKey, &T)> {
        self.routes.iter().map(|(key, value)| (key, value))
    }

    /// Returns the route at a position of [`RouteTable::iter`].
    pub(super) fn get(&self, index: usize) -> &(RouteKey, T) {
        &self.routes[index]
    }

    /// Returns the number of routes.
    pub fn len(&self) -> usize {
        self.routes.len()
    }

    /// Returns whether there are no routes.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }
}

impl<T> Default for RouteTable<T> {
    fn default() -> Self {
        Self { routes: Vec::new(), hosts: Hosts::default() }
    }
}

/// Ignores the groups. Of otherwise equal keys, the last one counts.
impl<T> FromIterator<(RouteKey, T)> for RouteTable<T> {
    fn from_iter<I: IntoIterator<Item = (RouteKey, T)>>(routes: I) -> Self {
        let mut table = Self::default();
        for route in routes {
            let index = *table.hosts.slot(&route.0).get_or_insert(table.routes.len());
            match table.routes.get_mut(index) {
                Some(earlier) => *earlier = route,
                None => table.routes.push(route),
            }
        }
        table
    }
}

impl<'r, T> Match<'_, 'r, T> {
    /// Returns the target for the node in two parts: a slash if the rest lacks one, and the rest.
    pub fn forwarded_target(&self, strip_prefix: bool) -> [&'r [u8]; 2] {
        match self.rest(strip_prefix) {
            rest @ ([] | [b'?', ..]) => [b"/", rest],
            rest => [b"", rest],
        }
    }

    /// Returns `url` with the path and query of the request appended.
    pub fn redirect_location(&self, url: &RedirectUrl, strip_prefix: bool) -> String {
        let rest = self.rest(strip_prefix);
        let (path, query) = rest.split_at(scan(rest).0.len());
        url.location(if path == b"*" { b"" } else { path }, query)
    }

    /// Returns the target with a slash after its path, if that path is all of a prefix other than the root.
    ///
    /// A page at `/app` that a node serves as `/` would resolve its relative links outside the prefix.
    pub fn directory_location(&self) -> Option<String> {
        let is_bare = matches!(self.target[self.prefix_bytes..], [] | [b'?' | b'#', ..]);
        (is_bare && self.prefix_bytes > 0 && !self.key.exact)
            .then(|| self.redirect_location(&RedirectUrl::directory(&self.key.path), true))
    }

    /// Returns the URL of the request with HTTPS; `None` if `host` is neither a domain nor an IP address.
    pub fn https_location(&self, host: &[u8], https_port: u16) -> Option<String> {
        Some(self.redirect_location(&RedirectUrl::https(host, https_port)?, false))
    }

    /// A fragment was not matched, so it is not forwarded either.
    fn rest(&self, strip_prefix: bool) -> &'r [u8] {
        let rest = if strip_prefix { &self.target[self.prefix_bytes..] } else { self.target };
        rest.split(|byte| *byte == b'#').next().unwrap_or_default()
    }
}

impl std::error::Error for MatchError {}

#[derive(Debug, Clone, Default)]
struct Hosts {
    exact: HashMap<Box<[u8]>, PathTree>,
    /// By suffix, such as `.example.com`.
    wildcards: HashMap<Box<[u8]>, PathTree>,
    any: Option<PathTree>,
}

impl Hosts {
    fn slot(&mut self, key: &RouteKey) -> &mut Option<usize> {
        let root = match key.host.wildcard_suffix() {
            None => self.exact.entry(key.host.as_str().as_bytes().into()).or_default(),
            Some("") => self.any.get_or_insert_default(),
            Some(suffix) => self.wildcards.entry(suffix.as_bytes().into()).or_default(),
        };

        let segments = key.path.segments().filter(|segment| key.exact || !segment.is_empty());
        let tree = segments.fold(root, PathTree::child_or_insert);
        if key.exact { &mut tree.exact } else { &mut tree.prefix }
    }

    fn best(&self, authority: &[u8]) -> Option<&PathTree> {
        // One byte more than any pattern, so the end of an overlong host can match only wildcards.
        let mut buffer = [0; DOMAIN_MAX_BYTES + 1];
        let sent = request_host(authority);
        let sent = &sent[sent.len().saturating_sub(buffer.len())..];
        let host = &mut buffer[..sent.len()];
        host.copy_from_slice(sent);
        host.make_ascii_lowercase();

        let mut dots = (1..host.len()).filter(|index| host[*index] == b'.');
        let wildcard = || dots.find_map(|dot| self.wildcards.get(&host[dot..]));
        self.exact.get(&*host).or_else(wildcard).or(self.any.as_ref())
    }
}

/// The routes at and below one path, as indexes into the table.
#[derive(Debug, Clone, Default)]
struct PathTree {
    prefix: Option<usize>,
    exact: Option<usize>,
    /// Sorted by the decoded segment.
    children: Vec<(Box<[u8]>, PathTree)>,
}

impl PathTree {
    fn child_or_insert(&mut self, segment: Box<[u8]>) -> &mut Self {
        let index = self.children.partition_point(|(name, _)| *name < segment);
        if self.children.get(index).is_none_or(|(name, _)| *name != segment) {
            self.children.insert(index, (segment, Self::default()));
        }
        &mut self.children[index].1
    }

    fn child(&self, segment: &[u8], reading: Reading) -> Option<&Self> {
        let search =
            self.children.binary_search_by(|(name, _)| name.iter().copied().cmp(reading.decode(segment)));
        Some(&self.children[search.ok()?].1)
    }

    /// Returns the route and the length of the matched prefix.
    fn find(
        &self,
        target: &[u8],
        may_serve: &dyn Fn(usize, usize) -> bool,
    ) -> Result<(usize, usize), MatchError> {
        let (path, is_plain) = scan(target);
        let found = match path {
            [] | [b'/', ..] => self.walk(path),
            // `OPTIONS *` concerns the whole host (RFC 9112, section 3.2.4).
            b"*" => self.prefix.map(|route| (route, 0)),
            _ => return Err(MatchError::UnsafePath("the path does not start with a slash")),
        };

        // The path of a route has only one reading.
        if !is_plain && found.is_none_or(|(_, matched_bytes)| matched_bytes < path.len()) {
            let matched = found.map(|(route, _)| route);
            let is_safe = |other: Option<usize>| {
                other == matched
                    || matched.zip(other).is_some_and(|(matched, other)| may_serve(matched, other))
            };
            self.check_readings(path, is_safe).map_err(MatchError::UnsafePath)?;
        }
        found.ok_or(MatchError::NoRoute)
    }

    /// Matches the path literally.
    fn walk(&self, path: &[u8]) -> Option<(usize, usize)> {
        let mut best = self.prefix.map(|route| (route, 0));
        let mut tree = self;
        let mut matched_bytes = 0;

        for segment in segments(path) {
            let Some(child) = tree.child(segment, Reading::Literal) else { return best };

            tree = child;
            matched_bytes += 1 + segment.len();
            best = tree.prefix.map(|route| (route, matched_bytes)).or(best);
        }
        tree.exact.map(|route| (route, path.len())).or(best)
    }

    /// Fails unless `is_safe` accepts each route that some reading of the path may match; `None` stands for no route.
    ///
    /// Servers, and chains of them, combine the steps of normalization in too many ways to try each. So this follows every
    /// piece from every position in the tree that is deep enough for it.
    fn check_readings(
        &self,
        path: &[u8],
        is_safe: impl Fn(Option<usize>) -> bool,
    ) -> Result<(), &'static str> {
        if Reading::Decoded.decode(path).any(|byte| byte == 0) {
            return Err("the path contains a NUL byte");
        }
        let parents = pieces(path).filter(|piece| piece.kind == PieceKind::Parent);
        let floor = parents.map(|piece| piece.depth_after).min().unwrap_or(isize::MAX);
        if floor < 0 {
            return Err("a dot segment of the path leads above the root");
        }

        // All readings share the first segments that match literally and that no `..` removes.
        let mut shared = (self, 0);
        let mut best = self.prefix;
        for (segment, depth) in segments(path).take_while(|segment| !segment.is_empty()).zip(0..floor) {
            let Some(child) = shared.0.child(segment, Reading::Literal) else { break };
            shared = (child, depth + 1);
            best = child.prefix.or(best);
        }

        let mut positions = [shared; POSITIONS_MAX];
        let mut count = 1;
        let mut end_depth = shared.1;
        let mut may_end_in_slash = false;
        for piece in pieces(path).skip(shared.1.unsigned_abs()) {
            end_depth = piece.depth_after;
            may_end_in_slash = piece.kind != PieceKind::Name || piece.is_parameter;

            let reached = if piece.kind == PieceKind::Name { count } else { 0 };
            for index in 0..reached {
                let (tree, depth) = positions[index];
                if depth >= piece.depth_before
                    && let Some(child) = tree.child(piece.name, Reading::Decoded)
                    && !positions[..count].iter().any(|(known, _)| ptr::eq(*known, child))
                {
                    *positions.get_mut(count).ok_or(AMBIGUOUS)? = (child, depth + 1);
                    count += 1;
                }
            }
        }

        let routes = positions[..count].iter().flat_map(|(tree, depth)| {
            let may_end = *depth >= end_depth;
            let exact = tree.exact.filter(|_| may_end && !path.ends_with(b"/"));
            let directory = (may_end && may_end_in_slash).then(|| tree.child(b"", Reading::Literal)?.exact);
            [tree.prefix, exact, directory.flatten()]
        });
        if is_safe(best) && routes.flatten().all(|route| is_safe(Some(route))) {
            Ok(())
        } else {
            Err(AMBIGUOUS)
        }
    }
}
