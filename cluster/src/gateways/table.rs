//! The gateways that the leader knows. Reads no clock: callers pass the time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::time::Duration;

use kenger_judge::StepReports;
use kenger_state::NodeRecord;
use kenger_types::gateway::{Delay, ForgetOutcome, Gateway, GatewayReport, WithDiagnostics};
use kenger_types::reason::Reason;
use kenger_types::{GatewayName, NamespaceName, ProcessId, Revision};
use tokio::time::Instant;

use super::known::{Known, Source, requests};
use super::message::{Condition, Key, KnownReader, Reader};
use super::rate::Rate;
use super::verdict::Ballot;
use crate::config::millis;

/// Most gateways that report, and most clients that cannot report: every client with a token can become one, and must not
/// take the place of a gateway.
pub(super) const GATEWAYS_MAX: usize = 1_000;

/// A rejected request adds no gateway if this many are rejected, or this many for the same reason, which names the token.
/// So an expired token cannot fill the table.
pub(super) const REJECTED_MAX: usize = GATEWAYS_MAX / 2;
const REJECTED_ALIKE_MAX: usize = 50;

/// A gateway that one member rejects tries the next one. It is not cut off if it was accepted within this time.
const ACCEPTED_WITHIN: Duration = Duration::from_secs(2);

/// A rejected process cannot report that it stops. Its successor replaces it after this time without a request.
const REJECTED_REPLACED_AFTER: Duration = Duration::from_secs(5);

/// A limited token may have this many gateways for each free slot, so that it always leaves some to the others.
const USED_PER_FREE_MAX: usize = 8;

/// Gateways in one part of the list. Each has at most [`REPORT_MAX_BYTES`](kenger_types::limits::REPORT_MAX_BYTES), and
/// members exchange messages of 8 MiB.
const LIST_PART: usize = 6;

/// A gateway is forgotten after this time without a request, accepted or not. Until then it may route by its last revision.
const GATEWAY_FORGOTTEN_AFTER: Duration = Duration::from_secs(600);

/// A client that has polled is forgotten after this time without a request. Perhaps it was a person.
const POLLER_FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

/// A new gateway replaces its earlier process this long after its start. A process that has handed over its sockets and
/// finishes its requests has reported that by then.
const REPLACES_AFTER: Duration = Duration::from_secs(2);

/// Requests from members about a gateway arrive within this time.
const STOPPED_FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

/// Most revisions that are remembered for a client that cannot report, and the time between two of them. Together they
/// cover [`UNREPORTED_REQUESTS_MAX`](super::known::UNREPORTED_REQUESTS_MAX).
const SENT_MAX: usize = 16;
const SENT_INTERVAL: Duration = Duration::from_secs(1);

/// A report about a rollout is used for this time. The leader asks for one each second.
const STEP_REPORT_MAX_AGE: Duration = Duration::from_secs(3);

/// A rollout waits this long for a gateway that has fallen silent.
const STEP_REPORT_MISSED_FOR: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct GatewayTable {
    gateways: BTreeMap<Key, Known>,
    /// Processes that have sent their last report. Notes and reports that come later are ignored.
    stopped: BTreeMap<ProcessId, Instant>,
    /// Processes that used to report until an operator removed them, with the time of the last note. The feed to a dead machine
    /// stays open for minutes, and notes about it must not bring the gateway back.
    forgotten: BTreeMap<ProcessId, Instant>,
}

impl GatewayTable {
    /// Records a report. Returns false if there is no room for another gateway.
    pub(super) fn report(&mut self, report: impl Into<WithDiagnostics<GatewayReport>>, now: Instant) -> bool {
        let report = report.into();
        let key =
            Key { name: report.gateway.clone(), process: Some(report.process), namespaces: BTreeSet::new() };
        if report.stopped {
            self.gateways.remove(&key);
            self.stopped.retain(|_, at| now - *at < STOPPED_FORGOTTEN_AFTER);
            if self.stopped.len() >= GATEWAYS_MAX {
                let oldest = self.stopped.iter().min_by_key(|(_, at)| **at).map(|(process, _)| *process);
                self.stopped.retain(|process, _| Some(*process) != oldest);
            }
            self.stopped.insert(report.process, now);
        }
        if self.stopped.contains_key(&report.process) {
            return true;
        }
        self.remove_predecessors(&report, now);
        if !self.has_room(&key, &report.diagnostics.scope, false, now) {
            return false;
        }
        let requests = requests(&report);
        let mut rate = Rate::new(now, requests);
        match self.gateways.get(&key).map(|known| &known.source) {
            Some(Source::Reports { last, .. }) if report.seq <= last.seq => return true,
            Some(Source::Reports { rate: known, .. }) => rate = *known,
            Some(_) | None => {}
        }
        rate.add(now, requests);
        let known = Known {
            namespaces: report.namespaces.keys().cloned().collect(),
            scope: report.diagnostics.scope.clone(),
            revision: report.revision,
            heard_at: now,
            source: Source::Reports { last: Box::new(report), rate },
            rejected: None,
        };
        self.gateways.insert(key, known);
        true
    }

