//! Checks rollouts: a new version gets no more requests than was decided, and each decision follows from the requests
//! that were sent.
//!
//! Uses the rollouts in the feed, the requests sent through gateways, and the versions of the nodes that answered. The
//! workloads never replace or promote a rollout. In doubt a decision counts as correct. Catches the mutants
//! `repeat-decisions`, `count-reports-twice`, `no-cap`, `equal-traffic`, `advance-unseen` and `no-way-back`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kenger_types::feed::Change;
use kenger_types::rollout::{ANSWERS_MIN, Rollout, RolloutState};
use kenger_types::rollout_plan::STEP_SUCCESSES_MIN;
use kenger_types::{NodeStatus, Share};

use super::finding::{Checker, Finding, FindingBuilder, Problem, ms};
use crate::history::{Event, Micros, ParsedHistory, RevisionTimes};

const SECOND: Micros = 1_000_000;
/// After this time, gateways route by a new share. The promise is 50 ms for 99 of 100 changes.
const SETTLED_AFTER: Micros = SECOND;
/// After a fault, gateways may take this long to follow the feed again.
const RECONNECTED_AFTER: Micros = 2 * SECOND;
/// A version that fails only for this time must not be rolled back: four seconds must bring evidence.
const HICCUP_MAX: Micros = 2 * SECOND;
/// A version that fails most requests must be rolled back within this time.
const ROLLED_BACK_WITHIN: Micros = 15 * SECOND;
/// A version that fails must have got this many requests.
const FAILURES_MIN: usize = 50;
/// Requests are divided at random, so the number that a version gets differs by a few standard deviations.
const DEVIATIONS_MAX: f64 = 5.0;
/// A new version may fail this many times as often as the old one.
const TOLERATED: f64 = 2.0;
/// If a node does not answer, gateways send the request to another one, and count both. So this part of the requests, and a few
/// more, may have been counted twice.
const COUNTED_TWICE_PART: u64 = 4;
const COUNTED_TWICE_MIN: u64 = 20;

pub(super) struct Rollouts;

impl Checker for Rollouts {
    fn name(&self) -> &'static str {
        "rollouts"
    }

    fn rules(&self) -> &'static [&'static str] {
        &[
            "second_rollout",
            "wrong_step",
            "above_share",
            "advanced_early",
            "miscounted",
            "wrongly_rolled_back",
            "no_way_back",
            "late",
        ]
    }

    fn check(&self, history: &ParsedHistory<'_>) -> Finding {
        let mut finding = FindingBuilder::new(self);
        let services = services(history);
        let moments = || services.values().flat_map(|service| &service.moments);
        if moments().next().is_none() {
            return finding.finish();
        }
        finding.applies();
        for (namespace, service) in &services {
            let covered = history.covered(namespace);
            for (before, after) in service.moments.iter().zip(service.moments.iter().skip(1)) {
                let has = |(from, to): &(u64, u64)| *from <= before.revision && after.revision <= *to;
                if covered.iter().any(has) {
                    service.check_change(history, before, after, &mut finding);
                }
            }
            service.check_shares(history, &mut finding);
            service.check_failing(history, &mut finding);
        }
        for state in [RolloutState::Done, RolloutState::RolledBack] {
            let count = moments().filter(|moment| moment.rollout.state == state).count();
            finding.figure(&state.to_string(), count as u64);
        }
        finding.finish()
    }
}

/// A rollout after one of its changes.
struct Moment {
    revision: u64,
    /// The index of the feed record.
    index: usize,
    /// The change was committed between these times.
    earliest: Micros,
    latest: Micros,
    rollout: Arc<Rollout>,
}

/// The answer of a node to a request.
struct Answer {
    called: Micros,
    returned: Micros,
    version: String,
    has_failed: bool,
}

/// The rollouts of a namespace, and the requests meanwhile.
#[derive(Default)]
struct Service {
    moments: Vec<Moment>,
    answers: Vec<Answer>,
    /// The nodes of each version, by their addresses.
    nodes: BTreeMap<String, BTreeMap<String, Vec<Presence>>>,
}

/// A node is online or not from a revision on, which was committed before `latest`.
struct Presence {
    revision: u64,
    latest: Micros,
    is_online: bool,
}

