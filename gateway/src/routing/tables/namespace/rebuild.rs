//! Builds and publishes the table of a namespace.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::gateway::IneffectiveCheck;
use kenger_types::policy::Period;
use kenger_types::{NamespaceName, Revision};
use tokio::time::Instant;

use super::ServedNamespace;
use crate::clock::unix_now;
use crate::routing::tables::claims::Claims;
use crate::routing::tables::identity::Event;
use crate::routing::tables::selection::{Candidate, Health, NoNodeReason, Presence, Serving, divide_weights};
use crate::routing::tables::table::Table;
use crate::routing::tables::target::{NodeHealth, Target};
use crate::routing::versions::history::ReplayRule;
use crate::routing::versions::release::Side;

/// The share of a new node grows in this many steps.
const SLOW_START_STEPS: u32 = 20;
/// When the health of many nodes changes at once, at most this many are logged.
const LOGGED_MAX: usize = 10;

impl ServedNamespace {
    /// Returns the time at which the table must be rebuilt, even without a change.
    pub(in crate::routing) fn rebuild_at(&self) -> Option<Instant> {
        self.rebuild_at
    }

    /// Returns true if no request reads an earlier table any more. Each request that has picked its node by one is then
    /// counted as in flight to that node.
    pub(in crate::routing) fn has_settled(&mut self) -> bool {
        self.replaced.retain_mut(|table| Arc::get_mut(table).is_none());
        self.replaced.is_empty()
    }

    /// Replaces the table if it is stale.
    pub(in crate::routing) fn rebuild_table(
        &mut self,
        revision: Revision,
        claims: &Claims,
    ) -> Option<TableUpdate> {
        let now = Instant::now();
        if !std::mem::take(&mut self.needs_rebuild) && self.rebuild_at.is_none_or(|at| now < at) {
            return None;
        }
        self.rebuild_at = None;
        let have_doubts_changed = self.review_doubts(claims);
        self.strict_versions = self.targets.values().filter_map(Target::strict_version).collect();
        let have_votes_changed = self.health.is_on && self.update_votes();
        let strict = &self.strict_versions;
        let config = &self.health;
        // Nodes that begin to serve together need no protection from each other.
        let slow_start = if self.is_unavailable() { Duration::ZERO } else { config.slow_start };
        let split = self.split.as_ref();
        let mut candidates: Vec<_> = self
            .targets
            .values()
            .map(|target| target.candidate(strict, slow_start, split, &self.decisions, now))
            .collect();
        divide_weights(&mut candidates);

        let hold_timeout = self.policy.timeouts.hold.map(Period::get);
        let is_gap = hold_timeout.is_some() && !candidates.iter().any(Candidate::is_ready);
        self.gap_since = is_gap.then(|| self.gap_since.unwrap_or(now));
        let hold_end =
            self.gap_since.zip(hold_timeout).map(|(since, timeout)| since + timeout).filter(|end| now < *end);
        self.rebuild_at = self.rebuild_at.into_iter().chain(hold_end).min();

        let mut table = if hold_end.is_some() {
            Table::unavailable(revision, NoNodeReason::NoNodes).with_testers(
                config.panic_percent,
                split,
                &self.balancing,
                &candidates,
            )
        } else if self.exists {
            Table::build(revision, config.panic_percent, split, &self.balancing, &candidates)
        } else {
            Table::unavailable(revision, NoNodeReason::NoSuchNamespace)
        };
        table.rollout = self.step.as_ref().map(|step| step.active.clone());
        table.policy = Arc::clone(&self.policy);
        self.prepare_history(&mut table, &candidates);
        table.hold_timeout = hold_timeout.filter(|_| !is_gap || hold_end.is_some());
        let verdicts = verdicts(&table, &candidates);
        self.decisions.awaited.retain(|position| {
            !candidates
                .iter()
                .any(|candidate| candidate.position == Some(*position) && table.selects(candidate))
        });
        if let Some(split) = split {
            self.decisions.end_handover(&split.shares());
        }
        let checks = self.targets.values().filter_map(|target| target.ineffective_check(strict, config));
        let known_checks = std::mem::replace(&mut self.ineffective_checks, checks.collect());
        let mut update = TableUpdate {
            namespace: self.name.clone(),
            has_removed_endpoint: false,
            needs_draining_node: false,
            have_doubts_changed,
            have_votes_changed,
            changed: 0,
            logged: Vec::new(),
            ignores_split: None,
            ineffective_checks: self
                .ineffective_checks
                .difference(&known_checks)
                .take(LOGGED_MAX)
                .cloned()
                .collect(),
        };
        for (target, verdict) in self.targets.values_mut().zip(verdicts) {
            let Verdict { health, is_selected, has_online_sibling } = verdict;
            target.record(Event::Table { is_selected, has_online_sibling }, now);
            self.rebuild_at = self.rebuild_at.into_iter().chain(target.identity().given_up_at()).min();

            // A node that serves because it is fit, and not because of panic mode, counts as healthy until it fails a
            // check.
            if is_selected && table.serving == Serving::Normal {
                target.set_trusted();
            }
            if is_selected && target.set_serving(slow_start) {
                let next_share = now + slow_start / SLOW_START_STEPS;
                self.rebuild_at = Some(self.rebuild_at.map_or(next_share, |at| at.min(next_share)));
            }
            if !is_selected {
                target.outlier.discard_samples();
            }
            update.needs_draining_node |= target.is_needed_again(is_selected);
            if target.must_log(health) {
                update.changed += 1;
                if update.changed <= LOGGED_MAX {
                    update.logged.push(target.node_health(strict, split, config));
                }
            }
        }
        self.protect_from_skew(&mut table, now);
        // The new table is counted first, or an endpoint that is in both would seem unused for a moment.
        table.connected_endpoints().for_each(|endpoint| endpoint.enter_table());
        let ignores_split = table.ignores_split;
        let before = self.table.swap(Arc::new(table));
        update.ignores_split = (ignores_split != before.ignores_split).then_some(ignores_split);
        let removed = before.connected_endpoints().filter(|endpoint| endpoint.leave_table());
        update.has_removed_endpoint = removed.count() > 0;
        // Releases the earlier ones: the next report may come much later.
        self.has_settled();
        self.replaced.push(before);
        if self.targets.values().any(Target::is_ejected) {
            self.review_ejections(now);
        }
        Some(update)
    }

