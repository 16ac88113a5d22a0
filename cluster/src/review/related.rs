//! Selects the routes that the review of a change needs. Parsing all of them would take most of its time.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use kenger_state::{ResourceEffect, ResourceRecord, State};
use kenger_types::resource::Kind;
use kenger_types::route::{RequestUrl, Route, RouteKey};

/// Of the unchanged hosts with the very same routes, this many stand for all. No message names more.
const ALIKE_MAX: usize = 8;

pub(super) type Routes = BTreeMap<RouteKey, Route>;
/// The routes of each [`site`].
type Sites<'a> = BTreeMap<&'a str, Vec<&'a ResourceRecord>>;

/// Returns all routes of the hosts that the rules look at. `state` is that after the change.
pub(super) fn related_routes(state: &State, effects: &[&ResourceEffect]) -> Routes {
    let mut sites = Sites::new();
    for record in state.resource_records(Route::NAME) {
        sites.entry(site(record)).or_default().push(record);
    }

    let changed: BTreeSet<_> = effects.iter().map(|effect| site(effect.record())).collect();
    let mut pending = Vec::from_iter(sites.keys().copied().filter(|site| site.contains('*')));
    pending.extend(changed.iter().copied());
    pending.extend(below_guarded_wildcards(&sites, effects));
    if effects.iter().any(|effect| may_create_way(effect)) {
        pending.extend(second_ways(&sites, &changed));
    }

    let mut routes = Routes::new();
    while let Some(site) = pending.pop() {
        for (key, route) in sites.remove(site).into_iter().flatten().filter_map(decode) {
            // A chain of redirects may lead back.
            let next = redirected_site(&key, &route).and_then(|next| sites.get_key_value(next.as_str()));
            pending.extend(next.map(|(site, _)| *site));
            routes.insert(key, route);
        }
    }
    routes
}

/// Returns the sites that take requests from a wildcard whose guard is written.
fn below_guarded_wildcards<'a>(sites: &Sites<'a>, effects: &[&ResourceEffect]) -> Vec<&'a str> {
    let guards =
        effects.iter().filter_map(|effect| effect.after()).filter(|it| Route::may_be_guard(&it.spec));
    let wildcards: BTreeSet<_> = guards.filter_map(|guard| site(guard).split_once('*')).collect();
    let is_below = |site: &&str| {
        wildcards.iter().any(|(group, domain)| site.starts_with(group) && site.ends_with(domain))
    };
    sites.keys().copied().filter(is_below).collect()
}

/// Returns false if a route still has the same target and the same kinds of guards.
fn may_create_way(effect: &ResourceEffect) -> bool {
    let [before, after] = [effect.before(), effect.after()].map(|record| {
        let (_, route) = decode(record?)?;
        let guards =
            [route.passwords.is_some(), route.allow_from.is_some(), route.rate.is_some(), route.maintenance];
        Some((route.namespace, route.strip_prefix, guards))
    });
    before != after
}

/// Returns the other sites that lead to a namespace of the `changed` ones, if a guard does.
fn second_ways<'a>(sites: &Sites<'a>, changed: &BTreeSet<&str>) -> Vec<&'a str> {
    let own = changed.iter().filter_map(|site| sites.get(site)).flatten();
    let targets: HashSet<_> = own.filter_map(|record| record.ns.as_ref()).collect();
    let guarded: HashSet<_> = sites
        .values()
        .flatten()
        .filter(|record| record.ns.as_ref().is_some_and(|ns| targets.contains(ns)))
        .filter(|record| Route::may_be_guard(&record.spec))
        .map(|record| &record.ns)
        .collect();

    let mut alike = HashMap::<_, usize>::new();
    let sharing = sites.iter().filter(|(site, records)| {
        !changed.contains(*site) && records.iter().any(|record| guarded.contains(&record.ns))
    });
    let examples = sharing.filter(|(site, records)| {
        let group = site.split_once('@').map(|(group, _)| group);
        let routes = records.iter().map(|it| (&it.key.name.as_str()[site.len()..], it.spec.json()));
        let count = alike.entry((group, Vec::from_iter(routes))).or_default();
        *count += 1;
        *count <= ALIKE_MAX
    });
    examples.map(|(site, _)| *site).collect()
}

fn redirected_site(key: &RouteKey, route: &Route) -> Option<String> {
    let mut next = key.clone();
    next.host = RequestUrl::parse(route.redirect.as_ref()?.as_str()).ok()?.host;
    Some(site_in(&next.to_string()).to_owned())
}

/// Returns the group and host of a route.
fn site(record: &ResourceRecord) -> &str {
    site_in(record.key.name.as_str())
}

/// See [`RouteKey`] for the syntax of a name.
fn site_in(name: &str) -> &str {
    name.split(['=', '/']).next().unwrap_or_default()
}

pub(super) fn decode(record: &ResourceRecord) -> Option<(RouteKey, Route)> {
    Some((record.key.name.as_str().parse().ok()?, record.spec.decode_known().unwrap_or_default()))
}
