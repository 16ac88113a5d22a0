//! Checks the change feed: revisions come in order, each once and complete, without a gap, also after a
//! watcher resumes; all watchers receive the same; at the end each has received everything; and nothing is
//! reported that was not committed.
//!
//! Uses all feed events, registrations with their outcomes, and the members' final states. The verdict is never
//! *unknown*. Catches the mutants `resume-skips-one` and `drop-oldest`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use kenger_types::ClusterId;
use kenger_types::feed::{Change, ChangeEvent, NodeCause};

use super::finding::{Checker, Finding, FindingBuilder, Problem};
use crate::history::{
    Action, BATCHES, CONFIG_WRITERS, Event, FeedRevision, Outcome, ParsedHistory, Stream, StreamEvent,
    TEMPORARY_WATCHERS_FROM, value_of,
};

pub(super) struct Feed;

impl Checker for Feed {
    fn name(&self) -> &'static str {
        "feed"
    }

    fn rules(&self) -> &'static [&'static str] {
        &[
            "unreadable",
            "wrong_id",
            "other_cluster",
            "wrong_first_event",
            "wrong_resume",
            "went_back",
            "gap",
            "repeated",
            "empty_change",
            "filter_ignored",
            "after_end",
            "split_revision",
            "differs",
            "uncommitted",
            "incomplete",
        ]
    }

    fn check(&self, history: &ParsedHistory<'_>) -> Finding {
        let mut finding = FindingBuilder::new(self);
        if !history.streams.is_empty() {
            finding.applies();
        }
        let changes_config = history.run.nemeses.iter().any(|name| CONFIG_WRITERS.contains(&name.as_str()))
            || history.run.workloads.iter().any(|name| name == BATCHES);
        let (mut cluster, related) = (None, related_clusters(history));
        let mut cursors: HashMap<u32, u64> = HashMap::new();
        for stream in &history.streams {
            let mut reader = Reader {
                stream,
                changes_config,
                revisions: &history.revisions,
                cursor: stream.after,
                finding: &mut finding,
            };
            reader.check_resume(cursors.get(&stream.watcher).copied());
            for (place, event) in stream.events.iter().enumerate() {
                reader.check_cluster(event, &mut cluster, &related);
                reader.check_event(place, event);
            }
            cursors.extend(reader.cursor.map(|cursor| (stream.watcher, cursor)));
        }
        uncommitted(history, &mut finding);
        incomplete(history, &mut finding);
        finding.figure("streams", history.streams.len() as u64);
        finding.figure("revisions", history.revisions.len() as u64);
        finding.finish()
    }
}

/// Returns all clusters of which one has replaced the others. Subscribers follow from one to the next.
fn related_clusters(history: &ParsedHistory<'_>) -> BTreeSet<ClusterId> {
    let events = history.streams.iter().flat_map(|stream| &stream.events);
    let related = events.filter_map(|event| match &event.event {
        Event::Snapshot(snapshot) if !snapshot.replaces.is_empty() => {
            Some(snapshot.replaces.iter().copied().chain([snapshot.cluster_id]))
        }
        _ => None,
    });
    related.flatten().collect()
}

/// Follows one stream.
struct Reader<'a> {
    stream: &'a Stream<'a>,
    revisions: &'a BTreeMap<u64, FeedRevision>,
    /// The watcher has received everything up to this revision.
    cursor: Option<u64>,
    /// The run changes the configuration, which causes empty events (invariant 17).
    changes_config: bool,
    finding: &'a mut FindingBuilder,
}

