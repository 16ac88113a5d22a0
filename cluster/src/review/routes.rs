//! The errors, hazards and remarks of a change of routes.

use std::collections::BTreeSet;

use kenger_state::{ResourceEffect, State};
use kenger_types::resource::Kind;
use kenger_types::review::Hazard;
use kenger_types::route::{Bypass, Route, RouteKey, literals, new_bypasses, opened_paths, redirect_loops};
use kenger_types::{NamespaceName, Reason, reason};

use super::related::{Routes, decode, related_routes};
use super::{guard_reach, summary};

/// A kind of restriction that a path must not lose unnoticed.
struct Restriction {
    is_on: fn(&Route) -> bool,
    loses: fn(String) -> Reason,
    bypasses: fn(String, String) -> Reason,
}

const RESTRICTIONS: [Restriction; 2] = [
    Restriction {
        is_on: |route| route.passwords.is_some(),
        loses: reason::loses_password,
        bypasses: reason::bypasses_password,
    },
    Restriction {
        is_on: |route| route.allow_from.is_some(),
        loses: reason::loses_allow_list,
        bypasses: reason::bypasses_allow_list,
    },
];

/// The routes of all hosts that a change can affect.
#[derive(Debug)]
pub(super) struct RouteChange {
    before: Routes,
    after: Routes,
    /// The routes that are created or changed.
    written: BTreeSet<RouteKey>,
}

impl RouteChange {
    /// Returns `None` if no route changes.
    pub(super) fn new(state: &State, effects: &[ResourceEffect]) -> Option<Self> {
        let effects =
            Vec::from_iter(effects.iter().filter(|it| it.record().key.kind.as_str() == Route::NAME));
        if effects.is_empty() {
            return None;
        }

        let after = related_routes(state, &effects);
        let mut before = after.clone();
        let mut written = BTreeSet::new();
        for effect in effects {
            if let Some((key, _)) = effect.after().and_then(|record| decode(record)) {
                before.remove(&key);
                written.insert(key);
            }
            before.extend(effect.before().and_then(|record| decode(record)));
        }
        Some(Self { before, after, written })
    }

    pub(super) fn error(&self) -> Option<Reason> {
        let pattern = self.newly_restricted().filter(|key| !literals::may_be_literal(key)).find_map(|key| {
            Some(reason::in_route(key, reason::restricts_pattern(literals::path_pattern(key)?)))
        });
        let written_loop = || redirect_loops(&self.after).into_iter().find(|key| self.written.contains(key));
        pattern.or_else(|| written_loop().map(reason::redirects_endlessly))
    }

    /// Returns the written routes that get a restriction, or another one.
    fn newly_restricted(&self) -> impl Iterator<Item = &RouteKey> {
        let open = Route::default();
        let restricted = self.written().filter(move |(key, after)| {
            let before = self.before.get(key).unwrap_or(&open);
            (after.passwords.is_some() && after.passwords != before.passwords)
                || (after.allow_from.is_some() && after.allow_from != before.allow_from)
                || (after.maintenance && !before.maintenance)
        });
        restricted.map(|(key, _)| key)
    }

    /// `state` is that before the change.
    pub(super) fn hazards(&self, state: &State) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        for Restriction { is_on, loses, bypasses } in RESTRICTIONS {
            let opened = opened_paths(&self.before, &self.after, is_on);
            if !opened.is_empty() {
                hazards.push(Hazard::new(loses(summary(&opened)), &opened, reason::restrict_each_path()));
            }

            let (paths, guards) = self.bypasses(is_on, &opened);
            if !paths.is_empty() {
                let reason = bypasses(summary(&paths), summary(&guards));
                hazards.push(Hazard::new(reason, &Vec::from_iter(paths), reason::restrict_each_host()));
            }
        }

