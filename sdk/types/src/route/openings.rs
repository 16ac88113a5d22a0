//! Finds the paths that a change of routes opens. Routes inherit nothing, so a longer path or a more specific host takes
//! requests from a restricted route without its restrictions.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::iter;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::host::HostPattern;
use super::key::{GroupName, RouteKey};
use super::spec::Route;

type Routes = BTreeMap<RouteKey, Route>;

/// The kinds of restriction that a change may take from a path only if its request says so.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = r#"an object such as {"passwords": true, "allow_from": true}"#
)]
#[non_exhaustive]
pub struct Restrictions {
    /// Paths may lose their passwords.
    pub passwords: bool,
    /// Paths may lose their allowed networks.
    pub allow_from: bool,
}

impl Restrictions {
    /// Both kinds.
    pub const ALL: Self = Self { passwords: true, allow_from: true };

    /// Returns whether no kind is selected.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Returns the hosts and paths that are forwarded by an open route `after` a change, although a closed route matches them, or
/// did `before`. One that was open already counts only if it escapes a further closed route.
pub fn opened_paths(before: &Routes, after: &Routes, is_closed: fn(&Route) -> bool) -> Vec<RouteKey> {
    let mut hosts: BTreeSet<_> =
        before.keys().chain(after.keys()).map(|key| (&key.group, &key.host)).collect();
    let before = Index::new(before, is_closed);
    let after = Index::new(after, is_closed);

    let patterns = before.0.keys().chain(after.0.keys());
    let changed: HashSet<_> = patterns.filter(|it| before.0.get(it) != after.0.get(it)).copied().collect();
    hosts.retain(|(group, host)| suffixes(host).any(|suffix| changed.contains(&(group, suffix))));
    let reclaimed = below_new_claims(&before, &after);

    let mut opened = Vec::new();
    for (group, host) in hosts {
        let before = before.of_host(group, host);
        let after = after.of_host(group, host);
        // A host that serves as before can only get new claims. So a wildcard's other paths cost nothing for each of its hosts.
        let boundaries: Vec<_> = if changed.contains(&(group, suffix(host))) {
            before.boundaries().chain(after.boundaries()).collect()
        } else {
            let overridden = suffixes(host).filter_map(|suffix| reclaimed.get(&(group, suffix)));
            after.serving().chain(overridden.flatten().copied()).collect()
        };
        let paths = boundaries.iter().map(|key| (&key.path, key.exact));

        for (path, exact) in BTreeSet::from_iter(paths) {
            let place = RouteKey { group: group.clone(), host: host.clone(), path: path.clone(), exact };
            let earlier_claims = Vec::from_iter(before.claims(&place));
            let has_lost_claim = !earlier_claims.is_empty() && !before.is_open(&place);
            let has_new_claim = after.claims(&place).any(|claim| !earlier_claims.contains(&claim));
            if after.is_open(&place) && (has_lost_claim || has_new_claim) {
                opened.push(place);
            }
        }
    }
    opened
}

/// Returns the closed routes of each host pattern whose path is matched by a newly closed route of any pattern.
fn below_new_claims<'a>(before: &Index<'a>, after: &Index<'a>) -> HashMap<Pattern<'a>, Vec<&'a RouteKey>> {
    let earlier: HashSet<_> = before.closed().collect();
    let new = after.closed().filter(|key| !earlier.contains(key));
    let new_paths: HashSet<_> = new.map(|key| (key.path.as_str(), key.exact)).collect();

    let mut below = HashMap::<_, Vec<_>>::new();
    for key in
        before.closed().chain(after.closed()).filter(|key| prefixes(key).any(|it| new_paths.contains(&it)))
    {
        below.entry((&key.group, suffix(&key.host))).or_default().push(key);
    }
    below
}

/// A group, and the [`suffix`] of a host.
type Pattern<'a> = (&'a GroupName, &'a str);

/// The routes of one host pattern, by path and exactness.
type Paths<'a> = HashMap<(&'a str, bool), Entry<'a>>;

#[derive(Clone, Copy, PartialEq)]
struct Entry<'a> {
    key: &'a RouteKey,
    is_closed: bool,
    forwards: bool,
}

struct Index<'a>(HashMap<Pattern<'a>, Paths<'a>>);

