//! Finds the routed hosts that cannot be served, because they have no certificate and nothing will order one.

use std::collections::{BTreeMap, BTreeSet};

use kenger_state::State;
use kenger_types::Timestamp;
use kenger_types::resource::Kind;
use kenger_types::route::{GroupName, Route, RouteKey};

use super::inventory::Inventory;
use super::record::AcmeConfig;

/// The cause for a host that ACME could serve.
pub const NOT_ENABLED: &str = "ACME is not enabled for its gateway group";

/// Returns each such host with the cause. `https_groups` are the groups that have a gateway with `--https`.
///
/// Returns none without ACME and any certificate, because a load balancer may terminate TLS.
pub fn missing(
    state: &State,
    https_groups: &BTreeSet<GroupName>,
    now: Timestamp,
) -> BTreeMap<String, &'static str> {
    find(state, https_groups, now, true)
}

/// As [`missing`], for groups whose gateways are known to terminate TLS.
pub fn missing_without_proxy(
    state: &State,
    https_groups: &BTreeSet<GroupName>,
    now: Timestamp,
) -> BTreeMap<String, &'static str> {
    find(state, https_groups, now, false)
}

fn find(
    state: &State,
    https_groups: &BTreeSet<GroupName>,
    now: Timestamp,
    may_have_proxy: bool,
) -> BTreeMap<String, &'static str> {
    let Inventory { config, hosts, uploads, .. } = Inventory::read(state, now);
    let uploaded = || uploads.iter().map(|upload| &upload.certificate);
    let certificates = uploaded().chain(hosts.values().filter_map(|host| host.certificate.as_ref()));
    let names: BTreeSet<&str> = certificates.flat_map(|it| &it.names).map(String::as_str).collect();

    let has_tls = !names.is_empty() || AcmeConfig::read(state).is_some_and(|stored| stored.value.enabled);
    if https_groups.is_empty()
        || (may_have_proxy && !has_tls)
        || uploaded().any(|certificate| certificate.default)
    {
        return BTreeMap::new();
    }

    let is_covered = |host: &str| match host.strip_prefix('*') {
        // A wildcard route may be meant only for the subdomains that an upload names.
        Some(suffix) => uploaded().flat_map(|it| &it.names).any(|name| name.ends_with(suffix)),
        None => {
            let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
            names.contains(host) || wildcard.is_some_and(|wildcard| names.contains(wildcard.as_str()))
        }
    };
    // Gateways serve a route's own redirect over plain HTTP.
    let needs_certificate = |route: &Route| !route.allow_http && route.namespace.is_some();

    let mut missing = BTreeMap::new();
    for record in state.resource_records(Route::NAME) {
        let key = record.key.name.as_str();
        let Ok(RouteKey { group, host: pattern, .. }) = key.parse::<RouteKey>() else { continue };
        let name = pattern.as_str().trim_matches(['[', ']']);
        let managed = hosts.get(name).filter(|_| config.is_some());

        if name != "*"
            && https_groups.contains(&group)
            && !managed.is_some_and(|host| host.is_wanted(now))
            && !is_covered(name)
            && state.resource::<Route>(key).is_some_and(|route| needs_certificate(&route.value))
        {
            missing.insert(name.to_owned(), managed.and_then(|host| host.obstacle).unwrap_or(NOT_ENABLED));
        }
    }
    missing
}
