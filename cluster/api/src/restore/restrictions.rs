//! Gives the routes of a backup the passwords and allow lists of a newer state.
//!
//! Requests still go where the backup sends them. So an added route is a copy of the backup's route for its path, and needs none
//! of the newer state's namespaces.

use std::collections::{BTreeMap, BTreeSet};

use kenger_cluster::state::{ResourceWrite, State};
use kenger_types::Invalid;
use kenger_types::address::Network;
use kenger_types::route::{HostPattern, PasswordHash, Route, RouteKey, UserName, new_bypasses, opened_paths};

type Routes = BTreeMap<RouteKey, Route>;

/// No real host has this top-level domain (RFC 6761).
const STAND_IN_SUFFIX: &str = ".newer.invalid";

#[derive(Clone, Copy, PartialEq)]
enum Restriction<'a> {
    Passwords(&'a BTreeMap<UserName, PasswordHash>),
    AllowList(&'a [Network]),
}

impl<'a> Restriction<'a> {
    const PASSWORD: &'static str = "password";
    const ALLOW_LIST: &'static str = "allow list";

    fn of(route: &'a Route) -> impl Iterator<Item = Self> {
        let passwords = route.passwords.as_ref().map(Self::Passwords);
        passwords.into_iter().chain(route.allow_from.as_deref().map(Self::AllowList))
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Passwords(_) => Self::PASSWORD,
            Self::AllowList(_) => Self::ALLOW_LIST,
        }
    }

    /// Returns whether the route rejects each visitor whom this restriction rejects.
    fn is_met_by(self, route: &Route) -> bool {
        Restriction::of(route).any(|other| match (self, other) {
            (Self::Passwords(valid), Restriction::Passwords(users)) => {
                users.iter().all(|(user, hash)| valid.get(user) == Some(hash))
            }
            (Self::AllowList(allowed), Restriction::AllowList(networks)) => {
                networks.iter().all(|network| allowed.iter().any(|outer| outer.includes(network)))
            }
            _ => false,
        })
    }

    fn apply_to(self, route: &mut Route) {
        match self {
            Self::Passwords(users) => route.passwords = Some(users.clone()),
            Self::AllowList(networks) => route.allow_from = Some(networks.to_vec()),
        }
    }

    /// Returns the paths that have this restriction in `newer`, and that `restored` forwards with a weaker one or none.
    fn weakened_paths(self, newer: &Routes, restored: &Routes) -> Vec<RouteKey> {
        // `opened_paths` knows only open and closed. Maintenance marks the routes with this restriction.
        let outline = |route: &Route, is_closed: bool| {
            let mut outline = route.namespace.clone().map(Route::to_namespace).unwrap_or_default();
            outline.maintenance = is_closed;
            outline
        };
        let has_it = |route: &Route| Restriction::of(route).any(|other| other == self);
        let before = newer.iter().map(|(key, route)| (key.clone(), outline(route, has_it(route))));

        // A strict route becomes one that forwards nothing. As a closed one, it would report the backup's own exceptions below it.
        let after = restored.iter().map(|(key, route)| {
            (key.clone(), if self.is_met_by(route) { Route::default() } else { outline(route, false) })
        });
        opened_paths(&before.collect(), &after.collect(), |route| route.maintenance)
    }
}

/// Returns the writes after which `restored` admits nobody whom a password or an allow list of `newer` rejects, and a line about
/// each restriction that they add.
pub(super) fn keep(restored: &State, newer: &State) -> Result<(Vec<ResourceWrite>, Vec<String>), Invalid> {
    let original = routes_of(restored);
    let mut routes = original.clone();
    let kept = tighten(&mut routes, &with_former_namespaces(newer, restored));

    let changed = routes.iter().filter(|(key, route)| original.get(key) != Some(route));
    let writes = changed.map(|(key, route)| ResourceWrite::put(&key.to_string(), route));
    let lines = kept.iter().map(|(key, name)| format!("route {key} keeps its newer {name}"));
    Ok((writes.collect::<Result<_, _>>()?, lines.collect()))
}

