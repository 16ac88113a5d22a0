//! Creates the routes that labels name. It never changes or deletes one, and takes no request from an operator's.
//!
//! Whether a route would open a restricted path is for the members to decide. A label confirms no hazard.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kenger_sdk::{Client, Error};
use kenger_types::reason::{self, Reason};
use kenger_types::review::{Confirmed, Terms};
use kenger_types::route::{Route, RouteKey, namespaces_in_maintenance};
use kenger_types::{NamespaceName, Revision};
use tokio::time::Instant;

use super::remedy;
use super::view::{Labelled, View};
use crate::Result;
use crate::containers::context::Record;

/// An operator may have resolved a conflict meanwhile.
const RECHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Routes that are created before the nodes have their turn again.
const WRITES_MAX: usize = 16;
/// With more guarded namespaces than this, those without containers are forgotten.
const GUARDED_MAX: usize = 4_096;

pub(super) type Claim = (RouteKey, NamespaceName);
type Table = BTreeMap<RouteKey, Route>;

pub(super) fn claims(container: &Labelled) -> impl Iterator<Item = Claim> {
    container.labels.routes.iter().map(|key| (key.clone(), container.labels.namespace.clone()))
}

pub(super) struct Routes {
    client: Client,
    /// The labelled routes that have existed. One that an operator deletes must not return without its password.
    existed: Record<BTreeSet<String>>,
    /// The labelled namespaces whose last routes had restrictions. Deleting the old domain must not open the new one.
    guarded: Record<BTreeSet<NamespaceName>>,
    checked: Option<(BTreeSet<Claim>, Instant)>,
    /// With the cause and the remedy.
    pub(super) rejected: BTreeMap<Claim, (String, Reason)>,
    /// The namespaces whose containers may be down on purpose.
    pub(super) in_maintenance: BTreeSet<NamespaceName>,
}

impl Routes {
    pub(super) fn new(
        client: Client,
        existed: Record<BTreeSet<String>>,
        guarded: Record<BTreeSet<NamespaceName>>,
    ) -> Self {
        Self {
            client,
            existed,
            guarded,
            checked: None,
            rejected: BTreeMap::new(),
            in_maintenance: BTreeSet::new(),
        }
    }

    /// Creates what `wanted` lacks. Returns true if more is left to do.
    pub(super) async fn reconcile(&mut self, view: &View, wanted: BTreeSet<Claim>) -> Result<bool> {
        if self
            .checked
            .as_ref()
            .is_some_and(|(checked, at)| *checked == wanted && at.elapsed() < RECHECK_INTERVAL)
        {
            return Ok(false);
        }

        let stored = self.client.resources::<Route>().await?.into_iter();
        let mut table: Table =
            stored.filter_map(|route| Some((route.name.as_str().parse().ok()?, route.spec))).collect();
        let labelled = BTreeSet::from_iter(view.containers.values().flat_map(|container| claims(container)));
        let table_max = table.len() + WRITES_MAX;
        self.remember_guards(&table, &labelled)?;
        self.in_maintenance = namespaces_in_maintenance(table.values());

        let mut rejected = BTreeMap::new();
        for claim @ (key, namespace) in &wanted {
            let was_deleted = !table.contains_key(key) && self.existed.get().contains(&key.to_string());
            let has_lost_guard =
                self.guarded.get().contains(namespace) && routes_to(namespace, &table).next().is_none();
            let objection = match table.get(key) {
                Some(route) if route.namespace.as_ref() == Some(namespace) => None,
                Some(_) => Some("it exists, and leads elsewhere".to_owned()),
                None if was_deleted => Some("it was deleted".to_owned()),
                None if has_lost_guard => Some(format!("the last route to {namespace} had restrictions")),
                None if table.len() >= table_max => None,
                None => match objection(key, &table, &labelled) {
                    None => self.create(claim, &mut table).await?,
                    objection => objection,
                },
            };

            if let Some(objection) = objection {
                let remedy = match was_deleted || has_lost_guard {
                    true => reason::restore_restrictions(),
                    false => remedy::for_route(key, namespace, &bypassed(claim, &table)),
                };
                rejected.insert(claim.clone(), (objection, remedy));
            }
        }
        self.rejected = rejected;
        self.checked = (table.len() < table_max).then(|| (wanted, Instant::now()));

        let has_existed = |(key, namespace): &&Claim| {
            table.get(key).is_some_and(|route| route.namespace.as_ref() == Some(namespace))
                || self.existed.get().contains(&key.to_string())
        };
        let existed = labelled.iter().filter(has_existed).map(|(key, _)| key.to_string()).collect();
        self.existed.set(existed)?;
        Ok(self.checked.is_none())
    }

    fn remember_guards(&mut self, table: &Table, labelled: &BTreeSet<Claim>) -> Result<()> {
        let labelled = BTreeSet::from_iter(labelled.iter().map(|(_, namespace)| namespace));
        let routed = BTreeSet::from_iter(table.values().filter_map(|route| route.namespace.as_ref()));
        let before = self.guarded.get();
        let is_relevant = |namespace: &&NamespaceName| {
            labelled.contains(*namespace) || (before.contains(*namespace) && before.len() <= GUARDED_MAX)
        };

        let current =
            table.values().filter(|route| route.is_guard()).filter_map(|route| route.namespace.as_ref());
        let unrouted = before.iter().filter(|namespace| !routed.contains(namespace));
        let guarded = current.chain(unrouted).filter(is_relevant).cloned().collect();
        self.guarded.set(guarded)
    }