    fn prepare_history(&self, table: &mut Table, candidates: &[Candidate<'_>]) {
        // The record of an expired node outlasts its version by a day.
        let present = self.targets.values().filter(|target| !target.is_lost());
        table.replay = ReplayRule::new(&self.policy.rollout, present.map(|target| &target.node.metadata));
        let mut sample = self.table.history.lock();
        if let Some(rule) = &table.replay {
            sample.urls.retain(rule);
        }

        let nodes = self.targets.values().zip(candidates);
        let mut serving = nodes.filter(|(_, node)| !node.is_held() && table.selects(node));
        if self.step.is_none()
            && let Some((target, first)) = serving.next()
            && serving.all(|(_, node)| node.version == first.version)
        {
            sample.paths.set_version(first.version, None);
            table.sole_version = Some(target.version_slot);
        }
    }

    /// Adds skew protection to a table, and schedules a rebuild for the end of its phase.
    fn protect_from_skew(&mut self, table: &mut Table, now: Instant) {
        let current = self.skew.as_ref().and_then(|skew| skew.at(unix_now(), table.has_side(Side::Old)));
        let Some((skew, remaining)) = current else {
            self.skew = None;
            return;
        };
        table.skew = Some(skew);
        self.rebuild_at = self.rebuild_at.into_iter().chain(remaining.map(|remaining| now + remaining)).min();
    }
}

/// What a new table means for one target.
struct Verdict {
    health: Health,
    is_selected: bool,
    /// It has a share, and a healthy online node serves that share.
    has_online_sibling: bool,
}

fn verdicts(table: &Table, candidates: &[Candidate<'_>]) -> Vec<Verdict> {
    let mut served = BTreeSet::new();
    let fit =
        candidates.iter().filter(|node| node.presence == Presence::Online && node.health == Health::Healthy);
    served.extend(fit.filter(|node| table.selects(node)).filter_map(|node| node.position));

    let verdict = |node: &Candidate<'_>| Verdict {
        health: node.health,
        is_selected: table.selects(node),
        has_online_sibling: node.weight > 0
            && node.position.is_some_and(|position| served.contains(&position)),
    };
    candidates.iter().map(verdict).collect()
}

/// The effects of a new table.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the effects are independent")]
pub(in crate::routing) struct TableUpdate {
    namespace: NamespaceName,
    /// An endpoint is in no table any more.
    pub(in crate::routing) has_removed_endpoint: bool,
    /// A draining node begins to serve.
    pub(in crate::routing) needs_draining_node: bool,
    pub(in crate::routing) have_doubts_changed: bool,
    pub(in crate::routing) have_votes_changed: bool,
    /// The number of nodes that have become healthy or unhealthy.
    changed: usize,
    /// The first [`LOGGED_MAX`] of them.
    logged: Vec<NodeHealth>,
    /// The new value of [`Table::ignores_split`], if it has changed.
    ignores_split: Option<bool>,
    /// Checks that were not known to be ineffective before, at most [`LOGGED_MAX`].
    ineffective_checks: Vec<IneffectiveCheck>,
}

impl TableUpdate {
    /// Logs the changes of health and of the split. Must not be called under a lock, because writing the log may block.
    pub(in crate::routing) fn log(&self) {
        let Self { namespace, changed, logged, ignores_split, .. } = self;
        match ignores_split {
            Some(true) => {
                tracing::warn!(%namespace, "no version with a share has a node that can serve: standby nodes serve");
            }
            Some(false) => tracing::info!(%namespace, "the shares of the versions are in effect"),
            None => {}
        }
        for check in &self.ineffective_checks {
            tracing::warn!(%namespace, status = check.status, "{check}");
        }
        for NodeHealth { node, ip, is_healthy, is_ejected, reason, .. } in logged {
            let (node, reason) = (node.host.authority(node.port), reason.as_deref().unwrap_or_default());
            let ip = ip.map(tracing::field::display);
            if *is_ejected {
                tracing::warn!(%namespace, node, ip, reason, "outlier detection has ejected a node");
            } else {
                tracing::info!(%namespace, node, ip, is_healthy, reason, "the health of a node has changed");
            }
        }
        if *changed > logged.len() {
            let others = changed - logged.len();
            tracing::info!(%namespace, others, "the health of more nodes has changed; see /health of the admin API");
        }
    }
}
