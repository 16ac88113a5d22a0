//! The members that were healthy at each time, according to what the tests did to them. Their own opinion does not count.

use std::collections::{BTreeMap, BTreeSet};

use super::operation::Micros;
use super::parsed::ParsedHistory;
use super::record::{Phase, ProcessEvent};

/// A member counts as healthy this long after its restart. Its readiness would depend on the leader, which is under test.
const START_TIME: Micros = 2_000_000;

/// A period in which some members were healthy and connected. It ends when the first of them is not.
#[derive(Debug)]
pub struct HealthyPeriod {
    pub from: Micros,
    pub until: Micros,
    pub members: BTreeSet<u64>,
}

/// Returns a period for the start of the run and for each change of a member's health. Periods overlap.
pub fn healthy_periods(history: &ParsedHistory<'_>) -> Vec<HealthyPeriod> {
    let mut reasons: BTreeMap<u64, i32> = (1..=history.run.members).map(|member| (member, 0)).collect();
    let mut healthy_at: BTreeMap<Micros, BTreeSet<u64>> = [(0, reasons.keys().copied().collect())].into();
    for (at, member, change) in changes(history) {
        *reasons.entry(member).or_default() += change;
        healthy_at.insert(at, reasons.iter().filter(|(_, count)| **count == 0).map(|(id, _)| *id).collect());
    }

    let periods = healthy_at.iter().map(|(from, members)| {
        let end = healthy_at.range(from..).find(|(_, later)| !members.is_subset(later));
        HealthyPeriod { from: *from, until: end.map_or(history.end, |(at, _)| *at), members: members.clone() }
    });
    periods.collect()
}

/// Returns when the number of reasons against a member's health changed, and by how much, in the order of time.
fn changes(history: &ParsedHistory<'_>) -> Vec<(Micros, u64, i32)> {
    let mut changes = Vec::new();
    for (_, record) in &history.health {
        let change = if record.phase == Phase::Begin { 1 } else { -1 };
        changes.extend(record.impaired.iter().map(|member| (record.at, *member, change)));
    }

    let mut down = BTreeSet::new();
    for (_, record) in &history.processes {
        let Some(Ok(member)) = record.process.strip_prefix("member ").map(str::parse) else { continue };
        match record.event {
            ProcessEvent::Killed | ProcessEvent::Exited { .. } if down.insert(member) => {
                changes.push((record.at, member, 1));
            }
            ProcessEvent::Started if down.remove(&member) => {
                changes.push((record.at + START_TIME, member, -1));
            }
            _ => {}
        }
    }
    changes.sort_unstable();
    changes
}
