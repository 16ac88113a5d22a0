//! Checks that a batch of the configuration takes effect as a whole and in one revision, or not at all.
//!
//! Every batch gives all keys of a group the same value, or deletes them. Catches the mutant `partial-batch`.

use std::collections::BTreeMap;

use super::finding::{Checker, Finding, FindingBuilder, Problem};
use crate::history::{BATCHES, BatchEvent, BatchOutcome, BatchRecord, Micros, ParsedHistory};

pub(super) struct Batches;

struct Write {
    index: usize,
    returned: Micros,
    value: Option<u64>,
    outcome: BatchOutcome,
}

/// The writes of a history.
#[derive(Default)]
struct Writes<'a> {
    by_value: BTreeMap<u64, &'a Write>,
    /// Those that were acknowledged, by revision. A delete of missing keys makes none, and has an earlier one.
    done: BTreeMap<u64, &'a Write>,
    unknown_deletes: usize,
}

impl Checker for Batches {
    fn name(&self) -> &'static str {
        "batches"
    }

    fn rules(&self) -> &'static [&'static str] {
        &["mixed", "never_done", "wrong_revision", "lost", "stale_read", "none_done"]
    }

    fn check(&self, history: &ParsedHistory<'_>) -> Finding {
        let mut finding = FindingBuilder::new(self);
        if history.batches.is_empty() && !history.run.workloads.iter().any(|name| name == BATCHES) {
            return finding.finish();
        }
        finding.applies();

        let all: Vec<_> =
            history.batches.iter().filter_map(|&(index, record)| write(index, record)).collect();
        let writes = Writes::of(&all);
        if writes.done.is_empty() {
            finding.unknown(Problem::new("none_done", "no batch was acknowledged"));
        }

        for &(index, record) in &history.batches {
            if let Some((rule, what, other)) = writes.contradiction(record) {
                let problem = Problem::new(rule, format!("member {}: {what}", record.member));
                finding.invalid(problem.at(record.returned).shown_by(other.into_iter().chain([index])));
            }
        }
        finding.figure("batches", all.len() as u64);
        finding.figure("acknowledged", writes.done.len() as u64);
        finding.figure("observations", (history.batches.len() - all.len()) as u64);
        finding.finish()
    }
}

fn write(index: usize, record: &BatchRecord) -> Option<Write> {
    let BatchEvent::Wrote { value, outcome } = record.event else { return None };
    Some(Write { index, returned: record.returned, value, outcome })
}

impl<'a> Writes<'a> {
    fn of(all: &'a [Write]) -> Self {
        let mut writes = Self::default();
        for write in all {
            writes.by_value.extend(write.value.map(|value| (value, write)));
            match write.outcome {
                BatchOutcome::Done { revision } => drop(writes.done.insert(revision, write)),
                BatchOutcome::Unknown if write.value.is_none() => writes.unknown_deletes += 1,
                BatchOutcome::Unknown | BatchOutcome::NotDone => {}
            }
        }
        writes
    }

    /// Returns the rule that an observation breaks, a description, and the write that shows it.
    fn contradiction(&self, record: &BatchRecord) -> Option<(&'static str, String, Option<usize>)> {
        let BatchEvent::Saw { revision, entries, is_linearizable } = &record.event else { return None };
        let seen = *entries.first()?;
        if entries.iter().any(|entry| *entry != seen) {
            return Some((
                "mixed",
                format!("revision {revision} has the values and revisions {entries:?}"),
                None,
            ));
        }

        if let Some((value, mod_revision)) = seen {
            let write = self.by_value.get(&value);
            let index = write.map(|write| write.index);
            match write.map(|write| write.outcome) {
                None | Some(BatchOutcome::NotDone) => {
                    return Some((
                        "never_done",
                        format!("the value {value} is of no batch that was done"),
                        index,
                    ));
                }
                Some(BatchOutcome::Done { revision }) if revision != mod_revision => {
                    let what =
                        format!("the batch of revision {revision} has the mod_revision {mod_revision}");
                    return Some(("wrong_revision", what, index));
                }
                Some(_) => {}
            }
        }

        let mut later = self.done.range(revision.saturating_add(1)..);
        if *is_linearizable
            && let Some((missed, write)) = later.find(|(_, write)| write.returned < record.called)
        {
            let what = format!("a read returned revision {revision} after {missed} was acknowledged");
            return Some(("stale_read", what, Some(write.index)));
        }

        let (last, write) = self.done.range(..=revision).next_back()?;
        let is_lost = match seen {
            Some((_, mod_revision)) => mod_revision < *last,
            None => write.value.is_some() && self.unknown_deletes == 0,
        };
        is_lost.then(|| {
            ("lost", format!("revision {revision} lacks the batch of revision {last}"), Some(write.index))
        })
    }
}