    /// Returns the registry's objection, if it has one.
    async fn create(&self, (key, namespace): &Claim, table: &mut Table) -> Result<Option<String>, Error> {
        let route = Route::to_namespace(namespace.clone());
        // A member that makes no checks rejects `confirm`, so it gets no route to a namespace with restrictions.
        let terms = Terms::new(self.guarded.get().contains(namespace).then(Confirmed::default), false);
        let name = key.to_string();
        let put = async |client: &Client| client.put_resource(&name, &route, Some(Revision(0))).await;

        match self.client.reviewed(&terms, put).await {
            Ok((_, review)) => {
                tracing::info!(route = %key, %namespace, "created a route");
                review.remarks.iter().for_each(|remark| tracing::info!(route = %key, "{remark}"));
                table.insert(key.clone(), route);
                Ok(None)
            }
            Err(error) if !error.hazards().is_empty() => {
                Ok(Some(Vec::from_iter(error.hazards().iter().map(|hazard| hazard.reason.text())).join("; ")))
            }
            Err(error @ Error::Refused { .. }) if !error.is_retryable() => Ok(Some(error.to_string())),
            Err(error) => Err(error),
        }
    }
}

fn routes_to<'a>(
    namespace: &NamespaceName,
    table: &'a Table,
) -> impl Iterator<Item = (&'a RouteKey, &'a Route)> {
    table.iter().filter(move |(_, route)| route.namespace.as_ref() == Some(namespace))
}

/// Returns the routes with restrictions or rate limits whose namespace or requests a claim would get.
fn bypassed<'a>((key, namespace): &Claim, table: &'a Table) -> BTreeMap<&'a RouteKey, &'a Route> {
    let other_ways = routes_to(namespace, table).filter(|(other, _)| !is_below(other, key));
    let all = other_ways.chain(shadowed(key, table)).chain(table.get_key_value(key));
    all.filter(|(_, route)| route.is_guard()).collect()
}

/// Returns why a new route would take requests from an operator's.
fn objection(key: &RouteKey, table: &Table, labelled: &BTreeSet<Claim>) -> Option<String> {
    let gives_way = |other: &RouteKey, route: &Route| {
        let is_fallback = other.host.as_str() == "*" && other.path.as_str() == "/" && other.host != key.host;
        let is_from_label = route.namespace.clone().is_some_and(|target| {
            *route == Route::to_namespace(target.clone()) && labelled.contains(&(other.clone(), target))
        });
        is_from_label || (is_fallback && !route.is_guard())
    };
    let (other, _) = shadowed(key, table).into_iter().find(|(other, route)| !gives_way(other, route))?;
    Some(format!("it would take requests from the route {other}"))
}

/// Returns the routes that would lose requests to a new one. Only the routes of a request's best host apply, so the first route
/// of a host hides all those of a wildcard.
fn shadowed<'a>(key: &RouteKey, table: &'a Table) -> Vec<(&'a RouteKey, &'a Route)> {
    let group = table.iter().filter(|(other, _)| other.group == key.group);
    if group.clone().any(|(other, _)| other.host == key.host) {
        return group.filter(|(other, _)| is_below(key, other)).collect();
    }

    let suffixes = group.clone().filter_map(|(other, _)| other.host.wildcard_suffix());
    let best =
        suffixes.filter(|suffix| key.host.as_str().ends_with(suffix)).max_by_key(|suffix| suffix.len());
    group.filter(|(other, _)| best.is_some() && other.host.wildcard_suffix() == best).collect()
}

/// Returns true if `outer` matches all requests of `inner`. Some servers ignore the letter case of paths.
fn is_below(inner: &RouteKey, outer: &RouteKey) -> bool {
    let directory = |key: &RouteKey| format!("{}/", key.path.as_str().trim_end_matches('/')).to_lowercase();
    inner.group == outer.group
        && inner.host == outer.host
        && !outer.exact
        && directory(inner).starts_with(&directory(outer))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_label_gets_no_request_that_an_operator_has_decided_about() {
        let plain = json!({"namespace": "blog"});
        let closed = json!({"namespace": "blog", "allow_from": ["192.0.2.0/24"]});
        let own_closed = json!({"namespace": "shop", "allow_from": ["192.0.2.0/24"]});
        for (new, existing, spec, has_label, is_allowed) in [
            ("a.test", "b.test", &closed, false, true),
            ("a.test", "*.a.test", &closed, false, true),
            ("a.test", "a.test/admin", &closed, false, true),
            ("a.test", "a.test/admin", &own_closed, false, true),
            ("a.test/apple", "a.test/app", &closed, false, true),
            ("a.test/api", "inner@a.test", &closed, false, true),
            ("a.test/api", "a.test=/", &closed, false, true),
            ("a.test/api", "a.test", &plain, true, true),
            ("a.test", "*", &plain, false, true),
            ("a.test/api", "a.test", &plain, false, false),
            ("a.test/api", "a.test", &closed, true, false),
            ("a.test=/admin", "a.test/admin", &closed, false, false),
            ("a.test/Admin/x", "a.test/admin", &closed, false, false),
            ("a.test", "*", &closed, false, false),
            ("a.test/x", "*/admin", &closed, false, false),
            ("*.b.a.test", "*.a.test", &plain, false, false),
        ] {
            let key: RouteKey = existing.parse().unwrap();
            let table = [(key.clone(), serde_json::from_value(spec.clone()).unwrap())].into();
            let labelled = has_label.then(|| (key, "blog".parse().unwrap())).into_iter().collect();
            let objection = objection(&new.parse().unwrap(), &table, &labelled);
            assert_eq!(objection.is_none(), is_allowed, "{new} beside {existing}: {objection:?}");
        }
    }
}