    /// Removes gateways with the same name that were last heard before this one started, because they have ended. A
    /// gateway with other namespaces is kept, because the token of the new gateway may not be valid for them.
    fn remove_predecessors(&mut self, report: &GatewayReport, now: Instant) {
        let uptime = Duration::from_millis(report.uptime_ms);
        let Some(started) = now.checked_sub(uptime).filter(|_| uptime >= REPLACES_AFTER) else { return };
        let serves = |known: &Known| {
            let mut namespaces = known.namespaces.iter();
            report.namespaces.is_empty()
                || (!known.namespaces.is_empty()
                    && namespaces.all(|name| report.namespaces.contains_key(name)))
        };
        let is_replaced = |known: &Known| match known.rejected {
            // If it runs, its next request brings it back.
            Some((at, _)) => now - at >= REJECTED_REPLACED_AFTER,
            None => known.heard_at < started && serves(known),
        };
        self.gateways.retain(|key, known| {
            key.name != report.gateway || key.process == Some(report.process) || !is_replaced(known)
        });
    }

    /// Records which revision was sent to a client. Ignores gateways that have ever reported: data that was sent to a
    /// frozen or disconnected gateway may not have reached its routing tables.
    pub(super) fn note(&mut self, reader: Reader, now: Instant) {
        let key = reader.key();
        let Reader { namespaces, scope, revision, polls, foreign_cluster, rejection, only_if_known, .. } =
            reader;
        let is_stopped = key.process.is_some_and(|process| self.stopped.contains_key(&process));
        if is_stopped || (only_if_known && !self.contains(&key)) || !self.has_room(&key, &scope, true, now) {
            return;
        }
        if let Some(cause) = rejection {
            let source = Source::Notes { sent: VecDeque::new(), polls, is_repeated: !polls };
            return self.note_rejection(
                key,
                Known::new(namespaces, scope, Revision(0), now, source),
                cause,
                now,
            );
        }
        if let Some(cluster) = foreign_cluster {
            self.gateways
                .insert(key, Known::new(namespaces, scope, Revision(0), now, Source::Foreign(cluster)));
            return;
        }
        if let Some(noted_at) = key.process.and_then(|process| self.forgotten.get_mut(&process)) {
            *noted_at = now;
            return;
        }

        let mut sent = VecDeque::new();
        let mut is_repeated = !polls;
        match self.gateways.get_mut(&key).map(|known| &mut known.source) {
            Some(Source::Reports { .. } | Source::Leader { reports: true, .. }) => return,
            Some(Source::Notes { sent: before, .. }) => {
                sent = std::mem::take(before);
                is_repeated = true;
            }
            Some(Source::Leader { .. } | Source::Foreign(_)) => is_repeated = true,
            None => {}
        }
        if sent.back().is_none_or(|(at, _)| now - *at >= SENT_INTERVAL) {
            sent.push_back((now, revision));
        }
        if sent.len() > SENT_MAX {
            sent.pop_front();
        }
        let source = Source::Notes { sent, polls, is_repeated };
        self.gateways.insert(key, Known::new(namespaces, scope, revision, now, source));
    }

    /// Records that a client is alive, but gets no data. `unknown` describes it if the table does not have it.
    fn note_rejection(&mut self, key: Key, unknown: Known, cause: Reason, now: Instant) {
        if let Some(known) = self.gateways.get_mut(&key) {
            if known.rejected.is_none() && now - known.heard_at < ACCEPTED_WITHIN {
                return;
            }
            if let Source::Notes { is_repeated, .. } = &mut known.source {
                *is_repeated = true;
            }
            known.rejected = Some((now, cause));
            return;
        }

        let causes = || self.gateways.values().filter_map(|known| known.rejected.as_ref());
        let alike = causes().filter(|(_, other)| *other == cause).count();
        if alike < REJECTED_ALIKE_MAX && causes().count() < REJECTED_MAX {
            self.gateways.insert(key, Known { rejected: Some((now, cause)), ..unknown });
        }
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.gateways.contains_key(key)
    }