impl<'a> Index<'a> {
    fn new(routes: &'a Routes, is_closed: fn(&Route) -> bool) -> Self {
        let mut hosts = HashMap::<_, Paths<'a>>::new();
        for (key, route) in routes {
            let entry = Entry { key, is_closed: is_closed(route), forwards: route.namespace.is_some() };
            hosts
                .entry((&key.group, suffix(&key.host)))
                .or_default()
                .insert((key.path.as_str(), key.exact), entry);
        }
        Self(hosts)
    }

    fn closed(&self) -> impl Iterator<Item = &'a RouteKey> {
        self.0.values().flat_map(HashMap::values).filter(|entry| entry.is_closed).map(|entry| entry.key)
    }

    fn of_host(&'a self, group: &'a GroupName, host: &'a HostPattern) -> Matching<'a> {
        Matching(suffixes(host).filter_map(|suffix| self.0.get(&(group, suffix))).collect())
    }
}

/// The routes of each pattern that matches one host. Only those of the first, which is the most specific, serve its requests.
struct Matching<'a>(Vec<&'a Paths<'a>>);

impl<'a> Matching<'a> {
    /// Returns the routes at whose paths [`Self::is_open`] or [`Self::claims`] can change.
    fn boundaries(&self) -> impl Iterator<Item = &'a RouteKey> {
        let overridden =
            self.0.iter().skip(1).flat_map(|paths| paths.values()).filter(|entry| entry.is_closed);
        self.serving().chain(overridden.map(|entry| entry.key))
    }

    fn serving(&self) -> impl Iterator<Item = &'a RouteKey> {
        self.0.iter().take(1).flat_map(|paths| paths.values()).map(|entry| entry.key)
    }

    fn is_open(&self, place: &RouteKey) -> bool {
        let serving =
            self.0.first().and_then(|paths| prefixes(place).find_map(|path| paths.get(&path).copied()));
        serving.is_some_and(|entry| entry.forwards && !entry.is_closed)
    }

    /// Returns the closed routes that match, even if a more specific one serves.
    fn claims(&self, place: &RouteKey) -> impl Iterator<Item = &'a RouteKey> {
        let matching =
            self.0.iter().flat_map(|paths| prefixes(place).filter_map(|path| paths.get(&path).copied()));
        matching.filter(|entry| entry.is_closed).map(|entry| entry.key)
    }
}

/// Returns a domain as it is, `.example.com` for `*.example.com`, and nothing for `*`.
fn suffix(host: &HostPattern) -> &str {
    host.wildcard_suffix().unwrap_or(host.as_str())
}

/// Returns the suffixes of all patterns that match a host, the most specific first.
fn suffixes(host: &HostPattern) -> impl Iterator<Item = &str> {
    let own = suffix(host);
    let wildcards = own.match_indices('.').filter(|(dot, _)| *dot > 0).map(|(dot, _)| &own[dot..]);
    iter::once(own).chain(wildcards).chain((!own.is_empty()).then_some(""))
}