/// Returns the routes of `newer`, in which a namespace that was renamed has its name of `restored`.
fn with_former_namespaces(newer: &State, restored: &State) -> Routes {
    let mut routes = routes_of(newer);
    for ns in routes.values_mut().filter_map(|route| route.namespace.as_mut()) {
        let renamed = newer.namespace(ns).filter(|_| restored.namespace(ns).is_none());
        if let Some(former) = renamed.and_then(|namespace| restored.namespace_by_id(namespace.id)) {
            *ns = former.name.clone();
        }
    }
    routes
}

pub(super) fn routes_of(state: &State) -> Routes {
    let routes = state.resources::<Route>();
    routes.filter_map(|route| Some((route.record.key.name.as_str().parse().ok()?, route.value))).collect()
}

/// Returns the routes that it has restricted, with the name of the restriction.
fn tighten(routes: &mut Routes, newer: &Routes) -> BTreeSet<(RouteKey, &'static str)> {
    let mut kept = BTreeSet::new();
    if routes == newer {
        return kept;
    }

    let mut restrictions = Vec::new();
    for restriction in newer.values().flat_map(Restriction::of) {
        if !restrictions.contains(&restriction) {
            restrictions.push(restriction);
        }
    }

    // A password also reaches the paths below its route, which may need another one. Each path gets each kind once, so this ends.
    loop {
        let mut missing = Vec::new();
        for restriction in &restrictions {
            let paths = restriction.weakened_paths(newer, routes).into_iter();
            let new_paths = paths.filter(|path| kept.insert((path.clone(), restriction.name())));
            missing.extend(new_paths.map(|path| (path, *restriction)));
        }
        let aliases = returning_aliases(newer, routes).into_iter();
        missing.extend(aliases.filter(|(path, restriction)| kept.insert((path.clone(), restriction.name()))));
        if missing.is_empty() {
            return kept;
        }

        let paths: BTreeSet<_> = missing.iter().map(|(path, _)| path).collect();
        for path in &paths {
            add_route(routes, path, newer);
        }
        // An exception in the newer state, such as an open webhook below a password, stays one.
        for (key, _) in newer.iter().filter(|(_, route)| route.namespace.is_some()) {
            if !routes.contains_key(key) && serving(routes, key).is_some_and(|parent| paths.contains(parent))
            {
                add_route(routes, key, newer);
            }
        }

        for (path, restriction) in &missing {
            routes.entry(path.clone()).and_modify(|route| restriction.apply_to(route));
        }
    }
}

/// Returns the paths at which `restored` serves the pages of a route that `newer` restricts, to visitors whom that rejects.
/// Those at which `newer` serves the same pages, or has its own restriction of that kind, are left out.
fn returning_aliases<'a>(newer: &'a Routes, restored: &Routes) -> Vec<(RouteKey, Restriction<'a>)> {
    let in_newer = |path: &RouteKey| serving(newer, path).map(|key| &newer[key]);

    // The pages may have moved to a host or path that the backup lacks, so the newer routes take part under other hosts.
    let originals = BTreeMap::from_iter(newer.keys().filter_map(|key| Some((stand_in(key)?, key))));
    let stand_ins = originals.iter().map(|(stand_in, key)| (stand_in, &newer[*key]));
    let both = Vec::from_iter(restored.iter().chain(stand_ins));

    let mut aliases = Vec::new();
    for kind in [Restriction::PASSWORD, Restriction::ALLOW_LIST] {
        let of_kind = |route: &'a Route| Restriction::of(route).find(|it| it.name() == kind);
        let guards = Vec::from_iter(newer.values().filter(|route| of_kind(route).is_some()));
        // `new_bypasses` knows only open and closed. Maintenance marks the routes that are as strict as a newer one
        // of their namespace.
        let mark = |(key, route): (&RouteKey, &Route)| {
            let peers = guards.iter().copied().filter(|guard| guard.namespace == route.namespace);
            let mut marked = route.clone();
            marked.maintenance = peers.filter_map(of_kind).any(|it| it.is_met_by(route));
            (key.clone(), marked)
        };

        let before = newer.iter().map(mark).collect();
        let after = both.iter().copied().map(mark).collect();
        for bypass in new_bypasses(&before, &after, |route| route.maintenance) {
            let guard = originals.get(&bypass.guard).copied().unwrap_or(&bypass.guard);
            let is_real = !bypass.path.host.as_str().ends_with(STAND_IN_SUFFIX);
            let Some(guard) = in_newer(guard).filter(|_| is_real) else { continue };
            let is_other = |route: &'a Route| route.namespace != guard.namespace && of_kind(route).is_none();
            if in_newer(&bypass.path).is_none_or(is_other) {
                aliases.extend(of_kind(guard).map(|restriction| (bypass.path, restriction)));
            }
        }
    }
    aliases
}