/// Returns all services by their namespaces.
fn services(history: &ParsedHistory<'_>) -> BTreeMap<String, Service> {
    let times = RevisionTimes::of(history);
    let mut services: BTreeMap<String, Service> = BTreeMap::new();
    let mut version_of: BTreeMap<String, (String, String)> = BTreeMap::new();
    // After a restore, all watchers may learn of a node from a snapshot.
    for received in history.streams.iter().flat_map(|stream| &stream.events) {
        let Event::Snapshot(snapshot) = &received.event else { continue };
        version_of.extend(snapshot.nodes.iter().map(|node| {
            let version = node.metadata.version().unwrap_or_default().to_owned();
            (format!("{}:{}", node.host, node.port), (node.ns.to_string(), version))
        }));
    }

    for (revision, received) in &history.revisions {
        let latest = times.latest(*revision);
        // Without a fault, a watcher receives a change soon after its commit.
        let is_disturbed = history.has_fault(latest.saturating_sub(RECONNECTED_AFTER), latest);
        let soon = if is_disturbed { 0 } else { latest.saturating_sub(SETTLED_AFTER) };
        let earliest = times.earliest(*revision).max(soon);
        for change in &received.event.changes {
            match change {
                Change::NamespacePut { namespace } => {
                    let Some(rollout) = namespace.rollout.clone() else { continue };
                    let moment =
                        Moment { revision: *revision, index: received.index, earliest, latest, rollout };
                    services.entry(namespace.name.to_string()).or_default().moments.push(moment);
                }
                Change::NodePut { node, .. } => {
                    let (ns, name) = (node.ns.to_string(), format!("{}:{}", node.host, node.port));
                    let version = node.metadata.version().unwrap_or_default().to_owned();
                    let nodes = services.entry(ns.clone()).or_default().nodes.entry(version.clone());
                    let is_online = node.status == NodeStatus::Online;
                    let changes = nodes.or_default().entry(name.clone()).or_default();
                    changes.push(Presence { revision: *revision, latest, is_online });
                    version_of.insert(name, (ns, version));
                }
                Change::NodeDeleted { host, port, .. } => {
                    let name = format!("{host}:{port}");
                    let Some((ns, version)) = version_of.get(&name) else { continue };
                    let nodes = services.get_mut(ns).and_then(|service| service.nodes.get_mut(version));
                    let changes = nodes.and_then(|nodes| nodes.get_mut(&name));
                    if let Some(changes) = changes {
                        changes.push(Presence { revision: *revision, latest, is_online: false });
                    }
                }
                Change::NamespaceDeleted { .. } => {}
            }
        }
    }
    for (_, request) in &history.proxied {
        // A request belongs to the version that got it first, even if a retry succeeded.
        let first = request.failed_on.as_ref().or(request.node.as_ref());
        let Some((ns, version)) = first.and_then(|node| version_of.get(node)) else {
            continue;
        };
        services.entry(ns.clone()).or_default().answers.push(Answer {
            called: request.called,
            returned: request.returned,
            version: version.clone(),
            has_failed: request.failed_on.is_some() || request.status.is_none_or(|status| status >= 500),
        });
    }
    services
}

impl Service {
    /// Returns the answers that a version may have given between two times.
    fn answers(&self, version: &str, from: Micros, until: Micros) -> impl Iterator<Item = &Answer> {
        let is_within = move |it: &&Answer| it.returned >= from && it.called <= until;
        self.answers.iter().filter(is_within).filter(move |answer| answer.version == version)
    }

    /// Returns whether one node of the version was online from one revision to another.
    fn is_online(&self, version: &str, from: u64, to: u64) -> bool {
        let mut nodes = self.nodes.get(version).into_iter().flat_map(BTreeMap::values);
        nodes.any(|changes| {
            let before = changes.iter().rev().find(|change| change.revision <= from);
            let meanwhile = changes.iter().filter(|change| (from + 1..=to).contains(&change.revision));
            before.into_iter().chain(meanwhile).all(|change| change.is_online) && before.is_some()
        })
    }

