//! Counts the requests of a namespace by the version of the nodes.
//!
//! Each version has a *slot* of counters, which the routing table knows, so that a request finds it without a search. There are
//! few slots: a version without nodes gives up its slot when another version needs one.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use kenger_types::gateway::{NamespaceTraffic, VersionTraffic};
use kenger_types::limits::REPORT_MAX_VERSIONS;
use kenger_types::outcome::Outcome;

use crate::counters::{Counter, Latency, Padded};

/// Stands for all versions that have no slot of their own.
const OTHER_VERSIONS: &str = "…";
/// The slot of these versions.
const OTHERS: VersionSlot = VersionSlot(0);
const SLOTS: usize = 1 + REPORT_MAX_VERSIONS;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct VersionSlot(usize);

/// Counts requests of one worker to one version.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    pub(crate) requests: Counter,
    failures: Counter,
    late: Counter,
    errors: Counter,
    refusals: Counter,
    pub(crate) heads: Latency,
}

impl TrafficCounters {
    pub(crate) fn count(&self, outcome: Outcome) {
        match outcome {
            Outcome::ServerError => self.errors.increment(),
            Outcome::NoResponse | Outcome::BrokenBody => self.failures.increment(),
            Outcome::Abandoned | Outcome::StalledBody => self.late.increment(),
            Outcome::ClientError => self.refusals.increment(),
            _ => {}
        }
    }

    fn add_to(&self, total: &mut VersionTraffic) {
        total.requests += self.requests.get();
        total.failures += self.failures.get();
        total.late += self.late.get();
        total.errors += self.errors.get();
        total.refusals += self.refusals.get();
        self.heads.add_to(&mut total.heads);
    }
}

/// The counters of a slot for one worker.
#[derive(Debug, Default)]
struct SlotCounters {
    /// Requests that the shares of the versions have given to this one.
    drawn: TrafficCounters,
    /// Requests that got it for another reason, see [`NamespaceTraffic::undrawn`].
    undrawn: TrafficCounters,
}

/// The counters of a namespace.
#[derive(Debug)]
pub(crate) struct VersionCounters {
    pub(in crate::routing) workers: usize,
    /// By worker. A slot has counters once a version has used it.
    slots: [OnceLock<Box<[Padded<SlotCounters>]>>; SLOTS],
}

impl VersionCounters {
    pub(in crate::routing) fn new(workers: usize) -> Self {
        Self { workers, slots: std::array::from_fn(|_| OnceLock::new()) }
    }

    fn use_slot(&self, slot: VersionSlot) {
        self.slots[slot.0].get_or_init(|| (0..self.workers).map(|_| Padded::default()).collect());
    }

    /// Returns the counters of this worker.
    #[inline]
    pub(crate) fn of(&self, slot: VersionSlot, worker: usize, is_drawn: bool) -> Option<&TrafficCounters> {
        let counters = self.slots.get(slot.0)?.get()?.get(worker)?;
        Some(if is_drawn { &counters.drawn } else { &counters.undrawn })
    }

    /// Returns the sums of all workers since the start: of drawn requests, and of others.
    fn totals(&self, slot: VersionSlot) -> [VersionTraffic; 2] {
        let mut totals = <[VersionTraffic; 2]>::default();
        for counters in self.slots[slot.0].get().into_iter().flatten() {
            counters.drawn.add_to(&mut totals[0]);
            counters.undrawn.add_to(&mut totals[1]);
        }
        totals
    }
}

/// A version that has a slot.
#[derive(Debug)]
struct SlotUser {
    version: String,
    nodes: usize,
    /// The totals of the slot when this version got it.
    before: [VersionTraffic; 2],
}

/// Assigns the slots of a namespace to versions.
#[derive(Debug, Default)]
pub(in crate::routing) struct VersionSlots {
    /// From slot 1 on.
    users: [Option<SlotUser>; REPORT_MAX_VERSIONS],
    /// The requests of versions that have given up their slots.
    retired: [VersionTraffic; 2],
}