impl Reader<'_> {
    fn invalid(&mut self, rule: &str, event: &StreamEvent, what: &str) {
        let Stream { watcher, member, .. } = self.stream;
        let what = format!("watcher {watcher} at member {member}: {what}");
        let problem = Problem::new(rule, what).at(event.at);
        self.finding.invalid(problem.shown_by([self.stream.opened, event.index]));
    }

    /// A watcher must not resume after a revision that it has not received. `cursor` is where its last stream
    /// ended.
    fn check_resume(&mut self, cursor: Option<u64>) {
        let Some(first) = self.stream.events.first() else { return };
        if let (Some(after), Some(cursor)) = (self.stream.after, cursor)
            && after > cursor
            && !matches!(first.event, Event::Snapshot(_))
        {
            self.invalid("gap", first, &format!("it resumed after {after}, but had only received {cursor}"));
        }
    }

    fn check_cluster(
        &mut self,
        event: &StreamEvent,
        cluster: &mut Option<ClusterId>,
        related: &BTreeSet<ClusterId>,
    ) {
        let id = match &event.event {
            Event::Snapshot(snapshot) => snapshot.cluster_id,
            Event::Bookmark(bookmark) => bookmark.cluster_id,
            Event::Leader(leader) => leader.cluster_id,
            Event::Change(_) | Event::Unreadable(_) => return,
        };
        let first = *cluster.get_or_insert(id);
        if first != id && !(related.contains(&first) && related.contains(&id)) {
            self.invalid("other_cluster", event, &format!("cluster {id} after {first}"));
        }
    }

    fn check_event(&mut self, place: usize, event: &StreamEvent) {
        let before = place.checked_sub(1).map(|before| &self.stream.events[before].event);
        if matches!(before, Some(Event::Leader(_))) {
            self.invalid("after_end", event, "an event came after the end of the stream");
        }
        let revision = match &event.event {
            Event::Unreadable(error) => return self.invalid("unreadable", event, error),
            Event::Leader(_) => return,
            Event::Snapshot(snapshot) => snapshot.revision.0,
            Event::Change(change) => change.revision.0,
            Event::Bookmark(bookmark) => bookmark.revision.0,
        };
        if event.id != Some(revision) {
            self.invalid("wrong_id", event, &format!("revision {revision} has the id {:?}", event.id));
        }
        match &event.event {
            Event::Snapshot(_) => self.check_snapshot(place, event, revision),
            Event::Change(change) => self.check_change(place, event, change),
            _ => self.check_bookmark(place, event, revision),
        }
        self.cursor = Some(revision);
    }

    fn check_snapshot(&mut self, place: usize, event: &StreamEvent, revision: u64) {
        if let Some(cursor) = self.cursor.filter(|cursor| *cursor > revision) {
            let rule = if place == 0 { "wrong_resume" } else { "went_back" };
            self.invalid(rule, event, &format!("a snapshot of revision {revision} after {cursor}"));
        }
    }

    fn check_bookmark(&mut self, place: usize, event: &StreamEvent, revision: u64) {
        let Some(cursor) = self.cursor else {
            let what = "the first event of a new subscription is a bookmark, not a snapshot";
            return self.invalid("wrong_first_event", event, what);
        };
        if revision < cursor {
            let rule = if place == 0 { "wrong_resume" } else { "went_back" };
            self.invalid(rule, event, &format!("a bookmark of revision {revision} after {cursor}"));
        } else if let Some(missed) = self.first_missed(cursor, revision + 1) {
            let rule = if place == 0 { "wrong_resume" } else { "gap" };
            self.invalid(rule, event, &format!("a bookmark of revision {revision} skips {missed}"));
        }
    }

    fn check_change(&mut self, place: usize, event: &StreamEvent, change: &Arc<ChangeEvent>) {
        let revision = change.revision.0;
        if place == 0 {
            let what = "the first event is a change, which does not name the cluster";
            self.invalid("wrong_first_event", event, what);
        }
        if change.changes.is_empty() && !self.changes_config {
            self.invalid("empty_change", event, &format!("revision {revision} has no changes"));
        }
        match self.cursor {
            Some(cursor) if revision <= cursor => {
                self.invalid("repeated", event, &format!("revision {revision} after {cursor}"));
            }
            Some(cursor) => {
                if let Some(missed) = self.first_missed(cursor, revision) {
                    let what = format!("revision {revision} after {cursor}: {missed} is missing");
                    self.invalid("gap", event, &what);
                }
            }
            None => {}
        }
        if change.changes.iter().any(|change| !self.stream.wants(change.namespace().as_str())) {
            let what = format!("revision {revision} has changes that the filter excludes");
            self.invalid("filter_ignored", event, &what);
        }
        self.compare(event, change);
    }

    /// Returns the first revision between `after` and `before` that the watcher should have received.
    fn first_missed(&self, after: u64, before: u64) -> Option<u64> {
        if self.stream.namespaces.is_empty() {
            return (after + 1 < before).then_some(after + 1);
        }
        if after + 1 >= before {
            return None;
        }
        let mut between = self.revisions.range(after + 1..before);
        between.find(|(_, revision)| is_wanted(self.stream, revision)).map(|(revision, _)| *revision)
    }

    /// Compares the event with what other watchers received of the same revision.
    fn compare(&mut self, event: &StreamEvent, change: &Arc<ChangeEvent>) {
        // A revision is complete if a watcher without a filter has received it.
        let complete = self.revisions.get(&change.revision.0).filter(|revision| revision.is_complete);
        let Some(complete) = complete.filter(|revision| !Arc::ptr_eq(&revision.event, change)) else {
            return;
        };
        let wanted = |change: &&Change| self.stream.wants(change.namespace().as_str());
        let expected: Vec<&Change> = complete.event.changes.iter().filter(wanted).collect();
        let found: Vec<&Change> = change.changes.iter().collect();
        if expected == found {
            return;
        }
        let is_part = |part: &[&Change], whole: &[&Change]| part.iter().all(|change| whole.contains(change));
        let is_split = is_part(&found, &expected) || is_part(&expected, &found);
        let rule = if is_split { "split_revision" } else { "differs" };
        let what = format!("revision {} is {found:?}, and {expected:?} for another watcher", change.revision);
        self.invalid(rule, event, &what);
    }
}

