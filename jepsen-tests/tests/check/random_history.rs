//! Random valid histories: concurrent clients, watchers that disconnect and resume, states of members, expired
//! nodes, and lost answers. [`Registry`] executes each operation at one moment between its call and its answer, or
//! later if there is no answer.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use fastrand::Rng;
use jepsen_tests::history::{
    Action, FeedItem, FeedRecord, Floor, History, Key, Micros, Operation, Outcome, Record, Run, StateRecord,
    Timers,
};
use kenger_types::feed::{BookmarkEvent, Change, ChangeEvent, SnapshotEvent};
use kenger_types::{ClusterId, MemberId, Revision};

use crate::registry::Registry;

const MS: Micros = 1_000;
const TICK: Micros = 100 * MS;
const MEMBERS: u64 = 3;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    pub(crate) clients: u32,
    pub(crate) keys: u16,
    pub(crate) operations_per_client: u32,
    pub(crate) watchers: u32,
    /// The longest time between two requests of one client.
    pub(crate) pause: Micros,
    pub(crate) ttl: Micros,
    /// Percentage of requests without an answer.
    pub(crate) unanswered: u32,
    /// The registry remembers nodes that left, as it does since release 0.2.
    pub(crate) remembers: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// An operation takes effect.
    Apply(usize),
    /// The leader looks for expired leases.
    Tick,
    /// A member returns its state.
    Sample(u64),
    /// A watcher connects or disconnects.
    Toggle(u32),
}

struct Watcher {
    number: u32,
    namespaces: Vec<String>,
    /// The last revision that was sent or excluded by the filter.
    cursor: Option<u64>,
    /// The id of the last event, which the watcher resumes after.
    last_event: Option<u64>,
    is_open: bool,
    member: u64,
    /// The time of the last event; later events do not arrive before it.
    at: Micros,
}

struct Generator {
    rng: Rng,
    size: Size,
    registry: Registry,
    operations: Vec<(Operation, bool)>,
    watchers: Vec<Watcher>,
    /// The changes of each revision after `first_revision`.
    log: Vec<Vec<Change>>,
    first_revision: u64,
    records: Vec<(Micros, Record)>,
    end: Micros,
    values: u64,
}

pub(crate) fn history(seed: u64, size: Size) -> History {
    let registry = if size.remembers { Registry::remembering() } else { Registry::default() };
    let mut generator = Generator {
        rng: Rng::with_seed(seed),
        size,
        first_revision: registry.revision,
        registry,
        operations: Vec::new(),
        watchers: Vec::new(),
        log: Vec::new(),
        records: Vec::new(),
        end: 0,
        values: 0,
    };
    generator.plan();
    generator.run();
    generator.records.sort_by_key(|(at, _)| *at);
    let timers = Timers {
        node_ttl: size.ttl,
        node_delete_after: size.ttl * 3,
        lease_tick: TICK,
        election_timeout_max: 1_000 * MS,
    };
    let run = Run {
        command: "random".to_owned(),
        seed,
        workloads: Vec::new(),
        nemeses: Vec::new(),
        members: MEMBERS,
        timers,
        floor: Floor::default(),
        began_unix_ms: None,
    };
    History { run, records: generator.records.into_iter().map(|(_, record)| record).collect() }
}

impl Generator {
    fn plan(&mut self) {
        for process in 0..self.size.clients {
            let mut now = 10 * MS;
            for _ in 0..self.size.operations_per_client {
                let called = now + self.rng.u64(1..=self.size.pause);
                let returned = called + self.rng.u64(1..=20 * MS);
                let operation = Operation {
                    process,
                    member: self.rng.u64(1..=MEMBERS),
                    key: self.key(),
                    action: self.action(),
                    called,
                    returned,
                    outcome: Outcome::Unknown { reason: "timeout".to_owned() },
                };
                self.operations.push((operation, true));
                now = returned;
                self.end = self.end.max(now);
            }
        }
        for number in 0..self.size.watchers {
            let namespaces = if number % 3 == 2 { vec!["a".to_owned()] } else { Vec::new() };
            let member = u64::from(number) % MEMBERS + 1;
            self.watchers.push(Watcher {
                number,
                namespaces,
                cursor: None,
                last_event: None,
                is_open: false,
                member,
                at: 0,
            });
        }
    }