        let literal = Vec::from_iter(self.newly_restricted().filter(|key| literals::may_be_literal(key)));
        if !literal.is_empty() {
            let reason = reason::restricts_literal_path(summary(&literal));
            hazards.push(Hazard::new(reason, &literal, reason::restrict_prefix()));
        }
        hazards.extend(self.move_hazard(state));
        hazards
    }

    /// Returns the open paths and the closed routes of the new bypasses, except for the `reported` paths.
    fn bypasses(
        &self,
        is_closed: fn(&Route) -> bool,
        reported: &[RouteKey],
    ) -> (BTreeSet<RouteKey>, BTreeSet<RouteKey>) {
        let bypasses = new_bypasses(&self.before, &self.after, is_closed).into_iter();
        let further = bypasses.filter(|bypass| !reported.contains(&bypass.path));
        further.map(|Bypass { path, guard, .. }| (path, guard)).unzip()
    }

    /// A mistyped namespace would take a site down.
    fn move_hazard(&self, state: &State) -> Option<Hazard> {
        // A redirect always serves, and a node that is offline may only have lost the registry.
        let is_in_use = |route: &Route| route.namespace.as_ref().is_none_or(|ns| has_nodes(state, ns));
        let moves = self.written().filter_map(|(key, route)| {
            let missing = route.namespace.as_ref().filter(|ns| state.namespace(ns).is_none())?;
            self.before.get(key).is_some_and(is_in_use).then_some((key.to_string(), missing.to_string()))
        });

        let (routes, namespaces): (BTreeSet<_>, BTreeSet<_>) = moves.unzip();
        (!routes.is_empty()).then(|| {
            let reason = reason::moves_to_missing_namespace(summary(&routes), summary(&namespaces));
            Hazard::new(
                reason,
                &Vec::from_iter(routes.iter().chain(&namespaces)),
                reason::correct_namespace(),
            )
        })
    }

    /// `state` is that before the change.
    pub(super) fn remarks(&self, state: &State) -> Vec<Reason> {
        let mut remarks =
            Vec::from_iter(self.written().flat_map(|(key, route)| literals::remarks(key, route)));
        remarks.extend(self.new_loops());
        remarks.extend(self.maintenance_gaps());

        let (paths, guards) = self.bypasses(|route| route.rate.is_some(), &[]);
        if !paths.is_empty() {
            remarks.push(reason::bypasses_rate_limit(summary(paths), summary(guards)));
        }
        remarks.extend(guard_reach::remarks(&self.after, &self.rerouted()));

        let targets = BTreeSet::from_iter(self.written().filter_map(|(_, route)| route.namespace.as_ref()));
        remarks.extend(targets.into_iter().filter(|ns| !has_nodes(state, ns)).map(|ns| {
            match state.namespace(ns) {
                Some(_) => reason::namespace_without_nodes(ns),
                None => reason::creates_namespace(ns),
            }
        }));
        remarks
    }

    /// Names the other redirects that now loop. That is no error, because scripts delete the routes of a site in any order.
    fn new_loops(&self) -> Option<Reason> {
        let after = Some(redirect_loops(&self.after)).filter(|loops| !loops.is_empty())?;
        let new = &after - &redirect_loops(&self.before);
        (!new.is_empty()).then(|| reason::other_redirects_loop(summary(new)))
    }

    fn maintenance_gaps(&self) -> Option<Reason> {
        let is_closed = |route: &Route| route.maintenance;
        if !self.after.values().any(is_closed) {
            return None;
        }

        // Without the earlier state of these, ending the maintenance of a route would count as a gap.
        let rerouted = self.rerouted();
        let mut others = self.after.clone();
        others.retain(|key, _| !rerouted.contains(key));

        let opened = opened_paths(&others, &self.after, is_closed);
        let (bypassing, _) = self.bypasses(is_closed, &opened);
        let gaps = Vec::from_iter(opened.into_iter().chain(bypassing));
        (!gaps.is_empty()).then(|| reason::open_during_maintenance(summary(gaps)))
    }

    /// Returns the written routes whose change matters to guards.
    fn rerouted(&self) -> BTreeSet<&RouteKey> {
        let rerouted = self.written().filter(|(key, after)| {
            self.before.get(key).is_none_or(|before| {
                after.is_guard()
                    || before.is_restricted()
                    || before.namespace != after.namespace
                    || before.strip_prefix != after.strip_prefix
                    || before.keep_proxy_headers != after.keep_proxy_headers
            })
        });
        rerouted.map(|(key, _)| key).collect()
    }

    fn written(&self) -> impl Iterator<Item = (&RouteKey, &Route)> {
        self.written.iter().filter_map(|key| self.after.get_key_value(key))
    }
}

fn has_nodes(state: &State, ns: &NamespaceName) -> bool {
    state.namespace(ns).is_some_and(|namespace| state.counts(namespace.id).0 > 0)
}
