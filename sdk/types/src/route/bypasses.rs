//! Finds second ways to the pages of a closed route: another host or prefix that leads to the same namespace, in the same group.
//!
//! Routes are compared by their *node path*, the path that a node sees. With `strip_prefix`, that is `/`.

use std::collections::{BTreeMap, BTreeSet};

use super::host::HostPattern;
use super::key::{GroupName, RouteKey};
use super::resolver::{Resolution, RouteResolver};
use super::spec::Route;
use crate::NamespaceName;

/// Maximum number of hosts that are reported for one node path.
const HOSTS_MAX: usize = 8;
/// Stands for any host of a wildcard, and for any page below a prefix.
const ANY: &str = "kenger-any";

type Routes = BTreeMap<RouteKey, Route>;
type Service<'a> = (&'a GroupName, &'a NamespaceName);

/// A path that serves the pages of a closed route openly.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Bypass {
    /// The open host and path.
    pub path: RouteKey,
    /// The closed route.
    pub guard: RouteKey,
}

/// Returns the bypasses that a change creates. A path that was closed on one host, and on another had no restriction of any
/// kind, gives no further one. `before` and `after` must have all routes of each of their hosts.
pub fn new_bypasses(before: &Routes, after: &Routes, is_closed: fn(&Route) -> bool) -> BTreeSet<Bypass> {
    if !after.values().any(is_closed) {
        return BTreeSet::new();
    }
    let changed = before.keys().chain(after.keys()).filter(|key| before.get(key) != after.get(key));
    let changed: BTreeSet<_> = changed.map(site).collect();
    let is_changed = |key: &RouteKey| changed.contains(&site(key));

    let before = Ways::new(before, is_closed);
    let after = Ways::new(after, is_closed);
    let mut bypasses = BTreeSet::new();
    for (service, closed) in &after.closed {
        for (guarded, guards) in closed {
            let Some(guard) = guards.iter().find(|guard| is_changed(guard.key)).or(guards.first()) else {
                continue;
            };
            let was_guarded = before.closed.get(service).is_some_and(|closed| closed.contains_key(guarded));

            for (pages, entrances) in after.entrances(service, *guarded) {
                let mut concerned =
                    entrances.iter().filter(|it| is_changed(guard.key) || is_changed(it.key)).peekable();
                if concerned.peek().is_none()
                    || after.resolve(guard, pages, |_| true).is_none()
                    || (was_guarded && before.is_public(service, pages))
                {
                    continue;
                }

                let open = concerned.filter_map(|entrance| {
                    let path = after.open_path(entrance, pages)?;
                    let is_known = was_guarded
                        && before.has_open_path(service, pages, entrance.key, &path)
                        && !after.serves_everybody(entrance, pages);
                    (!is_known).then_some(path)
                });
                let open = open.take(HOSTS_MAX);
                bypasses.extend(open.map(|path| Bypass { path, guard: guard.key.clone() }));
            }
        }
    }
    bypasses
}

fn site(key: &RouteKey) -> (&GroupName, &HostPattern) {
    (&key.group, &key.host)
}

/// A node path without a final slash, unless it is exact.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Pages<'a> {
    path: &'a str,
    exact: bool,
}

impl<'a> Pages<'a> {
    fn of(key: &'a RouteKey, route: &Route) -> Self {
        let path = if route.strip_prefix { "/" } else { key.path.as_str() };
        Self { path: if key.exact { path } else { path.trim_end_matches('/') }, exact: key.exact }
    }

    fn contains(self, other: Self) -> bool {
        match other.path.strip_prefix(self.path) {
            Some(rest) if self.exact => rest.is_empty() && other.exact,
            Some(rest) => rest.is_empty() || rest.starts_with('/'),
            None => false,
        }
    }

    fn intersection(self, other: Self) -> Option<Self> {
        self.contains(other).then_some(other).or(other.contains(self).then_some(self))
    }
}

struct Way<'a> {
    key: &'a RouteKey,
    route: &'a Route,
}

/// The routes of each namespace, by their node paths.
type ByService<'a> = BTreeMap<Service<'a>, BTreeMap<Pages<'a>, Vec<Way<'a>>>>;

struct Ways<'a> {
    closed: ByService<'a>,
    open: ByService<'a>,
    resolvers: BTreeMap<&'a GroupName, RouteResolver<&'a Route>>,
    is_closed: fn(&Route) -> bool,
}

impl<'a> Ways<'a> {
    fn new(routes: &'a Routes, is_closed: fn(&Route) -> bool) -> Self {
        let mut closed = ByService::new();
        let mut open = ByService::new();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (key, route) in routes {
            groups.entry(&key.group).or_default().push((key.clone(), route));
            let Some(namespace) = &route.namespace else { continue };
            let services = if is_closed(route) { &mut closed } else { &mut open };
            let ways = services.entry((&key.group, namespace)).or_default();
            ways.entry(Pages::of(key, route)).or_default().push(Way { key, route });
        }

        let resolver = |routes: Vec<(RouteKey, &'a Route)>| {
            RouteResolver::new(routes.into_iter().collect(), |route| *route)
        };
        let resolvers = groups.into_iter().map(|(group, routes)| (group, resolver(routes))).collect();
        Self { closed, open, resolvers, is_closed }
    }

