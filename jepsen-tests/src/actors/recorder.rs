//! Collects the records of a run.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::harness::MemberId;
use crate::history::{
    HealthRecord, LeaderRecord, Micros, Outcome, Phase, ProcessEvent, ProcessRecord, Record,
};

/// A run with more records fails: its history must fit into memory.
const RECORDS_MAX: usize = 2_000_000;

/// Collects records in the order in which they are noted. Clones add to the same history.
#[derive(Debug, Clone)]
pub struct Recorder {
    started: Instant,
    noted: Arc<Mutex<Noted>>,
}

#[derive(Debug, Default)]
struct Noted {
    records: Vec<Record>,
    counts: Counts,
}

/// Counts of the records so far, for the progress line and for decisions during the run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// Operations with the outcome [`Outcome::Done`] or [`Outcome::Rejected`].
    pub answered: u64,
    /// Operations with the outcome [`Outcome::NotDone`].
    pub not_done: u64,
    /// Operations with the outcome [`Outcome::Unknown`].
    pub unknown: u64,
    /// Operations with a response that no member may give.
    pub unexpected: u64,
    /// Feed events of all watchers.
    pub events: u64,
    /// Requests through gateways.
    pub proxied: u64,
    /// Requests through gateways without a 2xx response.
    pub proxied_failed: u64,
    pub faults: u64,
    /// The names of the faults in force, by number.
    pub active_faults: BTreeMap<u32, String>,
    /// The highest term that a member reported, and its leader.
    pub leader: Option<(u64, Option<MemberId>)>,
    pub leader_changes: u64,
    last_leader: Option<MemberId>,
    /// The last event of each process.
    processes: BTreeMap<String, ProcessEvent>,
}

impl Counts {
    fn add(&mut self, record: &Record) {
        match record {
            Record::Operation(operation) => match operation.outcome {
                Outcome::Done(_) | Outcome::Rejected(_) => self.answered += 1,
                Outcome::NotDone { .. } => self.not_done += 1,
                Outcome::Unknown { .. } => self.unknown += 1,
                Outcome::Unexpected { .. } => self.unexpected += 1,
            },
            Record::Feed(_) => self.events += 1,
            Record::Proxied(proxied) => {
                self.proxied += 1;
                let is_success = proxied.status.is_some_and(|status| (200..300).contains(&status));
                self.proxied_failed += u64::from(!is_success);
            }
            Record::Fault(fault) if fault.phase == Phase::Begin => {
                self.faults += 1;
                self.active_faults.insert(fault.number, fault.name.clone());
            }
            Record::Fault(fault) => {
                self.active_faults.remove(&fault.number);
            }
            Record::Leader(leader) => self.add_leader(leader),
            Record::Process(process) => {
                self.processes.insert(process.process.clone(), process.event.clone());
            }
            Record::State(_)
            | Record::Health(_)
            | Record::Status(_)
            | Record::Membership(_)
            | Record::CatchUp(_)
            | Record::Batch(_)
            | Record::Overload(_) => {}
        }
    }

    fn add_leader(&mut self, report: &LeaderRecord) {
        let is_newer = self.leader.is_none_or(|(term, leader)| {
            report.term > term || (report.term == term && leader.is_none() && report.leader.is_some())
        });
        if is_newer {
            self.leader = Some((report.term, report.leader));
        }
        if is_newer && report.leader.is_some() && report.leader != self.last_leader {
            self.leader_changes += u64::from(self.last_leader.is_some());
            self.last_leader = report.leader;
        }
    }
}

impl Default for Recorder {
    fn default() -> Self {
        Self::new()
    }
}

impl Recorder {
    /// Starts a history. Its times count from now.
    pub fn new() -> Self {
        Self { started: Instant::now(), noted: Arc::default() }
    }

    /// Returns the time since the start of the history, by the monotonic clock.
    pub fn now(&self) -> Micros {
        u64::try_from(self.started.elapsed().as_micros()).expect("less than 500,000 years")
    }

    /// Adds a record.
    ///
    /// # Panics
    /// The history is full.
    pub fn note(&self, record: Record) {
        let mut noted = self.noted();
        assert!(noted.records.len() < RECORDS_MAX, "more than {RECORDS_MAX} records");
        noted.counts.add(&record);
        noted.records.push(record);
    }

    /// Adds an event of a process, with the current time.
    pub fn note_process(&self, process: &str, event: ProcessEvent) {
        self.note(Record::Process(ProcessRecord { at: self.now(), process: process.to_owned(), event }));
    }

    /// Notes that these members do not count as healthy, until the returned value is dropped.
    pub fn impair(&self, members: &[MemberId]) -> Impaired {
        self.impair_since(self.now(), members)
    }

    /// As [`Recorder::impair`], from an earlier time on.
    pub fn impair_since(&self, at: Micros, members: &[MemberId]) -> Impaired {
        let impaired = Impaired { recorder: self.clone(), members: members.to_vec() };
        impaired.note(at, Phase::Begin);
        impaired
    }

    pub fn counts(&self) -> Counts {
        self.noted().counts.clone()
    }

    /// Removes and returns all records.
    pub fn take(&self) -> Vec<Record> {
        std::mem::take(&mut self.noted().records)
    }

    /// Returns whether a member was started and has not been ready since.
    pub(super) fn is_starting(&self, member: MemberId) -> bool {
        self.noted().counts.processes.get(&member_process(member)) == Some(&ProcessEvent::Started)
    }

    fn noted(&self) -> MutexGuard<'_, Noted> {
        // After a panic with the lock held, only the record of that thread is missing.
        self.noted.lock()
    }
}

/// See [`Recorder::impair`].
#[derive(Debug)]
#[must_use]
pub struct Impaired {
    recorder: Recorder,
    members: Vec<MemberId>,
}

impl Impaired {
    fn note(&self, at: Micros, phase: Phase) {
        // After a panic, the members have not recovered.
        if !self.members.is_empty() && !std::thread::panicking() {
            self.recorder.note(Record::Health(HealthRecord { at, impaired: self.members.clone(), phase }));
        }
    }
}

impl Drop for Impaired {
    fn drop(&mut self) {
        self.note(self.recorder.now(), Phase::End);
    }
}

/// Returns the name of a member's process in a history.
pub fn member_process(id: MemberId) -> String {
    format!("member {id}")
}
