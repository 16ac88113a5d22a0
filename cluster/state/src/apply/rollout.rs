//! Commands about rollouts. Each changes the rollout and the split of its namespace together.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::sync::Arc;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::limits::{ROLLOUT_MAX_SERVICES, SPLIT_MAX_VERSIONS};
use kenger_types::reason;
use kenger_types::rollout::{Evidence, Replacement, Rollout, RolloutSettings, RolloutState, Steps};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::{NamespaceId, NodeStatus, Revision, ServiceVersion, Share, Shares, Split, Timestamp};

use super::transition::{Transition, check_revision};
use crate::command::{NamespaceKey, RolloutAction, RolloutReason, SeenRollout};
use crate::outcome::{Explanation, Output, Rejection};
use crate::record::NamespaceRecord;
use crate::schema::Schema;

/// Rollouts that a namespace keeps.
const ROLLOUTS_MAX: usize = 10;
/// Maximum number and total size of the accepted paths of a rollout. The feed carries them with each step.
const ACCEPTED_MAX: usize = 512;
const ACCEPTED_MAX_BYTES: usize = 64 << 10;

/// The parameters that all rollouts of a release share.
pub(super) struct Plan<'a> {
    pub(super) steps: &'a Steps,
    pub(super) settings: &'a RolloutSettings,
    pub(super) options: &'a RolloutOptions,
    pub(super) by: &'a str,
    pub(super) again: bool,
    pub(super) replace: bool,
    pub(super) is_rollback: bool,
}

fn reject(reason: impl Into<Explanation>) -> Rejection {
    Rejection::Rollout(reason.into())
}