fn stand_in(key: &RouteKey) -> Option<RouteKey> {
    let mut stand_in = key.clone();
    stand_in.host = format!("{}{STAND_IN_SUFFIX}", key.host.as_str()).parse().ok()?;
    Some(stand_in)
}

/// Gives a path its own route, which forwards as the one that serves it now.
fn add_route(routes: &mut Routes, path: &RouteKey, newer: &Routes) {
    let Some(parent) = serving(routes, path).cloned() else { return };
    let mut route = routes[&parent].clone();
    // A route can only strip its whole path.
    if parent.path != path.path {
        route.strip_prefix &= newer.get(path).is_some_and(|newer| newer.strip_prefix);
    }

    // A host with a route no longer uses those of its wildcard.
    if parent.host != path.host {
        let inherited = routes.iter().filter(|(key, _)| key.group == parent.group && key.host == parent.host);
        for (mut key, route) in Vec::from_iter(inherited.map(|(key, route)| (key.clone(), route.clone()))) {
            key.host = path.host.clone();
            routes.insert(key, route);
        }
    }
    routes.entry(path.clone()).or_insert(route);
}

/// Returns the route that gets the requests of a host pattern and path.
fn serving<'a>(routes: &'a Routes, path: &RouteKey) -> Option<&'a RouteKey> {
    let of_group = || routes.keys().filter(|key| key.group == path.group);
    let covers_host = |pattern: &&HostPattern| {
        **pattern == path.host
            || pattern.wildcard_suffix().is_some_and(|suffix| path.host.as_str().ends_with(suffix))
    };
    let hosts = of_group().map(|key| &key.host).filter(covers_host);
    let host = hosts.max_by_key(|host| (**host == path.host, host.as_str().len()))?;

    let covers_path = |key: &RouteKey| match path.path.as_str().strip_prefix(key.path.as_str()) {
        Some(rest) if key.exact => rest.is_empty() && path.exact,
        Some(rest) => rest.is_empty() || rest.starts_with('/') || key.path.as_str() == "/",
        None => false,
    };
    let matching = of_group().filter(|key| key.host == *host && covers_path(key));
    matching.max_by_key(|key| (key.path.as_str().len(), key.exact))
}

#[cfg(test)]
mod tests {
    use kenger_types::route::RouteTable;
    use serde_json::json;

    use super::*;

    /// A route is `KEY,OPTION,…`. An option is a network, `USER:SALT`, `strip`, `redirect` or a namespace instead of `web`.
    fn routes(text: &str) -> Routes {
        let route = |word: &str| {
            let mut parts = word.split(',');
            let key = parts.next().unwrap().parse().unwrap();

            let mut route = Route::to_namespace("web".parse().unwrap());
            for option in parts {
                if let Ok(network) = option.parse() {
                    route.allow_from.get_or_insert_default().push(network);
                } else if let Some((user, salt)) = option.split_once(':') {
                    let hash = format!("$apr1${salt}${}", "a".repeat(22)).parse().unwrap();
                    route.passwords.get_or_insert_default().insert(user.parse().unwrap(), hash);
                } else if option == "strip" {
                    route.strip_prefix = true;
                } else if option == "redirect" {
                    route = serde_json::from_value(json!({"redirect": "https://other.test"})).unwrap();
                } else {
                    route.namespace = option.parse().ok();
                }
            }
            (key, route)
        };
        text.split_whitespace().map(route).collect()
    }