/// Returns the paths of all routes that match a place, with their exactness, the most specific first.
fn prefixes(place: &RouteKey) -> impl Iterator<Item = (&str, bool)> {
    let path = place.path.as_str();
    let parents = path.rmatch_indices('/').map(|(slash, _)| &path[..slash.max(1)]);
    let exact = place.exact.then_some((path, true));
    exact.into_iter().chain(iter::once(path).chain(parents).map(|prefix| (prefix, false)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A final `!` closes a route, and a final `>` makes it a redirect.
    fn routes(text: &str) -> Routes {
        let route = |word: &str| {
            let spec = match word.chars().last() {
                Some('!') => json!({"namespace": "web", "allow_from": ["192.0.2.0/24"]}),
                Some('>') => json!({"redirect": "https://other.test"}),
                _ => json!({"namespace": "web"}),
            };
            (word.trim_end_matches(['!', '>']).parse().unwrap(), serde_json::from_value(spec).unwrap())
        };
        text.split_whitespace().map(route).collect()
    }

    fn opened(before: &str, after: &str) -> String {
        let paths = opened_paths(&routes(before), &routes(after), Route::is_restricted);
        Vec::from_iter(paths.iter().map(ToString::to_string)).join(" ")
    }

    #[test]
    fn a_new_gap_is_found_in_either_order() {
        for (before, after, expected) in [
            ("a.test a.test/api", "a.test! a.test/api", "a.test/api"),
            ("a.test!", "a.test! a.test/api", "a.test/api"),
            ("", "a.test! a.test/api a.test/api/v2", "a.test/api a.test/api/v2"),
            ("a.test/admin!", "a.test/admin! a.test=/admin", "a.test=/admin"),
            ("a.test/admin!", "a.test/admin! a.test=/admin/", "a.test=/admin/"),
            ("a.test! a.test/api>", "a.test! a.test/api", "a.test/api"),
            ("*.a.test!", "*.a.test! x.y.a.test/api", "x.y.a.test/api"),
            ("x.a.test *.b.a.test", "x.a.test *.b.a.test *!", "*.b.a.test x.a.test"),
            ("*/admin!", "*/admin! a.test", "a.test/admin"),
            // Inside an existing gap.
            ("*! a.test a.test/api", "*! a.test! a.test/api", "a.test/api"),
            ("a.test! a.test/b a.test/b/c/d", "a.test! a.test/b a.test/b/c! a.test/b/c/d", "a.test/b/c/d"),
            ("in@a.test!", "in@a.test! in@a.test/api", "in@a.test/api"),
        ] {
            assert_eq!(opened(before, after), expected, "{before} -> {after}");
        }
    }

    #[test]
    fn a_lost_restriction_is_found_where_the_path_is_still_served() {
        for (before, after, expected) in [
            ("a.test!", "a.test", "a.test"),
            ("a.test a.test/admin!", "a.test", "a.test/admin"),
            ("a.test! *", "*", "a.test"),
            ("a.test! */docs", "*/docs", "a.test/docs"),
            ("a.test! a.test/api a.test/api/keys!", "a.test! a.test/api", "a.test/api/keys"),
            ("*.a.test! x.a.test!", "*.a.test! x.a.test", "x.a.test"),
        ] {
            assert_eq!(opened(before, after), expected, "{before} -> {after}");
        }
    }

    #[test]
    fn a_host_has_the_same_gaps_whether_or_not_it_is_part_of_the_change() {
        const WILDCARDS: [&str; 5] = ["*", "*/a", "*/a/b", "*.test/a", "*.test=/a/b"];
        // The digits of the number say which routes are absent, open or closed.
        let wildcards = |number: u32| -> String {
            let route = |(name, place)| match number / 3_u32.pow(place) % 3 {
                0 => String::new(),
                1 => format!("{name} "),
                _ => format!("{name}! "),
            };
            WILDCARDS.into_iter().zip(0..).map(route).collect()
        };

        for number in (0..243 * 243).step_by(59) {
            let [before, after] = [number / 243, number % 243].map(|it| wildcards(it) + "x.test x.test/a/c!");
            assert_eq!(
                opened(&before, &after),
                opened(&before, &format!("{after} x.test/other>")),
                "{before} -> {after}"
            );
        }
    }

    #[test]
    fn other_changes_open_nothing() {
        for (before, after) in [
            ("a.test", "a.test a.test/admin!"),
            ("a.test/api!", "a.test/api! a.test"),
            ("a.test a.test/api", "a.test! a.test/api!"),
            ("a.test!", "a.test! a.test/old>"),
            ("a.test/app!", "a.test/app! a.test/apple"),
            ("a.test=/!", "a.test=/! a.test a.test/api"),
            ("a.test/admin!", "a.test/admin! a.test=/admin.css"),
            ("*.a.test!", "*.a.test! a.test b.test in@x.a.test"),
            ("*/admin!", "*/admin! a.test/admin! a.test"),
            ("a.test!", ""),
            ("a.test! a.test/admin!", "a.test!"),
            ("a.test! b.test *", "a.test! *"),
            // An existing gap.
            ("a.test! a.test/api", "a.test! a.test/api a.test/api/v2 a.test/admin! b.test"),
            ("a.test! a.test/api", "a.test/api"),
            ("a.test! a.test/api a.test/api/v2", "a.test! a.test/api"),
        ] {
            assert_eq!(opened(before, after), "", "{before} -> {after}");
        }
    }
}