impl Transition<'_> {
    pub(super) fn start_rollouts(
        &mut self,
        services: &[Replacement],
        plan: &Plan<'_>,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let first = check_names(services)?;
        let (mut if_revision, mut found) = (if_revision, Vec::new());
        for service in services {
            let namespace = self.find_namespace(&NamespaceKey::Name(service.ns.clone()))?;
            check_revision(if_revision.take(), namespace.mod_revision)?;
            check_history(&namespace, &service.to, plan)?;
            let from = self.old_version(&namespace, service)?;
            found.push((namespace, from, service));
        }
        let now = Timestamp::from_unix_ms(self.at_ms);
        let replaced = RolloutReason::new(reason::replaced(), self.state.schema);
        let mut changed = BTreeMap::new();
        for (namespace, ..) in &found {
            for aborted in self.release_of(namespace) {
                let abort = |rollout: &Rollout| Rollout {
                    state: RolloutState::Aborted,
                    share: Share::NONE,
                    reason: replaced.text.clone(),
                    changed_at: now,
                    ..rollout.clone()
                };
                changed.entry(aborted.id).or_insert_with(|| with_last(&aborted, &replaced, abort));
            }
        }
        for (namespace, from, service) in &found {
            let after = changed.entry(namespace.id).or_insert_with(|| NamespaceRecord::clone(namespace));
            let others = services.iter().map(|other| &other.ns).filter(|name| **name != service.ns);
            let hold_new = plan.settings.hold_new || after.split.as_ref().is_some_and(holds_new_versions);
            after.rollouts.push(Arc::new(Rollout {
                id: self.revision,
                with: others.cloned().collect(),
                from: from.clone(),
                to: service.to.clone(),
                steps: plan.steps.clone(),
                settings: RolloutSettings { hold_new, ..plan.settings.clone() },
                by: plan.by.to_owned(),
                state: RolloutState::Waiting,
                step: 0,
                share: Share::NONE,
                reason: String::new(),
                evidence: Evidence::default(),
                started_at: now,
                changed_at: now,
            }));
            after.rollout_options = plan.options.clone();
            after.rollout_is_rollback = plan.is_rollback && self.state.schema >= Schema::V8;
            let excess = after.rollouts.len().saturating_sub(ROLLOUTS_MAX);
            for dropped in after.rollouts.drain(..excess) {
                after.coded_reasons.remove(&dropped.id);
            }
            update_split(after);
        }
        for namespace in changed.into_values() {
            self.put_namespace(namespace);
        }
        self.find_namespace(&NamespaceKey::Name(first.ns.clone())).map(Output::Namespace)
    }

    /// Returns the namespace, if its rollout is active, and the others of the same release.
    fn release_of(&self, namespace: &Arc<NamespaceRecord>) -> Vec<Arc<NamespaceRecord>> {
        let Some(rollout) = namespace.active_rollout() else { return Vec::new() };
        let others = rollout.with.iter().filter_map(|name| self.state.namespace(name));
        let others = others.filter(|other| other.active_rollout().is_some_and(|it| it.id == rollout.id));
        iter::once(namespace).chain(others).cloned().collect()
    }

    /// Returns the version that the new one replaces. It gets all requests when the rollout starts, so it must have most of them
    /// before, apart from those of a new version that was [deployed early](Self::is_deployed_early).
    fn old_version(
        &self,
        namespace: &NamespaceRecord,
        service: &Replacement,
    ) -> Result<ServiceVersion, Rejection> {
        let (name, requests) = (&namespace.name, self.requests(namespace));
        // A rollout that is replaced has the same old version.
        let replaced = namespace.active_rollout().map(|active| &active.from);
        let from = match service.from.as_ref().or(replaced) {
            Some(from) if *from == service.to => {
                return Err(reject(reason::same_old_and_new(from.label())));
            }
            Some(from) => from.clone(),
            None => {
                let others =
                    requests.iter().filter(|(version, count)| **version != service.to && **count > 0);
                let mut others = others.map(|(version, _)| version);
                match (others.next(), others.next()) {
                    (Some(only), None) => only.clone(),
                    (None, _) if requests.get(&service.to).is_some_and(|own| *own > 0) => {
                        return Err(reject(reason::already_serves_all(service.to.label(), name)));
                    }
                    (None, _) => {
                        return Err(reject(reason::nothing_to_replace(name)));
                    }
                    (Some(first), Some(second)) => {
                        return Err(reject(reason::several_old_versions(
                            name,
                            first.label(),
                            second.label(),
                        )));
                    }
                }
            }
        };
        let own = requests.get(&from).copied().unwrap_or_default();
        let is_early =
            self.state.schema >= Schema::V4 && self.is_deployed_early(namespace, &from, &service.to);
        let rivals = requests.iter().filter(|(version, _)| !is_early || **version != service.to);
        match rivals.max_by_key(|(_, count)| **count) {
            _ if own == 0 => Err(reject(reason::old_version_idle(from.label(), name))),
            Some((largest, count)) if *count > own && replaced != Some(&from) => {
                Err(reject(reason::old_version_minor(from.label(), name, largest.label())))
            }
            _ => Ok(from),
        }
    }

    /// Returns whether `to` has requests only because its nodes were started before the rollout. Not so if an operator has given it
    /// a share, or if all its nodes are older than those of `from`, which suggests that the versions are swapped.
    fn is_deployed_early(
        &self,
        namespace: &NamespaceRecord,
        from: &ServiceVersion,
        to: &ServiceVersion,
    ) -> bool {
        let mut shares = namespace.split.iter().flat_map(|split| split.shares.iter());
        let is_listed = shares.any(|(version, _)| version == to);

        // Ids grow with each new node.
        let ids = |version| {
            let nodes = self.state.nodes_of(namespace.id);
            nodes
                .filter(move |node| node.metadata.version().unwrap_or_default() == version)
                .map(|node| node.id)
        };
        !is_listed && ids(to.as_str()).max() > ids(from.as_str()).min()
    }

    /// Returns how the requests are divided among the versions with online nodes, in any unit.
    fn requests(&self, namespace: &NamespaceRecord) -> BTreeMap<ServiceVersion, u64> {
        let weights = self.state.version_weights(namespace.id);
        namespace.split.as_ref().map_or_else(|| weights.clone(), |split| split.shares.requests(&weights))
    }

    pub(super) fn steer_rollout(
        &mut self,
        key: &NamespaceKey,
        seen: Option<SeenRollout>,
        action: RolloutAction,
        reason: &RolloutReason,
        evidence: &[(NamespaceId, Evidence)],
    ) -> Result<Output, Rejection> {
        let before = self.find_namespace(key)?;
        let active = before.active_rollout();
        let present = active.map(|it| SeenRollout { id: it.id, step: it.step, state: it.state });
        if seen.is_some() && seen != present && !mutant::is(Mutant::RepeatDecisions) {
            return Ok(Output::Namespace(before));
        }
        if active.is_none() {
            return Err(reject(reason::no_active_rollout(&before.name)));
        }
        let advances = matches!(action, RolloutAction::Advance { .. } | RolloutAction::AdvanceToLast { .. });
        let release = self.release_of(&before);
        if advances && seen.is_none() {
            for namespace in &release {
                let Some(Rollout { to, .. }) = namespace.active_rollout().map(|rollout| &**rollout) else {
                    continue;
                };
                let mut online =
                    self.state.nodes_of(namespace.id).filter(|it| it.status == NodeStatus::Online);
                if !online.any(|node| node.metadata.version().unwrap_or_default() == to.as_str()) {
                    return Err(reject(reason::new_version_offline(to.label(), &namespace.name)));
                }
            }
        }
        let now = Timestamp::from_unix_ms(self.at_ms);
        for namespace in release {
            let evidence = evidence.iter().find(|(id, _)| *id == namespace.id).map(|(_, evidence)| *evidence);
            let mut changed = with_last(&namespace, reason, |rollout| {
                let evidence = evidence.unwrap_or(rollout.evidence);
                let next = Rollout { reason: reason.text.clone(), evidence, ..after(rollout, action) };
                if next == *rollout { next } else { Rollout { changed_at: now, ..next } }
            });
            if changed.active_rollout().is_none() {
                changed.rollout_options.diverted.clear();
            }
            if changed != *namespace {
                self.put_namespace(changed);
            }
        }
        self.find_namespace(key).map(Output::Namespace)
    }

    pub(super) fn accept_paths(
        &mut self,
        ns_id: NamespaceId,
        rollout: Revision,
        paths: &BTreeSet<String>,
    ) -> Result<Output, Rejection> {
        let before = self.find_namespace(&NamespaceKey::Id(ns_id))?;
        if before.active_rollout().is_none_or(|active| active.id != rollout) {
            return Err(reject(format!("the rollout {rollout} of {:?} is not under way", before.name)));
        }
        if paths.is_subset(&before.rollout_options.accepted) {
            return Ok(Output::Namespace(before));
        }

        let mut after = NamespaceRecord::clone(&before);
        after.rollout_options.diverted.retain(|path| !paths.contains(path));
        let accepted = &mut after.rollout_options.accepted;
        accepted.extend(paths.iter().cloned());
        if accepted.len() > ACCEPTED_MAX
            || accepted.iter().map(String::len).sum::<usize>() > ACCEPTED_MAX_BYTES
        {
            return Err(reject(format!(
                "a rollout can accept at most {ACCEPTED_MAX} paths with {ACCEPTED_MAX_BYTES} bytes in total; for a change of \
                 the whole site, start it with `--allow`"
            )));
        }

        self.update_outbox(|outbox| outbox.forget_holds(rollout));
        Ok(Output::Namespace(self.put_namespace(after)))
    }

    pub(super) fn divert_paths(
        &mut self,
        ns_id: NamespaceId,
        rollout: Revision,
        paths: &BTreeSet<String>,
    ) -> Result<Output, Rejection> {
        let before = self.find_namespace(&NamespaceKey::Id(ns_id))?;
        let paths = paths - &before.rollout_options.accepted;
        let has_ended = before.active_rollout().is_none_or(|active| active.id != rollout);
        if has_ended || paths == before.rollout_options.diverted {
            return Ok(Output::Namespace(before));
        }

        let mut after = NamespaceRecord::clone(&before);
        after.rollout_options.diverted = paths;
        Ok(Output::Namespace(self.put_namespace(after)))
    }
}

