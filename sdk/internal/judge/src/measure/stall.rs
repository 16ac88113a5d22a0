//! Recognizes by the checks that both versions stall, as when their machine or database does. Clients may not show it, because the
//! stable version has few of them in the last step, and then none.

use std::collections::BTreeMap;

use kenger_types::outcome::{Counter, Counts, LATENCY_BOUNDS};

use super::account::Account;
use super::signal::{OVERDUE_REPEATEDLY_BOUND, requests, settled};

/// A check that is slow more often than once in this many requests shows no stall.
const RARITY_MIN: u64 = 10;

#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    continues: bool,
}

impl StallDetector {
    /// Returns whether the latest second was part of a stall.
    pub(crate) fn observe(&mut self, checks: &BTreeMap<String, Account>) -> bool {
        let slow = |counts: &Counts| counts.get(Counter::SlowerThan(OVERDUE_REPEATEDLY_BOUND));
        let is_waiting = |counts: &Counts| requests(counts) > settled(counts);
        let begins = checks.values().any(|Account { latest, reported, .. }| {
            slow(&latest.stable) > 0
                && RARITY_MIN * slow(&reported.stable) <= reported.stable.get(Counter::Requests)
                && (slow(&latest.canary) > 0 || is_waiting(&reported.canary))
        });

        let is_stall = begins || self.continues;
        self.continues = is_stall
            && checks.values().any(|check| is_waiting(&check.reported.stable))
            && (begins || checks.values().all(|check| settled(&check.latest.stable) == 0.0));
        is_stall
    }
}

/// Returns only the latency counters.
pub(crate) fn delays(counts: &Counts) -> Counts {
    let mut delays = Counts::ZERO;
    (0..LATENCY_BOUNDS)
        .map(Counter::SlowerThan)
        .for_each(|counter| delays.increase(counter, counts.get(counter)));
    delays
}
