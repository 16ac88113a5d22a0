//! Gathers what a member knows about rollouts, for `rollout/list` and the dashboard.

use std::collections::{BTreeMap, HashMap};

use kenger_cluster::state::audit::Value;
use kenger_cluster::state::{Actor, NamespaceRecord, State};
use kenger_types::api::{RolloutDetails, RolloutNow};
use kenger_types::policy::Policy;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::rollout_account::{Nodes, RolloutAccount, ServiceState, StepChange};
use kenger_types::{Extended, NamespaceId, NamespaceName, Revision};

use crate::access::Caller;

/// The leader's stats of the active rollouts.
type Stats = BTreeMap<NamespaceName, Extended<RolloutNow, RolloutDetails>>;

/// Describes the last rollouts of some namespaces to one caller.
pub(crate) struct Accounts<'a> {
    state: &'a State,
    caller: &'a Caller,
    stats: &'a Stats,
    changes: HashMap<NamespaceId, Vec<StepChange>>,
}

impl<'a> Accounts<'a> {
    /// Reads the audit log once for all `namespaces`.
    pub(crate) fn new(
        state: &'a State,
        caller: &'a Caller,
        stats: &'a Stats,
        namespaces: &[&NamespaceRecord],
    ) -> Self {
        let last =
            namespaces.iter().filter_map(|namespace| Some((namespace.id, namespace.rollouts.last()?.id)));
        Self { state, caller, stats, changes: step_changes(state, &last.collect()) }
    }

    /// Returns the stats of the current step. They come a second after it has begun.
    pub(crate) fn now(
        &self,
        namespace: &NamespaceRecord,
    ) -> Option<&'a Extended<RolloutNow, RolloutDetails>> {
        let rollout = namespace.active_rollout()?;
        self.stats.get(&namespace.name).filter(|now| now.step == rollout.step)
    }

    /// Returns the details of a namespace's last rollout, with its account.
    pub(crate) fn details(&self, namespace: &NamespaceRecord) -> RolloutDetails {
        let mut details = self.own_details(namespace);
        let Some(rollout) = namespace.rollouts.last() else { return details };

        let others = rollout.with.iter().filter(|name| rollout.state.is_active() && self.caller.allows(name));
        let others: Vec<_> = others
            .filter_map(|name| self.state.namespace(name))
            .filter_map(|other| Some((other, other.active_rollout().filter(|it| it.id == rollout.id)?)))
            .map(|(other, rollout)| (other, rollout, self.own_details(other)))
            .collect();

        let mut release = vec![self.service(namespace, rollout, &details)];
        release.extend(others.iter().map(|(other, rollout, details)| self.service(other, rollout, details)));
        let changes = self.changes.get(&namespace.id).map_or(&[][..], Vec::as_slice);
        details.account = Some(RolloutAccount::new(&release[0], &release, changes));
        details
    }

    fn own_details(&self, namespace: &NamespaceRecord) -> RolloutDetails {
        let now = self.now(namespace).map(|now| &now.extension);
        let verdict = match namespace.rollouts.last() {
            Some(ended) if !ended.state.is_active() => namespace.rollout_reason(ended),
            _ => now.and_then(RolloutDetails::verdict_reason),
        };

        let mut details = RolloutDetails::new(namespace.rollout_options.clone(), None);
        details.rollback = namespace.rollout_is_rollback;
        if let Some(verdict) = verdict {
            details.set_verdict(verdict);
        }
        let reasons = namespace.rollouts.iter().filter_map(|it| Some((it.id, namespace.rollout_reason(it)?)));
        details.coded_reasons = reasons.collect();
        details.seconds_left = now.and_then(|now| now.seconds_left);
        details.suggestion = now.and_then(|now| now.suggestion.clone());
        let changed = now.iter().flat_map(|now| &now.changed_paths);
        details.changed_paths =
            changed.filter(|name| !details.options.accepted.contains(*name)).cloned().collect();
        details
    }

    fn service<'s>(
        &'s self,
        namespace: &'s NamespaceRecord,
        rollout: &'s Rollout,
        details: &'s RolloutDetails,
    ) -> ServiceState<'s> {
        let nodes = rollout.state.is_active().then(|| {
            let weights = self.state.version_weights(namespace.id);
            let has_node = |version| weights.get(version).is_some_and(|weight| *weight > 0);
            let policy = self.state.resource::<Policy>(namespace.name.as_str());
            Nodes {
                has_canary: has_node(&rollout.to),
                has_stable: has_node(&rollout.from),
                are_sticky: namespace.split.as_ref().is_some_and(|split| split.sticky.is_some())
                    || policy.is_some_and(|policy| policy.value.balance.affinity.is_some()),
            }
        });
        let now = self.now(namespace).map(|now| &now.inner);
        ServiceState { ns: &namespace.name, rollout, details, now, nodes }
    }
}

/// Finds the step changes of one rollout of each namespace.
fn step_changes(
    state: &State,
    rollouts: &HashMap<NamespaceId, Revision>,
) -> HashMap<NamespaceId, Vec<StepChange>> {
    let mut changes = HashMap::<_, Vec<_>>::new();
    let Some(oldest) = rollouts.values().min() else { return changes };

    let records = state.audit().records().take_while(|record| record.revision.is_none_or(|it| it > *oldest));
    for (record, delta) in records.flat_map(|record| record.deltas.iter().map(move |delta| (record, delta))) {
        if let Some(Value::Rollout { id, state: earlier, step: from_step, .. }) = &delta.before
            && let Some(Value::Rollout { state: later, step: to_step, .. }) = &delta.after
            && let Some(ns_id) = delta.target.ns_id.filter(|ns_id| rollouts.get(ns_id) == Some(id))
            && (from_step != to_step || !later.is_active())
        {
            changes.entry(ns_id).or_default().push(StepChange {
                at_ms: record.at_ms,
                from_step: *from_step,
                to_step: *to_step,
                was_blocked: *earlier == RolloutState::Blocked,
                is_by_leader: record.actor == Actor::Leader,
            });
        }
    }
    changes
}