fn is_wanted(stream: &Stream<'_>, revision: &FeedRevision) -> bool {
    revision.event.changes.iter().any(|change| stream.wants(change.namespace().as_str()))
}

/// Finds revisions that the members do not have at the end, and registrations that the feed reports although
/// they were refused, or before they were requested.
fn uncommitted(history: &ParsedHistory<'_>, finding: &mut FindingBuilder) {
    let requested: HashMap<u64, _> = history
        .operations
        .iter()
        .filter_map(|(index, operation)| match operation.action {
            Action::Register { value, .. } => Some((value, (*index, *operation))),
            _ => None,
        })
        .collect();
    let last = history.final_state().map(|(_, state)| state);
    for (revision, received) in &history.revisions {
        // A revision that a watcher received later may be newer than the final state.
        if let Some(last) = last.filter(|last| last.revision < *revision && received.seen <= last.asked) {
            let what = format!("the feed has revision {revision}, and the members end at {}", last.revision);
            finding.invalid(Problem::new("uncommitted", what).at(received.seen).shown_by([received.index]));
        }
        for change in &received.event.changes {
            let Change::NodePut { cause: NodeCause::Registered, node } = change else { continue };
            let Some((index, operation)) = value_of(node).and_then(|value| requested.get(&value)) else {
                continue;
            };
            let why = match operation.outcome {
                Outcome::NotDone { .. } | Outcome::Rejected(_) => "which was refused",
                _ if received.seen < operation.called => "before it was requested",
                _ => continue,
            };
            let what = format!("revision {revision} reports {:?}, {why}", operation.action);
            let problem = Problem::new("uncommitted", what).of(&operation.key).at(received.seen);
            finding.invalid(problem.shown_by([*index, received.index]));
        }
    }
}

/// Finds watchers that have not received every revision that their filter lets through. Temporary watchers belong to
/// a fault and end with it, so they are skipped.
fn incomplete(history: &ParsedHistory<'_>, finding: &mut FindingBuilder) {
    let Some((index, last)) = history.final_state() else { return };
    let mut cursors: BTreeMap<u32, (&Stream<'_>, Option<u64>)> = BTreeMap::new();
    for stream in history.streams.iter().filter(|stream| stream.watcher < TEMPORARY_WATCHERS_FROM) {
        let reached = stream.events.iter().rev().find_map(|event| match &event.event {
            Event::Snapshot(snapshot) => Some(snapshot.revision.0),
            Event::Change(change) => Some(change.revision.0),
            Event::Bookmark(bookmark) => Some(bookmark.revision.0),
            Event::Leader(_) | Event::Unreadable(_) => None,
        });
        let before = cursors.get(&stream.watcher).and_then(|(_, cursor)| *cursor);
        cursors.insert(stream.watcher, (stream, reached.or(before)));
    }
    for (watcher, (stream, cursor)) in cursors {
        let newest = if stream.namespaces.is_empty() {
            last.revision
        } else {
            let mut revisions = history.revisions.range(..=last.revision).rev();
            revisions.find(|(_, revision)| is_wanted(stream, revision)).map_or(0, |(revision, _)| *revision)
        };
        if cursor.is_none_or(|cursor| cursor < newest) {
            let what = format!("watcher {watcher} ended at revision {cursor:?} of {newest}");
            finding.invalid(Problem::new("incomplete", what).at(last.at).shown_by([stream.opened, index]));
        }
    }
}