    /// Removes the processes with this name that have not been heard from for `silent_for`, and with `force` also those
    /// that members reject.
    pub(super) fn forget(
        &mut self,
        name: &GatewayName,
        silent_for: Duration,
        force: bool,
        now: Instant,
    ) -> ForgetOutcome {
        self.expire(now);
        let mut outcome = ForgetOutcome::default();
        self.gateways.retain(|key, known| {
            if key.name != *name {
                return true;
            }
            let is_forced = force && known.rejected.is_some();
            if !is_forced && now - known.seen_at() < silent_for {
                outcome.running += 1;
                return true;
            }

            // A rejected process has no open feed, and notes about it must count if it gets a valid token.
            if !is_forced && known.reports() && self.forgotten.len() < GATEWAYS_MAX {
                self.forgotten.extend(key.process.map(|process| (process, now)));
            }
            outcome.forgotten += 1;
            false
        });
        outcome
    }

    /// Replaces everything by what the leader knows.
    pub(super) fn adopt(&mut self, readers: &[KnownReader], now: Instant) {
        let ago = |ms| now.checked_sub(Duration::from_millis(ms)).unwrap_or(now);
        let adopted = readers.iter().take(2 * GATEWAYS_MAX).map(|known| {
            let Reader { namespaces, scope, revision, polls, foreign_cluster, rejection, .. } =
                known.reader.clone();
            let source =
                foreign_cluster.map_or(Source::Leader { polls, reports: known.reports }, Source::Foreign);
            let rejected = rejection.map(|cause| (ago(known.rejected_ms_ago), cause));
            let heard_at = ago(known.heard_ms_ago);
            (known.reader.key(), Known { namespaces, scope, revision, heard_at, source, rejected })
        });
        self.gateways = adopted.collect();
    }

    /// Returns the gateways for [`GatewayTable::adopt`].
    pub(super) fn known(&mut self, now: Instant) -> Vec<KnownReader> {
        self.expire(now);
        let counted = self.gateways.iter().filter(|(_, known)| known.is_gateway());
        let reader = |(key, known): (&Key, &Known)| KnownReader {
            reader: Reader {
                name: key.name.clone(),
                process: key.process,
                namespaces: known.namespaces.clone(),
                scope: known.scope.clone(),
                revision: known.revision,
                polls: known.polls(),
                foreign_cluster: known.foreign_cluster(),
                rejection: known.rejected.as_ref().map(|(_, cause)| cause.clone()),
                only_if_known: false,
            },
            reports: known.reports(),
            heard_ms_ago: millis(now - known.heard_at),
            rejected_ms_ago: millis(now - known.seen_at()),
        };
        counted.map(reader).collect()
    }

    /// Lists some gateways, those after this one. If there are more, returns the last one, too. `newest` is the revision of
    /// the registry.
    pub(super) fn list(
        &mut self,
        after: Option<&Key>,
        newest: Revision,
        now: Instant,
    ) -> (Vec<WithDiagnostics<Gateway>>, Option<Key>) {
        self.expire(now);
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest =
            self.gateways.range((start, Bound::Unbounded)).filter(|(_, known)| known.is_gateway()).peekable();
        let (mut gateways, mut last) = (Vec::new(), None);
        while let Some((key, known)) = rest.next_if(|_| gateways.len() < LIST_PART) {
            let mut gateway = WithDiagnostics::from(known.view(&key.name, newest, now));
            gateway.diagnostics = known.diagnostics(now);
            gateways.push(gateway);
            last = Some(key);
        }
        let has_more = rest.peek().is_some();
        (gateways, last.filter(|_| has_more).cloned())
    }

    /// Returns the number of gateways that meet the condition, and the other gateways.
    pub(super) fn delays(&mut self, condition: &Condition, now: Instant) -> (u64, Vec<Delay>) {
        self.expire(now);
        let (mut done, mut delays) = (0, Vec::new());
        let may_count = |known: &Known| match &condition.namespace {
            Some(name) => known.scope.contains(name),
            None => !condition.is_for_routes,
        };
        if [true, false].into_iter().any(|is_noted| self.is_full_for(may_count, is_noted)) {
            let reason = format!("there may be more than the {GATEWAYS_MAX} that the registry knows");
            delays.push(Delay { gateway: GatewayName::lossy("further gateways"), reason });
        }
        for (Key { name, .. }, known) in &self.gateways {
            if !known.is_gateway() || !known.counts_for(condition) {
                continue;
            }
            match known.delay(name, condition, now) {
                Some(reason) => delays.push(Delay { gateway: name.clone(), reason }),
                None => done += 1,
            }
        }
        (done, delays)
    }

