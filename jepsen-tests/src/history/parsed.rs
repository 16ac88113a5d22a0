//! A history prepared for checkers: records by kind, feed events parsed, and all watchers' events merged
//! into one log of revisions.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use kenger_types::feed::{BookmarkEvent, Change, ChangeEvent, LeaderEvent, SnapshotEvent};

use super::file::History;
use super::operation::{Answer, Micros, Operation, Outcome};
use super::record::{
    BatchRecord, CatchUpRecord, Fault, FeedItem, FeedRecord, HealthRecord, LeaderRecord, MembershipRecord,
    Phase, ProcessRecord, Proxied, Record, StateRecord, StatusRecord,
};
use super::run::Run;

/// Since release 0.2 a cluster's first revision is its leader's clock in milliseconds; before, it was 0.
/// Revisions above this value (a moment in 2001) belong to a newer cluster.
const CLOCK_REVISION_MIN: u64 = 1_000_000_000_000;

/// Each record comes with its index in the history, so that problems can point at it.
pub struct ParsedHistory<'a> {
    pub run: &'a Run,
    pub records: &'a [Record],
    /// In the order in which they ended.
    pub operations: Vec<(usize, &'a Operation)>,
    pub faults: Vec<(usize, &'a Fault)>,
    pub states: Vec<(usize, &'a StateRecord)>,
    pub leaders: Vec<(usize, &'a LeaderRecord)>,
    pub processes: Vec<(usize, &'a ProcessRecord)>,
    pub proxied: Vec<(usize, &'a Proxied)>,
    pub health: Vec<(usize, &'a HealthRecord)>,
    pub statuses: Vec<(usize, &'a StatusRecord)>,
    pub membership_changes: Vec<(usize, &'a MembershipRecord)>,
    pub catch_ups: Vec<(usize, &'a CatchUpRecord)>,
    pub batches: Vec<(usize, &'a BatchRecord)>,
    overloads: Vec<&'a Range<Micros>>,
    /// In the order in which they were opened.
    pub streams: Vec<Stream<'a>>,
    /// Every revision that at least one watcher received.
    pub revisions: BTreeMap<u64, FeedRevision>,
    pub fault_spans: Vec<FaultSpan<'a>>,
    /// The time of the last record.
    pub end: Micros,
}

/// One subscription of a watcher.
pub struct Stream<'a> {
    pub watcher: u32,
    pub member: u64,
    /// The index of the record that opened the stream.
    pub opened: usize,
    /// The revision to resume after.
    pub after: Option<u64>,
    /// The filter; empty: all namespaces.
    pub namespaces: &'a [String],
    pub events: Vec<StreamEvent>,
}

pub struct StreamEvent {
    pub index: usize,
    pub at: Micros,
    /// The SSE event's id.
    pub id: Option<u64>,
    pub event: Event,
}

pub enum Event {
    Snapshot(Arc<SnapshotEvent>),
    Change(Arc<ChangeEvent>),
    Bookmark(BookmarkEvent),
    Leader(LeaderEvent),
    /// A body that could not be parsed, and the error.
    Unreadable(String),
}

/// One revision, merged from the events of all watchers that received it.
#[derive(Debug, Clone)]
pub struct FeedRevision {
    pub event: Arc<ChangeEvent>,
    /// At least one watcher without a filter received it, so `event` has all changes.
    pub is_complete: bool,
    /// The time at which the first watcher received it.
    pub seen: Micros,
    /// The index of that watcher's record.
    pub index: usize,
}

/// A fault from its beginning to its end.
pub struct FaultSpan<'a> {
    pub fault: &'a Fault,
    /// `Micros::MAX` if the fault never ended.
    pub until: Micros,
}

impl<'a> ParsedHistory<'a> {
    pub fn of(history: &'a History) -> Self {
        let mut parsed = Self {
            run: &history.run,
            records: &history.records,
            operations: Vec::new(),
            faults: Vec::new(),
            states: Vec::new(),
            leaders: Vec::new(),
            processes: Vec::new(),
            proxied: Vec::new(),
            health: Vec::new(),
            statuses: Vec::new(),
            membership_changes: Vec::new(),
            catch_ups: Vec::new(),
            batches: Vec::new(),
            overloads: Vec::new(),
            streams: Vec::new(),
            revisions: BTreeMap::new(),
            fault_spans: Vec::new(),
            end: 0,
        };
        let mut feed = FeedReader::default();
        for (index, record) in history.records.iter().enumerate() {
            match record {
                Record::Operation(operation) => parsed.operations.push((index, operation)),
                Record::Feed(event) => feed.read(index, event, &mut parsed.streams),
                Record::Fault(fault) => parsed.faults.push((index, fault)),
                Record::State(state) => parsed.states.push((index, state)),
                Record::Leader(leader) => parsed.leaders.push((index, leader)),
                Record::Process(process) => parsed.processes.push((index, process)),
                Record::Proxied(proxied) => parsed.proxied.push((index, proxied)),
                Record::Health(record) => parsed.health.push((index, record)),
                Record::Status(record) => parsed.statuses.push((index, record)),
                Record::Membership(record) => parsed.membership_changes.push((index, record)),
                Record::CatchUp(record) => parsed.catch_ups.push((index, record)),
                Record::Batch(record) => parsed.batches.push((index, record)),
                Record::Overload(period) => parsed.overloads.push(period),
            }
            parsed.end = parsed.end.max(record.times().1);
        }
        parsed.revisions = merge(&parsed.streams);
        parsed.fault_spans = fault_spans(&parsed.faults);
        parsed
    }

    /// Returns whether the cluster remembers nodes that left, which it does since release 0.2.
    pub fn remembers_departed_nodes(&self) -> bool {
        let answered = self.operations.iter().filter_map(|(_, operation)| match &operation.outcome {
            Outcome::Done(Answer::Node(node)) => Some(node.mod_revision),
            _ => None,
        });
        let newest = self.revisions.keys().next_back().copied().max(answered.max());
        newest.is_some_and(|newest| newest >= CLOCK_REVISION_MIN)
    }

    /// Returns the newest state that a member had at the end of the run.
    pub fn final_state(&self) -> Option<(usize, &'a StateRecord)> {
        self.states
            .iter()
            .filter(|(_, state)| state.is_final)
            .max_by_key(|(_, state)| state.revision)
            .copied()
    }

    /// Returns the leader of each term.
    pub fn leader_of_term(&self) -> BTreeMap<u64, u64> {
        let mut of_term: BTreeMap<u64, u64> = BTreeMap::new();
        for (_, record) in &self.leaders {
            let Some(leader) = record.leader else { continue };
            // A follower may know a new leader before it knows the new term, so the leader's own answer counts.
            if leader == record.member {
                of_term.insert(record.term, leader);
            } else {
                of_term.entry(record.term).or_insert(leader);
            }
        }
        of_term
    }

    /// Returns for how much of a period the test machine was overloaded.
    pub fn overloaded_time(&self, period: &Range<Micros>) -> Micros {
        self.overloads
            .iter()
            .map(|overload| overload.end.min(period.end).saturating_sub(overload.start.max(period.start)))
            .sum()
    }

    /// Returns the length of a period without the time in which the test machine was overloaded.
    pub fn working_time(&self, period: &Range<Micros>) -> Micros {
        period.end.saturating_sub(period.start) - self.overloaded_time(period)
    }

    /// Returns whether a fault was in force at some time between `from` and `until`.
    pub fn has_fault(&self, from: Micros, until: Micros) -> bool {
        self.fault_spans.iter().any(|span| span.fault.at <= until && from <= span.until)
    }

    /// Returns the ranges of revisions, `(after, up to)`, in which watchers together received every change of this
    /// namespace. Sorted and disjoint.
    pub fn covered(&self, ns: &str) -> Vec<(u64, u64)> {
        let streams = self.streams.iter().filter(|stream| stream.wants(ns));
        let mut ranges: Vec<_> = streams.flat_map(Stream::covered).collect();
        ranges.sort_unstable();
        let mut merged: Vec<(u64, u64)> = Vec::new();
        for (after, up_to) in ranges {
            match merged.last_mut() {
                Some(last) if after <= last.1 => last.1 = last.1.max(up_to),
                _ => merged.push((after, up_to)),
            }
        }
        merged
    }
}

impl Stream<'_> {
    /// Returns whether the filter lets changes of this namespace through.
    pub fn wants(&self, ns: &str) -> bool {
        self.namespaces.is_empty() || self.namespaces.iter().any(|wanted| wanted == ns)
    }

    /// Returns the ranges of revisions, `(after, up to)`, of which the watcher received every change that its filter
    /// lets through.
    fn covered(&self) -> Vec<(u64, u64)> {
        let has_filter = !self.namespaces.is_empty();
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        for event in &self.events {
            match &event.event {
                Event::Snapshot(snapshot) => ranges.push((snapshot.revision.0, snapshot.revision.0)),
                Event::Bookmark(bookmark) => {
                    let revision = bookmark.revision.0;
                    match ranges.last_mut() {
                        // With a filter, revisions may be missing. Without one, a bookmark ahead of the last
                        // change reveals a gap.
                        Some(last) if last.1 <= revision && has_filter => last.1 = revision,
                        Some(last) if last.1 == revision => {}
                        _ => ranges.push((revision, revision)),
                    }
                }
                Event::Change(change) => {
                    let revision = change.revision.0;
                    match ranges.last_mut() {
                        Some(last) if last.1 < revision && has_filter => last.1 = revision,
                        Some(last) if last.1 + 1 == revision => last.1 = revision,
                        _ => ranges.push((revision.saturating_sub(1), revision)),
                    }
                }
                Event::Leader(_) | Event::Unreadable(_) => {}
            }
        }
        ranges
    }
}

/// Assigns feed records to streams. Watchers receive the same bodies, so each distinct one is parsed once.
#[derive(Default)]
struct FeedReader<'a> {
    changes: HashMap<&'a str, Arc<ChangeEvent>>,
    /// The open stream of each watcher, by its place in the list of streams.
    open: HashMap<u32, usize>,
}

impl<'a> FeedReader<'a> {
    fn read(&mut self, index: usize, record: &'a FeedRecord, streams: &mut Vec<Stream<'a>>) {
        let stream = |after, namespaces| Stream {
            watcher: record.watcher,
            member: record.member,
            opened: index,
            after,
            namespaces,
            events: Vec::new(),
        };
        let (id, event) = match &record.item {
            FeedItem::Opened { after, namespaces } => {
                self.open.insert(record.watcher, streams.len());
                return streams.push(stream(*after, namespaces));
            }
            FeedItem::Ended { .. } => {
                self.open.remove(&record.watcher);
                return;
            }
            FeedItem::Snapshot { id, body } => (*id, parse(body).map(|it| Event::Snapshot(Arc::new(it)))),
            FeedItem::Change { id, body } => (*id, self.change(body).map(Event::Change)),
            FeedItem::Bookmark { id, body } => (*id, parse(body).map(Event::Bookmark)),
            FeedItem::Leader { body } => (None, parse(body).map(Event::Leader)),
        };
        let event = event.unwrap_or_else(Event::Unreadable);
        // An event without an open stream gets a stream of its own, so that it is checked, too.
        let open = *self.open.entry(record.watcher).or_insert_with(|| {
            streams.push(stream(None, &[]));
            streams.len() - 1
        });
        streams[open].events.push(StreamEvent { index, at: record.at, id, event });
    }

    fn change(&mut self, body: &'a str) -> Result<Arc<ChangeEvent>, String> {
        if let Some(change) = self.changes.get(body) {
            return Ok(Arc::clone(change));
        }
        let change = Arc::new(parse(body)?);
        self.changes.insert(body, Arc::clone(&change));
        Ok(change)
    }
}

fn parse<T: serde::de::DeserializeOwned>(body: &str) -> Result<T, String> {
    serde_json::from_str(body).map_err(|error| format!("{error}: {body}"))
}

fn merge(streams: &[Stream<'_>]) -> BTreeMap<u64, FeedRevision> {
    let mut revisions: BTreeMap<u64, FeedRevision> = BTreeMap::new();
    for stream in streams {
        let is_complete = stream.namespaces.is_empty();
        for received in &stream.events {
            let Event::Change(event) = &received.event else { continue };
            let known = revisions.entry(event.revision.0).or_insert_with(|| FeedRevision {
                event: Arc::clone(event),
                is_complete,
                seen: received.at,
                index: received.index,
            });
            if received.at < known.seen {
                (known.seen, known.index) = (received.at, received.index);
            }
            if !known.is_complete && is_complete {
                (known.event, known.is_complete) = (Arc::clone(event), true);
            } else if !known.is_complete {
                known.event = union(&known.event, event);
            }
        }
    }
    revisions
}

/// Joins what two watchers with different filters received of one revision.
fn union(a: &Arc<ChangeEvent>, b: &Arc<ChangeEvent>) -> Arc<ChangeEvent> {
    let more: Vec<&Change> = b.changes.iter().filter(|change| !a.changes.contains(change)).collect();
    if more.is_empty() {
        return Arc::clone(a);
    }
    let changes = a.changes.iter().chain(more).cloned().collect();
    Arc::new(ChangeEvent::new(a.revision, changes))
}

fn fault_spans<'a>(faults: &[(usize, &'a Fault)]) -> Vec<FaultSpan<'a>> {
    let begins = faults.iter().filter(|(_, fault)| fault.phase == Phase::Begin);
    begins
        .map(|(index, begin)| {
            let is_end = |fault: &Fault| {
                fault.phase == Phase::End && (&fault.name, fault.number) == (&begin.name, begin.number)
            };
            let end = faults.iter().find(|(other, fault)| other > index && is_end(fault));
            FaultSpan { fault: begin, until: end.map_or(Micros::MAX, |(_, end)| end.at) }
        })
        .collect()
}