    fn assert_restored(backup: &str, newer: &str, expected: &str) {
        let mut restored = routes(backup);
        let kept = tighten(&mut restored, &routes(newer));
        assert_eq!(restored, routes(expected), "{backup} over {newer}");
        assert_eq!(kept.is_empty(), backup == expected, "{backup} over {newer}");
    }

    #[test]
    fn a_route_keeps_a_restriction_that_was_added_or_tightened() {
        for (backup, newer) in [
            ("a.test", "a.test,ann:1"),
            ("a.test", "a.test,ann:1,10.0.0.0/8"),
            ("a.test,10.0.0.0/8", "a.test,ann:1,10.0.0.0/8"),
            ("a.test,ann:1", "a.test,ann:2"),
            ("a.test,ann:1,bob:1", "a.test,ann:1"),
            ("a.test,10.0.0.0/8", "a.test,10.1.0.0/16"),
            ("a.test,10.0.0.1,10.0.0.2", "a.test,10.0.0.2,10.0.0.3"),
            ("in@a.test=/x a.test", "in@a.test=/x,ann:1 a.test"),
        ] {
            assert_restored(backup, newer, newer);
        }
        assert_restored("a.test,ann:1", "a.test,10.0.0.1", "a.test,ann:1,10.0.0.1");
    }

    #[test]
    fn a_path_without_its_newer_route_gets_a_restricted_copy_of_the_backups() {
        for (backup, newer, expected) in [
            ("a.test", "a.test a.test/x,ann:1", "a.test a.test/x,ann:1"),
            ("a.test", "a.test a.test=/x,ann:1", "a.test a.test=/x,ann:1"),
            ("a.test,ann:1", "a.test,ann:1 a.test/x,bob:1", "a.test,ann:1 a.test/x,bob:1"),
            ("a.test,10.0.0.1", "a.test a.test/x,ann:1", "a.test,10.0.0.1 a.test/x,10.0.0.1,ann:1"),
            // The namespace is new or renamed.
            ("a.test", "a.test,new a.test/x,new,strip,ann:1", "a.test a.test/x,ann:1"),
            ("a.test/x,strip", "a.test/x,strip a.test/x/y,ann:1", "a.test/x,strip a.test/x/y,ann:1"),
            // The other paths of a new host are still served.
            ("* */api,api", "* a.test a.test/x,ann:1", "* */api,api a.test a.test/api,api a.test/x,ann:1"),
            ("* *.a.test,api", "* x.a.test,ann:1", "* *.a.test,api x.a.test,api,ann:1"),
        ] {
            assert_restored(backup, newer, expected);
        }
    }

    #[test]
    fn a_deleted_route_does_not_return_as_a_gap() {
        for (backup, newer, expected) in [
            ("a.test,ann:1 a.test/x", "a.test,ann:1", "a.test,ann:1 a.test/x,ann:1"),
            ("a.test a.test/x/y", "a.test a.test/x,ann:1", "a.test a.test/x,ann:1 a.test/x/y,ann:1"),
            ("x.a.test", "*.a.test,ann:1", "x.a.test,ann:1"),
            ("a.test", "* */x,ann:1", "a.test a.test/x,ann:1"),
            ("a.test,bob:1", "*,ann:1 */x,bob:1", "a.test,ann:1 a.test/x,bob:1"),
            ("a.test/x", "a.test,ann:1 a.test/x,redirect", "a.test/x,ann:1"),
        ] {
            assert_restored(backup, newer, expected);
        }
    }