    fn key(&mut self) -> Key {
        let number = self.rng.u16(0..self.size.keys);
        let ns = if number.is_multiple_of(2) { "a" } else { "b" };
        Key { ns: ns.to_owned(), host: format!("h{number}"), port: 1 }
    }

    fn action(&mut self) -> Action {
        self.values += 1;
        // The expected revision is chosen when the operation takes effect.
        let if_revision = (self.rng.u32(0..4) == 0).then_some(0);
        match self.rng.u32(0..20) {
            0..=4 => Action::Register { weight: self.rng.u32(1..4) * 50, value: self.values, if_revision },
            5..=8 => {
                let weight = (self.rng.u32(0..4) > 0).then(|| self.rng.u32(0..4) * 50);
                Action::SetWeight { weight, if_revision }
            }
            9 => Action::Deregister { if_revision },
            10..=13 => Action::Heartbeat,
            _ => Action::Read,
        }
    }

    fn run(&mut self) {
        let mut events: BinaryHeap<Reverse<(Micros, Event)>> = BinaryHeap::new();
        for index in 0..self.operations.len() {
            if let Some(at) = self.when(index) {
                events.push(Reverse((at, Event::Apply(index))));
            }
        }
        let end = self.end;
        let times = |every: Micros| (1..=end / every).map(move |turn| turn * every);
        events.extend(times(TICK).map(|at| Reverse((at, Event::Tick))));
        events.extend(times(400 * MS).map(|at| Reverse((at, Event::Sample(at / (400 * MS) % MEMBERS + 1)))));
        for watcher in 0..self.size.watchers {
            let every = 300 * MS + u64::from(watcher) * 170 * MS;
            // Each watcher disconnects for 60 ms.
            let toggles = times(every).flat_map(|at| [at, at + 60 * MS]);
            events.extend(toggles.map(|at| Reverse((at, Event::Toggle(watcher)))));
            events.push(Reverse((u64::from(watcher), Event::Toggle(watcher))));
        }
        while let Some(Reverse((now, event))) = events.pop() {
            match event {
                Event::Apply(index) => self.apply(now, index),
                Event::Tick => {
                    let changes = self.registry.tick(now, self.size.ttl, self.size.ttl * 3);
                    self.publish(now, changes);
                }
                Event::Sample(member) => self.sample(now, member, false),
                Event::Toggle(watcher) => self.toggle(now, watcher as usize),
            }
            self.end = self.end.max(now);
        }
        for watcher in 0..self.watchers.len() {
            if !self.watchers[watcher].is_open {
                self.toggle(self.end, watcher);
            }
        }
        let last = self.watchers.iter().map(|watcher| watcher.at).max().unwrap_or(0).max(self.end);
        for member in 1..=MEMBERS {
            self.sample(last + 30 * MS, member, true);
        }
        for (operation, _) in std::mem::take(&mut self.operations) {
            self.records.push((operation.returned, Record::Operation(operation)));
        }
    }

    /// Draws the time at which the operation takes effect; `None`: never.
    fn when(&mut self, index: usize) -> Option<Micros> {
        let is_answered = self.rng.u32(0..100) >= self.size.unanswered;
        let (operation, answered) = &mut self.operations[index];
        *answered = is_answered;
        if is_answered {
            return Some(self.rng.u64(operation.called..=operation.returned));
        }
        match self.rng.u32(0..4) {
            0 => None,
            1 => {
                operation.outcome = Outcome::NotDone { reason: "no leader".to_owned() };
                None
            }
            2 => Some(self.rng.u64(operation.called..=operation.returned)),
            _ => Some(operation.called + self.rng.u64(1..=2_000 * MS)),
        }
    }

    fn apply(&mut self, now: Micros, index: usize) {
        let (operation, is_answered) = &mut self.operations[index];
        let current = self.registry.nodes.get(&operation.key).map_or(0, |entry| entry.node.mod_revision.0);
        if let Action::Register { if_revision: Some(expected), .. }
        | Action::SetWeight { if_revision: Some(expected), .. }
        | Action::Deregister { if_revision: Some(expected) } = &mut operation.action
        {
            *expected = if self.rng.bool() { current } else { self.rng.u64(0..=self.registry.revision) };
        }
        let (outcome, changes) = self.registry.execute(now, &operation.key, &operation.action);
        if *is_answered {
            operation.outcome = outcome;
        }
        self.publish(now, changes);
    }