/// Gives a namespace the split that its last rollout needs.
fn update_split(namespace: &mut NamespaceRecord) {
    let before = namespace.split.as_deref();
    let Some(rollout) = namespace.rollouts.last() else { return };
    let Some(shares) = shares(rollout, before.map(|split| &split.shares)) else { return };
    namespace.split = Some(Arc::new(Split {
        shares,
        sticky: before.and_then(|split| split.sticky.clone()),
        rules: before.map_or_else(Vec::new, |split| split.rules.clone()),
        // Another rollout begins with other users.
        salt: rollout.id.0,
    }));
}

/// Returns whether a split gives no requests to versions that it does not list. A full list has no room for one more version that
/// loses, so all others must be held then.
fn holds_new_versions(split: &Arc<Split>) -> bool {
    split.shares.of(OTHER_VERSIONS) == Share::NONE || split.shares.iter().len() >= SPLIT_MAX_VERSIONS
}

/// Returns a namespace with another last rollout, which `change` gives the text of `reason`.
fn with_last(
    namespace: &NamespaceRecord,
    reason: &RolloutReason,
    change: impl FnOnce(&Rollout) -> Rollout,
) -> NamespaceRecord {
    let mut after = namespace.clone();
    if let Some(last) = after.rollouts.last_mut() {
        *last = Arc::new(change(last));
        match &reason.coded {
            Some(coded) => after.coded_reasons.insert(last.id, Arc::clone(coded)),
            None => after.coded_reasons.remove(&last.id),
        };
        update_split(&mut after);
    }
    after
}

/// Returns the first service.
fn check_names(services: &[Replacement]) -> Result<&Replacement, Rejection> {
    let names: BTreeSet<_> = services.iter().map(|service| &service.ns).collect();
    let count = services.len();
    match services.first() {
        Some(_) if names.len() < count => Err(reject("a service is named twice".to_owned())),
        Some(_) if count > ROLLOUT_MAX_SERVICES => {
            Err(reject(format!("a release has at most {ROLLOUT_MAX_SERVICES} services, this one {count}")))
        }
        Some(first) => Ok(first),
        None => Err(reject("no service is named".to_owned())),
    }
}