    #[test]
    fn a_deleted_host_does_not_return_as_a_second_way() {
        for (backup, newer, expected) in [
            ("a.test b.test", "a.test a.test/x,ann:1", "a.test a.test/x,ann:1 b.test b.test/x,ann:1"),
            ("a.test b.test", "a.test,10.0.0.1 b.test,redirect", "a.test,10.0.0.1 b.test,10.0.0.1"),
            ("old.test", "new.test,ann:1", "old.test,ann:1"),
            ("old.test", "new.test new.test/x,ann:1 old.test,redirect", "old.test old.test/x,ann:1"),
            ("a.test,www a.test/x,strip", "a.test,www x.test,ann:1", "a.test,www a.test/x,strip,ann:1"),
            (
                "a.test,www a.test/x,strip",
                "a.test,www a.test/y,strip,ann:1",
                "a.test,www a.test/x,strip,ann:1 a.test/y,www,ann:1",
            ),
            ("old.test,ann:1", "new.test,bob:1", "old.test,bob:1"),
            ("old.test,10.0.0.0/8", "new.test,10.0.0.1", "old.test,10.0.0.1"),
            // It is as strict as one of the newer hosts.
            ("old.test,ann:1", "a.test,ann:1 b.test,bob:1", "old.test,ann:1"),
            // It was open all the time, also if the namespace has another name now.
            ("a.test b.test", "a.test,new,ann:1 b.test,new", "a.test,ann:1 b.test"),
            ("a.test b.test", "a.test,ann:1 c.test", "a.test,ann:1 b.test"),
            // Only the backup has the restriction.
            ("a.test,ann:1 b.test", "a.test", "a.test,ann:1 b.test"),
        ] {
            assert_restored(backup, newer, expected);
        }
    }

    #[test]
    fn the_newer_exceptions_to_a_kept_restriction_stay() {
        for (backup, newer) in [
            ("a.test", "a.test,ann:1 a.test/hook"),
            ("a.test", "a.test a.test/x,ann:1 a.test=/x/hook"),
            ("a.test", "a.test,10.0.0.1 a.test/x,ann:1"),
            ("*", "*,ann:1 a.test"),
        ] {
            assert_restored(backup, newer, newer);
        }
    }

    #[test]
    fn a_backup_that_opens_nothing_is_restored_as_it_is() {
        for (backup, newer) in [
            ("a.test,ann:1", "a.test"),
            ("a.test,ann:1", "a.test,ann:1,bob:1"),
            ("a.test,10.1.0.0/16", "a.test,0.0.0.0/0"),
            ("a.test,ann:1", "a.test,ann:1 a.test/x,ann:1"),
            ("a.test,ann:1 a.test/hook", "a.test,ann:1 a.test/hook b.test"),
            ("a.test,redirect", "a.test,ann:1"),
            ("a.test", "a.test b.test,ann:1 in@a.test,ann:1"),
            ("a.test/xy", "a.test/x,ann:1"),
            ("", "a.test,ann:1"),
        ] {
            assert_restored(backup, newer, backup);
        }
    }

    #[test]
    fn a_gateway_forwards_as_the_backup_does_and_admits_nobody_whom_the_newer_routes_reject() {
        const KEYS: [&str; 8] =
            ["*", "*/x", "*.test", "*.test/x/y", "a.test", "a.test/x", "a.test=/x", "a.test/x/y"];
        const OPTIONS: [&str; 5] = ["", ",ann:1", ",ann:2,10.0.0.0/8", ",10.0.0.1", ",redirect"];

        // The digits of a scrambled number select the options. Half of the routes are missing, and each has its own namespace.
        let sample = |number: u64| {
            let digits = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
            let words = KEYS.iter().zip(digits).filter_map(|(key, digit)| {
                let option = OPTIONS.get(usize::from(digit) % (2 * OPTIONS.len()))?;
                Some(format!("{key},ns{digit}{option} "))
            });
            String::from_iter(words)
        };

        for number in 0..2_000 {
            let texts = [sample(2 * number), sample(2 * number + 1)];
            let [backup, newer] = texts.each_ref().map(|text| routes(text));
            let mut restored = backup.clone();
            tighten(&mut restored, &newer);

            let tables = [backup, newer, restored].map(RouteTable::from_iter);
            for host in ["a.test", "b.test", "other"] {
                for path in ["/", "/x", "/x/z", "/x/y", "/x/y/z"] {
                    let [backup, newer, restored] = tables
                        .each_ref()
                        .map(|table| table.find(host.as_bytes(), path.as_bytes()).ok().map(|it| it.value));
                    let case = format!("{host}{path} in {texts:?}");
                    assert_eq!(restored.map(Route::action), backup.map(Route::action), "{case}");

                    if let Some((restored, newer)) = restored.filter(|it| it.namespace.is_some()).zip(newer) {
                        assert!(Restriction::of(newer).all(|it| it.is_met_by(restored)), "{case}");
                    }
                }
            }
        }
    }
}