impl VersionSlots {
    /// Returns the slot for another node of this version. Each call needs one of [`VersionSlots::release`].
    pub(in crate::routing) fn acquire(&mut self, version: &str, counters: &VersionCounters) -> VersionSlot {
        let is_user = |user: &Option<SlotUser>| user.as_ref().is_some_and(|user| user.version == version);
        let is_free = |user: &Option<SlotUser>| user.as_ref().is_none_or(|user| user.nodes == 0);
        let known = self.users.iter().position(is_user);
        let unused = || self.users.iter().position(Option::is_none);
        let Some(index) = known.or_else(unused).or_else(|| self.users.iter().position(is_free)) else {
            counters.use_slot(OTHERS);
            return OTHERS;
        };
        let slot = VersionSlot(index + 1);
        counters.use_slot(slot);
        if known.is_none() {
            let before = counters.totals(slot);
            if let Some(earlier) = &self.users[index] {
                for ((sum, now), before) in self.retired.iter_mut().zip(&before).zip(&earlier.before) {
                    sum.add(&now.since(before));
                }
            }
            self.users[index] = Some(SlotUser { version: version.to_owned(), nodes: 0, before });
        }
        if let Some(user) = &mut self.users[index] {
            user.nodes += 1;
        }
        slot
    }

    pub(in crate::routing) fn release(&mut self, slot: VersionSlot) {
        let user = slot.0.checked_sub(1).and_then(|index| self.users.get_mut(index));
        if let Some(user) = user.and_then(Option::as_mut) {
            user.nodes = user.nodes.saturating_sub(1);
        }
    }

    /// Returns the requests since the start of the gateway. Leaves out versions without requests and nodes.
    pub(in crate::routing) fn traffic(&self, counters: &VersionCounters) -> NamespaceTraffic {
        let mut others = counters.totals(OTHERS);
        others.iter_mut().zip(&self.retired).for_each(|(sum, retired)| sum.add(retired));
        let users = self.users.iter().enumerate().filter_map(|(index, user)| Some((index, user.as_ref()?)));
        let users = users.map(|(index, SlotUser { version, before, .. })| {
            let [drawn, undrawn] = counters.totals(VersionSlot(index + 1));
            (version.clone(), [drawn.since(&before[0]), undrawn.since(&before[1])])
        });
        let (mut versions, mut undrawn) = (BTreeMap::new(), BTreeMap::new());
        for (version, [of_shares, others]) in users.chain([(OTHER_VERSIONS.to_owned(), others)]) {
            if others.requests > 0 {
                undrawn.insert(version.clone(), others);
            }
            if of_shares.requests > 0 {
                versions.insert(version, of_shares);
            }
        }
        NamespaceTraffic { versions, undrawn }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(counters: &VersionCounters, slot: VersionSlot, requests: u64) {
        counters.of(slot, 0, true).unwrap().requests.add(requests);
    }

    fn requests(slots: &VersionSlots, counters: &VersionCounters) -> Vec<(String, u64)> {
        let traffic = slots.traffic(counters).versions.into_iter();
        traffic.map(|(version, traffic)| (version, traffic.requests)).collect()
    }

    #[test]
    fn a_version_without_nodes_keeps_its_slot_until_another_one_needs_it() {
        let (mut slots, counters) = (VersionSlots::default(), VersionCounters::new(2));
        let first = slots.acquire("v1", &counters);
        count(&counters, first, 5);
        slots.release(first);
        assert_eq!(slots.acquire("v1", &counters), first);
        slots.release(first);
        for version in 2..=REPORT_MAX_VERSIONS {
            assert_ne!(slots.acquire(&format!("v{version}"), &counters), first);
        }
        assert_eq!(requests(&slots, &counters), [("v1".to_owned(), 5)]);

        assert_eq!(slots.acquire("new", &counters), first);
        count(&counters, first, 7);
        let crowded = slots.acquire("one too many", &counters);
        count(&counters, crowded, 1);
        let expected = [("new".to_owned(), 7), (OTHER_VERSIONS.to_owned(), 6)];
        assert_eq!(requests(&slots, &counters), expected);
    }

    #[test]
    fn requests_that_the_shares_did_not_distribute_are_counted_apart() {
        let (mut slots, counters) = (VersionSlots::default(), VersionCounters::new(1));
        let slot = slots.acquire("v1", &counters);
        counters.of(slot, 0, false).unwrap().errors.increment();
        counters.of(slot, 0, false).unwrap().requests.increment();
        let traffic = slots.traffic(&counters);
        assert_eq!((traffic.versions.len(), traffic.undrawn["v1"].errors), (0, 1));
    }
}