/// A version that did not work must not come back because a script repeats its command.
fn check_history(namespace: &NamespaceRecord, to: &ServiceVersion, plan: &Plan<'_>) -> Result<(), Rejection> {
    let name = &namespace.name;
    if to.as_str() == OTHER_VERSIONS {
        return Err(reject(reason::wildcard_version()));
    }
    if let Some(active) = namespace.active_rollout().filter(|active| active.from == *to) {
        return Err(reject(reason::being_replaced(active.to.label(), to.label(), name)));
    }
    if let Some(active) = namespace.active_rollout().filter(|_| !plan.replace) {
        return Err(reject(reason::rollout_under_way(name, active.to.label())));
    }
    let last = namespace.rollouts.iter().rev().find(|rollout| rollout.to == *to);
    let Some(last) = last.filter(|_| !plan.again) else { return Ok(()) };
    let is_held = namespace.split.as_ref().is_some_and(|split| split.shares.of(to.as_str()) == Share::NONE);
    let outcome = match last.state {
        RolloutState::RolledBack => reason::was_rolled_back(to.label()),
        RolloutState::Aborted if last.step > 0 => reason::was_aborted(to.label()),
        // Later, an operator has returned to an earlier version.
        RolloutState::Done if is_held => reason::was_replaced_again(to.label()),
        _ => return Ok(()),
    };
    let outcome = namespace.rollout_reason(last).into_iter().fold(outcome, reason::with_cause);
    Err(reject(reason::needs_again(outcome)))
}

/// Returns the rollout after an action.
fn after(rollout: &Rollout, action: RolloutAction) -> Rollout {
    let mut next = rollout.clone();
    let to_step = |next: &mut Rollout, step: u8, rest: Share| {
        (next.state, next.step) = (RolloutState::Running, step);
        next.share = next.steps.share(step).unwrap_or(Share::ALL).min(rest.rest());
    };
    match action {
        RolloutAction::Run if rollout.step == 0 => next.state = RolloutState::Waiting,
        RolloutAction::Run => next.state = RolloutState::Running,
        RolloutAction::Advance { .. } if rollout.is_last_step() => {
            (next.state, next.share) = (RolloutState::Done, Share::ALL);
        }
        RolloutAction::Advance { rest } => {
            let step = rollout.step + 1;
            to_step(&mut next, step, if step == rollout.steps.count() { rest } else { Share::NONE });
        }
        RolloutAction::AdvanceToLast { rest } => to_step(&mut next, rollout.steps.count(), rest),
        RolloutAction::Block => next.state = RolloutState::Blocked,
        RolloutAction::Pause => next.state = RolloutState::Paused,
        RolloutAction::RollBack => (next.state, next.share) = (RolloutState::RolledBack, Share::NONE),
        RolloutAction::Abort => (next.state, next.share) = (RolloutState::Aborted, Share::NONE),
    }
    next
}

/// Returns the shares of all versions. While a rollout is active, all others are held. Afterwards new ones get requests by their
/// weights, unless rollouts shall be the only way to a share. Versions that were held by name remain so.
fn shares(rollout: &Rollout, before: Option<&Shares>) -> Option<Shares> {
    let Rollout { from, to, state, share, settings, .. } = rollout;
    let (winner, loser) = if *state == RolloutState::Done { (to, from) } else { (from, to) };
    let mut shares = if state.is_active() {
        BTreeMap::from([(from.clone(), share.rest()), (to.clone(), *share)])
    } else if settings.hold_new {
        BTreeMap::from([(winner.clone(), Share::ALL), (loser.clone(), Share::NONE)])
    } else {
        BTreeMap::from([(OTHER_VERSIONS.parse().ok()?, Share::ALL), (loser.clone(), Share::NONE)])
    };
    keep_held(&mut shares, before, Some(winner));
    shares.try_into().ok()
}

/// Adds the versions that a split holds by name, while there is room. `served` is a version that gets requests now.
pub(super) fn keep_held(
    shares: &mut BTreeMap<ServiceVersion, Share>,
    before: Option<&Shares>,
    served: Option<&ServiceVersion>,
) {
    let listed = before.into_iter().flat_map(Shares::iter);
    for (version, _) in listed.filter(|(version, share)| *share == Share::NONE && Some(*version) != served) {
        if version.as_str() != OTHER_VERSIONS && shares.len() < SPLIT_MAX_VERSIONS {
            shares.entry(version.clone()).or_insert(Share::NONE);
        }
    }
}