    /// Returns the open routes that match some of these pages, with those pages.
    fn entrances<'s>(
        &'s self,
        service: &Service<'a>,
        pages: Pages<'a>,
    ) -> impl Iterator<Item = (Pages<'a>, &'s [Way<'a>])> + use<'s, 'a> {
        let open = self.open.get(service).into_iter().flatten();
        open.filter_map(move |(served, ways)| Some((pages.intersection(*served)?, ways.as_slice())))
    }

    /// Returns whether some host serves the pages without a restriction.
    fn is_public(&self, service: &Service<'a>, pages: Pages<'a>) -> bool {
        self.entrances(service, pages)
            .any(|(served, ways)| served == pages && ways.iter().any(|way| self.serves_everybody(way, pages)))
    }

    fn serves_everybody(&self, way: &Way<'_>, pages: Pages<'_>) -> bool {
        let is_free = |route: &&Route| !(self.is_closed)(route) && !route.is_restricted();
        self.resolve(way, pages, |resolved| resolved.values().all(is_free)).is_some()
    }

    /// Returns whether the route with this key has `path` as its [open path](Self::open_path).
    fn has_open_path(
        &self,
        service: &Service<'a>,
        pages: Pages<'a>,
        key: &RouteKey,
        path: &RouteKey,
    ) -> bool {
        self.entrances(service, pages).any(|(_, ways)| {
            let found = ways.binary_search_by_key(&key, |way| way.key);
            found.is_ok_and(|position| self.open_path(&ways[position], pages).as_ref() == Some(path))
        })
    }

    /// Returns the host and path at which a route serves the pages, unless their requests must pass a closed route.
    fn open_path(&self, way: &Way<'_>, pages: Pages<'_>) -> Option<RouteKey> {
        let open = |pages: Pages<'_>| {
            self.resolve(way, pages, |resolved| !resolved.values().any(|route| (self.is_closed)(route)))
        };
        // Many servers ignore case. A restriction covers `/ADMIN` too, but a redirect or another open route at `/admin` does not.
        open(pages).or_else(|| {
            self.look_up(way, pages, |resolved| resolved.found.value.namespace != way.route.namespace)?;
            let own = Pages::of(way.key, way.route).path;
            let rest = pages.path.strip_prefix(own)?;
            let spellings = [rest.to_ascii_uppercase(), rest.to_ascii_lowercase()];
            spellings.iter().find_map(|rest| open(Pages { path: &format!("{own}{rest}"), ..pages }))
        })
    }

    /// Returns the host and path at which a route serves the pages, if their requests reach it and meet the condition.
    fn resolve(
        &self,
        way: &Way<'_>,
        pages: Pages<'_>,
        condition: impl Fn(&Resolution<'_, '_, &Route>) -> bool,
    ) -> Option<RouteKey> {
        self.look_up(way, pages, |resolved| resolved.found.key == way.key && condition(resolved))
    }

    /// The same, whichever route the requests reach.
    fn look_up(
        &self,
        Way { key, route }: &Way<'_>,
        pages: Pages<'_>,
        condition: impl Fn(&Resolution<'_, '_, &Route>) -> bool,
    ) -> Option<RouteKey> {
        let path = match route.strip_prefix {
            true if key.exact => key.path.to_string(),
            true => [key.path.as_str().trim_end_matches('/'), pages.path].concat(),
            false => pages.path.to_owned(),
        };
        let target = if pages.exact { path.clone() } else { format!("{path}/{ANY}") };
        let host = key.host.as_str().replace('*', ANY);

        let resolved = self.resolvers.get(&key.group)?.resolve(host.as_bytes(), target.as_bytes()).ok()?;
        if !condition(&resolved) {
            return None;
        }
        let path = if path.is_empty() { "/".parse() } else { path.parse() };
        Some(RouteKey {
            path: path.unwrap_or_else(|_| key.path.clone()),
            exact: pages.exact,
            ..(*key).clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// After the key, `!` closes a route, `<` strips its prefix, `>` makes it a redirect, and `~` leads to another namespace.
    fn routes(text: &str) -> Routes {
        let route = |word: &str| {
            let mut spec = json!({"namespace": if word.contains('~') { "other" } else { "web" }});
            spec["strip_prefix"] = word.contains('<').into();
            if word.contains('!') {
                spec["allow_from"] = json!(["192.0.2.0/24"]);
            } else if word.contains('>') {
                spec = json!({"redirect": "https://other.test"});
            }
            (
                word.trim_end_matches(['!', '<', '>', '~']).parse().unwrap(),
                serde_json::from_value(spec).unwrap(),
            )
        };
        text.split_whitespace().map(route).collect()
    }

    fn bypassing(before: &str, after: &str) -> String {
        let bypasses = new_bypasses(&routes(before), &routes(after), Route::is_restricted);
        Vec::from_iter(bypasses.iter().map(|bypass| bypass.path.to_string())).join(" ")
    }

    #[test]
    fn a_second_way_to_closed_pages_is_found_in_either_order() {
        for (before, after, expected) in [
            ("a.test a.test/admin!", "a.test a.test/admin! b.test", "b.test/admin"),
            ("a.test b.test", "a.test a.test/admin! b.test", "b.test/admin"),
            ("a.test!", "a.test! b.test/api", "b.test/api"),
            ("a.test/admin!", "a.test/admin! b.test=/admin/users", "b.test=/admin/users"),
            ("a.test=/metrics!", "a.test=/metrics! b.test", "b.test=/metrics"),
            ("a.test/admin!", "a.test/admin! *.b.test *", "*/admin *.b.test/admin"),
            ("a.test/admin! b.test~", "a.test/admin! b.test", "b.test/admin"),
            ("a.test/admin! b.test>", "a.test/admin! b.test", "b.test/admin"),
            ("a.test/admin! b.test=/admin!", "a.test/admin! b.test=/admin! b.test", "b.test/admin"),
            // Other routes take only one spelling away.
            ("a.test/admin!", "a.test/admin! b.test b.test/admin~", "b.test/ADMIN"),
            ("a.test/admin!", "a.test/admin! b.test b.test/admin>", "b.test/ADMIN"),
            ("a.test/admin/1!", "a.test/admin/1! b.test b.test/admin/1>", "b.test/ADMIN/1"),
            ("a.test/API!", "a.test/API! b.test b.test/API>", "b.test/api"),
            ("a.test/admin!", "a.test/admin! b.test b.test/admin", "b.test/admin"),
            // Prefixes that are stripped.
            ("a.test/admin!", "a.test/admin! b.test/v1<", "b.test/v1/admin"),
            ("a.test/admin!<", "a.test/admin!< b.test", "b.test"),
            ("a.test/admin!<", "a.test/admin!< a.test/docs<", "a.test/docs"),
            // A new restriction inside a gap.
            ("stage.test! a.test b.test", "stage.test! a.test a.test/admin! b.test", "b.test/admin"),
            ("a.test/admin! b.test/admin/api", "a.test/admin! b.test/admin/api c.test", "c.test/admin"),
            ("in@a.test!", "in@a.test! in@b.test", "in@b.test"),
        ] {
            assert_eq!(bypassing(before, after), expected, "{before} -> {after}");
        }
    }

    #[test]
    fn a_host_with_another_kind_of_restriction_does_not_make_pages_public() {
        let with_password = |text| {
            let mut routes = routes(text);
            let users = json!({"ann": format!("$apr1$salt${}", "a".repeat(22))});
            routes.get_mut(&"b.test".parse().unwrap()).unwrap().passwords =
                serde_json::from_value(users).unwrap();
            routes
        };
        let before = with_password("a.test! b.test");
        let paths = |after| {
            let bypasses = new_bypasses(&before, &with_password(after), |route| route.allow_from.is_some());
            Vec::from_iter(bypasses.iter().map(|bypass| bypass.path.to_string()))
        };

        assert_eq!(paths("a.test! b.test c.test"), ["c.test"]);
        assert!(paths("a.test! b.test b.test/api~").is_empty());

        let without_password =
            new_bypasses(&before, &routes("a.test! b.test"), |route| route.allow_from.is_some());
        assert_eq!(without_password.len(), 1);
    }

    #[test]
    fn other_changes_give_no_bypass() {
        for (before, after) in [
            ("a.test/admin!", "a.test/admin! a.test"),
            ("a.test/admin!", "a.test/admin! b.test~ c.test> in@d.test"),
            ("a.test/admin!", "a.test/admin! b.test/api b.test/administrator b.test=/"),
            ("a.test b.test", "a.test a.test/admin! b.test b.test/admin!"),
            ("a.test/admin! b.test/admin!", "a.test/admin! b.test/admin! b.test"),
            ("a.test/admin! b.test b.test/admin>", "a.test/admin! b.test b.test/admin> b.test/api"),
            ("a.test/admin!", "a.test/admin! b.test!"),
            // The gateway applies the restriction to both.
            ("a.test/admin!", "a.test/admin! a.test/v1<"),
            // Some host serves the path openly already.
            ("a.test/admin! b.test", "a.test/admin! b.test c.test"),
            ("a.test/admin! b.test c.test", "a.test/admin! b.test b.test/admin! c.test"),
            ("a.test! a.test/api", "a.test! a.test/api b.test/api"),
            ("a.test! b.test", "a.test! b.test b.test/api"),
        ] {
            assert_eq!(bypassing(before, after), "", "{before} -> {after}");
        }
    }
}