    /// Returns whether all nodes of the version had been offline for a while at this moment.
    fn is_gone(&self, version: &str, moment: &Moment) -> bool {
        let mut nodes = self.nodes.get(version).into_iter().flat_map(BTreeMap::values);
        nodes.all(|changes| {
            let last = changes.iter().rev().find(|change| change.revision <= moment.revision);
            last.is_none_or(|last| !last.is_online && last.latest + SETTLED_AFTER < moment.earliest)
        })
    }

    /// Returns the first moment of the step.
    fn begin_of_step(&self, moment: &Moment) -> &Moment {
        let is_same =
            |it: &&Moment| (it.rollout.id, it.rollout.step) == (moment.rollout.id, moment.rollout.step);
        self.moments.iter().find(is_same).unwrap_or(&self.moments[0])
    }

    fn check_change(
        &self,
        history: &ParsedHistory<'_>,
        before: &Moment,
        after: &Moment,
        finding: &mut FindingBuilder,
    ) {
        let (old, new) = (&before.rollout, &after.rollout);
        let mut invalid = |rule, what| {
            finding.invalid(Problem::new(rule, what).at(after.latest).shown_by([before.index, after.index]));
        };
        if old.id != new.id {
            if old.state.is_active() {
                invalid("second_rollout", format!("a rollout of {} began during that of {}", new.to, old.to));
            }
            return;
        }
        let is_next = old.state.is_active() && (old.step..=old.step + 1).contains(&new.step);
        if **old != **new && (!is_next || !has_planned_share(new, old)) {
            let (to, from) = (position(new), position(old));
            return invalid("wrong_step", format!("the rollout of {} went from {from} to {to}", new.to));
        }
        let begin = self.begin_of_step(before).earliest;
        let answers = |version: &str| self.answers(version, begin, after.latest).count() as u64;
        let (by_new, by_old) = (answers(new.to.as_str()), answers(new.from.as_str()));
        let has_advanced = old.step > 0 && (new.step > old.step || new.state == RolloutState::Done);
        let successes =
            self.answers(new.to.as_str(), begin, after.latest).filter(|it| !it.has_failed).count() as u64;
        let successes_min = if old.is_last_step() { ANSWERS_MIN } else { STEP_SUCCESSES_MIN };
        if has_advanced && successes < successes_min {
            let what = format!(
                "{} went from {} to {} after {successes} successes",
                new.to,
                position(old),
                position(new)
            );
            invalid("advanced_early", what);
        }
        let counted = new.evidence.canary.requests + new.evidence.stable.requests;
        let sent = by_new + by_old;
        if old.evidence != new.evidence && counted > sent + sent / COUNTED_TWICE_PART + COUNTED_TWICE_MIN {
            invalid("miscounted", format!("a decision is based on {counted} requests, but {sent} were sent"));
        }
        if new.state == RolloutState::RolledBack {
            // Gateways keep using a stable version that only lacks heartbeats.
            let old_serves = self.answers(new.from.as_str(), after.earliest, after.latest).next().is_some();
            if self.is_gone(new.from.as_str(), after) && !old_serves {
                let what = format!("{} was rolled back, but {} had no node", new.to, new.from);
                invalid("no_way_back", what);
            }
            if let Some(why) = self.innocence(history, after) {
                invalid("wrongly_rolled_back", format!("{} was rolled back, but {why}", new.to));
            }
        }
    }

    /// Returns why a version must not have been rolled back.
    fn innocence(&self, history: &ParsedHistory<'_>, end: &Moment) -> Option<String> {
        let Rollout { id, from, to, .. } = &*end.rollout;
        let begin = self.moments.iter().find(|moment| moment.rollout.id == *id)?.earliest;
        let rate = |version: &str| {
            let all = self.answers(version, begin, end.latest).count();
            let failed = self.answers(version, begin, end.latest).filter(|answer| answer.has_failed).count();
            failed as f64 / all.max(1) as f64
        };
        let (new, old) = (rate(to.as_str()), rate(from.as_str()));
        if new <= TOLERATED * old {
            return Some(format!(
                "{:.1}% of its answers failed, and {:.1}% of {from}",
                new * 100.0,
                old * 100.0
            ));
        }
        let mut failures = self.answers(to.as_str(), begin, end.latest).filter(|answer| answer.has_failed);
        let first = failures.next()?;
        let time = failures.last().unwrap_or(first).returned - first.called;
        // A new leader learns sums, and cannot know how long it took.
        let is_disturbed = history.has_fault(first.called, end.latest);
        (time < HICCUP_MAX && !is_disturbed).then(|| format!("it failed only for {}", ms(time)))
    }