    fn publish(&mut self, now: Micros, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        self.log.push(changes);
        assert_eq!(self.first_revision + self.log.len() as u64, self.registry.revision);
        for watcher in 0..self.watchers.len() {
            if self.watchers[watcher].is_open {
                self.catch_up(now, watcher);
            }
        }
    }

    /// Sends a watcher all revisions after its cursor.
    fn catch_up(&mut self, now: Micros, watcher: usize) {
        let cursor = self.watchers[watcher].cursor.unwrap();
        for revision in cursor + 1..=self.registry.revision {
            let wanted = &self.watchers[watcher].namespaces;
            let is_wanted =
                |change: &&Change| wanted.is_empty() || wanted.contains(&change.namespace().to_string());
            let position = usize::try_from(revision - self.first_revision).unwrap() - 1;
            let changes: Vec<Change> = self.log[position].iter().filter(is_wanted).cloned().collect();
            self.watchers[watcher].cursor = Some(revision);
            if !changes.is_empty() {
                let event = ChangeEvent::new(Revision(revision), changes);
                let body = serde_json::to_string(&event).unwrap();
                self.item(now, watcher, FeedItem::Change { id: Some(revision), body });
            }
        }
    }

    fn item(&mut self, now: Micros, watcher: usize, item: FeedItem) {
        let delay = self.rng.u64(0..5 * MS);
        let it = &mut self.watchers[watcher];
        it.at = it.at.max(now + delay);
        if let FeedItem::Snapshot { id, .. } | FeedItem::Change { id, .. } | FeedItem::Bookmark { id, .. } =
            &item
        {
            it.last_event = *id;
        }
        let record = FeedRecord { at: it.at, watcher: it.number, member: it.member, item };
        self.records.push((it.at, Record::Feed(record)));
    }

    /// Disconnects the watcher, or connects it again.
    fn toggle(&mut self, now: Micros, watcher: usize) {
        if self.watchers[watcher].is_open {
            self.watchers[watcher].is_open = false;
            return self.item(now, watcher, FeedItem::Ended { reason: "random".to_owned() });
        }
        self.watchers[watcher].is_open = true;
        self.watchers[watcher].member = self.rng.u64(1..=MEMBERS);
        let Watcher { last_event, namespaces, .. } = &self.watchers[watcher];
        let (after, namespaces) = (*last_event, namespaces.clone());
        self.item(now, watcher, FeedItem::Opened { after, namespaces: namespaces.clone() });
        let revision = Revision(self.registry.revision);
        let wants = |ns: &str| namespaces.is_empty() || namespaces.iter().any(|it| it == ns);
        // One in four watchers is too far behind to resume.
        if after.is_none() || self.rng.u32(0..4) == 0 {
            let mut snapshot =
                SnapshotEvent::new(ClusterId(7), revision, self.registry.namespaces(), self.registry.nodes());
            snapshot.namespaces.retain(|namespace| wants(namespace.name.as_str()));
            snapshot.nodes.retain(|node| wants(node.ns.as_str()));
            let body = serde_json::to_string(&snapshot).unwrap();
            self.watchers[watcher].cursor = Some(revision.0);
            return self.item(now, watcher, FeedItem::Snapshot { id: Some(revision.0), body });
        }
        self.watchers[watcher].cursor = after;
        let revision = Revision(after.unwrap());
        let member_id = MemberId(self.watchers[watcher].member);
        let bookmark = BookmarkEvent::new(ClusterId(7), revision, member_id, None);
        let body = serde_json::to_string(&bookmark).unwrap();
        self.item(now, watcher, FeedItem::Bookmark { id: Some(revision.0), body });
        self.catch_up(now, watcher);
    }

    fn sample(&mut self, now: Micros, member: u64, is_final: bool) {
        let at = now + self.rng.u64(0..3 * MS);
        let state = StateRecord {
            asked: now,
            at,
            member,
            revision: self.registry.revision,
            namespaces: self.registry.namespaces(),
            nodes: self.registry.nodes(),
            is_final,
        };
        self.records.push((at, Record::State(state)));
    }
}