    /// Returns true if the registry has heard from each gateway that reports since this time.
    pub(super) fn have_all_reported_since(&self, since: Instant) -> bool {
        let mut reporting =
            self.gateways.values().filter(|known| matches!(known.source, Source::Reports { .. }));
        reporting.all(|known| known.heard_at >= since || known.is_silent(since))
    }

    /// Returns whether all gateways that serve a silent node's namespace have lost the node; `None` if there are none.
    pub(super) fn is_lost(&self, node: &NodeRecord) -> Option<bool> {
        let has_lost = |known: &Known| match &known.source {
            Source::Reports { last, .. } => {
                last.revision >= node.mod_revision && last.diagnostics.lost_nodes.contains(&node.id)
            }
            _ => false,
        };
        // A gateway that may not report checks the node, too, and may still use it. Pollers check nothing.
        let serving = self.gateways.values().filter(|known| {
            if known.reports() {
                known.namespaces.contains(&node.ns)
            } else {
                !known.polls() && known.serves(Some(&node.ns))
            }
        });
        serving.map(has_lost).reduce(|all, next| all && next)
    }

    /// Returns the votes of the gateways whose last report is current.
    pub(super) fn ballots(&self, now: Instant) -> Vec<Ballot<'_>> {
        let current =
            self.gateways.values().filter(|known| !known.is_silent(now) && known.rejected.is_none());
        current.filter_map(Known::ballot).collect()
    }

    /// Returns the reports about the rollout of a namespace.
    pub(super) fn step_reports(&self, namespace: &NamespaceName, now: Instant) -> StepReports {
        let mut reports = StepReports::default();
        for known in
            self.gateways.values().filter(|known| known.is_gateway() && known.serves(Some(namespace)))
        {
            let last = match &known.source {
                Source::Reports { last, .. } if now - known.heard_at < STEP_REPORT_MAX_AGE => last,
                Source::Reports { .. } | Source::Leader { reports: true, .. } => {
                    let is_missed = now - known.heard_at < STEP_REPORT_MISSED_FOR;
                    reports.silent += u32::from(is_missed);
                    continue;
                }
                Source::Notes { .. } | Source::Leader { .. } | Source::Foreign(_) => {
                    reports.unable += 1;
                    continue;
                }
            };
            let step = last.diagnostics.rollouts.get(namespace);
            if step.is_none() && last.diagnostics.omitted.rollouts > 0 {
                reports.silent += 1;
                continue;
            }

            reports.reporting += 1;
            for node in last.nodes.iter().filter(|node| node.problem.is_some()) {
                *reports.unhealthy.entry(node.id).or_default() += 1;
            }
            reports.steps.extend(step.map(|step| (last.process, step.clone())));
        }
        reports
    }

    /// Returns true if this gateway is known, or another one of its kind can be added.
    fn has_room(&mut self, key: &Key, scope: &BTreeSet<NamespaceName>, is_noted: bool, now: Instant) -> bool {
        if self.gateways.contains_key(key) || self.gateways.len() < GATEWAYS_MAX / 2 {
            return true;
        }
        self.expire(now);
        !self.is_full_for(|known| known.scope == *scope, is_noted)
    }

    /// Returns true if the table is full, or the gateways with a limited token that `is_own` selects have used up their share.
    fn is_full_for(&self, is_own: impl Fn(&Known) -> bool, is_noted: bool) -> bool {
        let free = GATEWAYS_MAX.saturating_sub(self.of_kind(is_noted).count());
        let own = self.of_kind(is_noted).filter(|known| !known.scope.is_empty() && is_own(known));
        own.count() >= free * USED_PER_FREE_MAX
    }

    fn of_kind(&self, is_noted: bool) -> impl Iterator<Item = &Known> {
        self.gateways.values().filter(move |known| known.reports() != is_noted)
    }

    fn expire(&mut self, now: Instant) {
        self.forgotten.retain(|_, noted_at| now - *noted_at < GATEWAY_FORGOTTEN_AFTER);
        self.gateways.retain(|_, known| {
            let limit = if known.polls() { POLLER_FORGOTTEN_AFTER } else { GATEWAY_FORGOTTEN_AFTER };
            now - known.seen_at() < limit
        });
    }
}

#[cfg(test)]
mod tests;
