//! Periods without a success.

use std::ops::Range;

use super::operation::{Micros, Outcome};
use super::parsed::ParsedHistory;
use super::record::{PROBE_NAMESPACE, PROBES};

/// Splits a period at the given times, and returns the pieces.
pub fn gaps(period: &Range<Micros>, times: impl IntoIterator<Item = Micros>) -> Vec<Range<Micros>> {
    let mut times: Vec<_> = times.into_iter().filter(|at| period.contains(at)).collect();
    times.extend([period.start, period.end.max(period.start)]);
    times.sort_unstable();
    times.windows(2).map(|pair| pair[0]..pair[1]).collect()
}

/// Returns the period in which the workload `probes` tried every member. Only then does a gap show an outage.
pub fn probed_period(history: &ParsedHistory<'_>) -> Option<Range<Micros>> {
    history.run.workloads.iter().find(|name| *name == PROBES)?;
    let probes = history.operations.iter().filter(|(_, operation)| operation.key.ns == PROBE_NAMESPACE);
    let calls = probes.map(|(_, operation)| operation.called);
    Some(calls.clone().min()?..calls.max()?)
}

/// Returns the periods in which probes wrote, but no write was acknowledged and no watcher received a new revision.
pub fn commit_gaps(history: &ParsedHistory<'_>) -> Vec<Range<Micros>> {
    let Some(period) = probed_period(history) else { return Vec::new() };
    let operations = history.operations.iter().map(|(_, operation)| operation);
    let writes = operations
        .filter(|operation| operation.action.is_write() && matches!(operation.outcome, Outcome::Done(_)));
    let revisions = history.revisions.values().map(|revision| revision.seen);
    gaps(&period, writes.map(|write| write.returned).chain(revisions))
}