    /// While a share is in force, the new version gets no more than that, unless no other can serve.
    fn check_shares(&self, history: &ParsedHistory<'_>, finding: &mut FindingBuilder) {
        for (at, moment) in self.moments.iter().enumerate() {
            let next = self.moments.get(at + 1);
            let (from, until) =
                (moment.latest.saturating_add(SETTLED_AFTER), next.map_or(history.end, |next| next.earliest));
            let Rollout { from: old, to: new, share, .. } = &*moment.rollout;
            let last_revision = next.map_or(u64::MAX - 1, |next| next.revision);
            if from >= until
                || history.has_fault(moment.earliest.saturating_sub(RECONNECTED_AFTER), until)
                || !self.is_online(old.as_str(), moment.revision, last_revision)
            {
                continue;
            }
            let within = |version: &str| {
                let answers = self.answers(version, from, until);
                answers.filter(|it| it.called >= from && it.returned <= until).count() as f64
            };
            let (by_new, by_old) = (within(new.as_str()), within(old.as_str()));
            let (all, share) = (by_new + by_old, f64::from(share.get()) / f64::from(Share::ALL.get()));
            let expected = all * share;
            if by_new > expected + DEVIATIONS_MAX * (expected * (1.0 - share)).sqrt() {
                let what =
                    format!("{new} got {by_new} of {all} requests, with a share of {}", moment.rollout.share);
                finding.invalid(Problem::new("above_share", what).at(until).shown_by([moment.index]));
            }
        }
    }

    /// A version that fails most requests loses its share.
    fn check_failing(&self, history: &ParsedHistory<'_>, finding: &mut FindingBuilder) {
        for (at, moment) in self.moments.iter().enumerate() {
            let Rollout { id, from, to, state, .. } = &*moment.rollout;
            let ended =
                self.moments[at..].iter().find(|it| it.rollout.id != *id || !it.rollout.state.is_active());
            let (end, last_revision) =
                ended.map_or((history.end, u64::MAX - 1), |it| (it.latest, it.revision));
            let mut failures =
                self.answers(to.as_str(), moment.latest, end).filter(|answer| answer.has_failed);
            let Some(first) = failures.next().filter(|_| state.is_active()) else { continue };
            let limit = first.called + ROLLED_BACK_WITHIN;
            let answers = self.answers(to.as_str(), first.called, limit).count();
            let failed = 1 + failures.filter(|answer| answer.called <= limit).count();
            if end > limit
                && failed >= FAILURES_MIN
                && 2 * failed > answers
                && self.is_online(from.as_str(), moment.revision, last_revision)
                && !history.has_fault(first.called.saturating_sub(RECONNECTED_AFTER), limit)
            {
                let what = format!("{to} failed {failed} of {answers} requests, and kept its share");
                finding.invalid(Problem::new("late", what).at(limit).shown_by([moment.index]));
            }
        }
    }
}

/// Returns whether the rollout has the share of its step. In the last one, the old version keeps a part at first.
fn has_planned_share(rollout: &Rollout, before: &Rollout) -> bool {
    let planned = rollout.steps.share(rollout.step).unwrap_or(Share::NONE);
    match rollout.state {
        RolloutState::RolledBack | RolloutState::Aborted => rollout.share == Share::NONE,
        RolloutState::Done => rollout.share == Share::ALL,
        _ if before.is_last_step() => [before.share, Share::ALL].contains(&rollout.share),
        _ if rollout.is_last_step() => (Share::percent(75)..Share::ALL).contains(&rollout.share),
        _ => rollout.share == planned,
    }
}

fn position(rollout: &Rollout) -> String {
    format!("{:?} at step {} with {}", rollout.state.to_string(), rollout.step, rollout.share)
}
