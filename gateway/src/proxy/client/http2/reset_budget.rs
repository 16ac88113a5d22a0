//! Limits how many streams a client may reset (rapid reset, CVE-2023-44487).
//!
//! A reset stream no longer counts as concurrent, although its request may already keep a node busy. h2 limits only resets
//! that arrive together with their requests.

use std::time::Duration;

use tokio::time::Instant;

/// Enough for a browser that cancels all its streams several times in a row.
const BURST: u32 = 1_000;
/// One more reset is allowed after each such interval, and for each stream that ends without one.
const REFILL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct ResetBudget {
    /// The time that the budget needs to be full again.
    debt: Duration,
    updated_at: Instant,
}

impl ResetBudget {
    pub(super) fn new(now: Instant) -> Self {
        Self { debt: Duration::ZERO, updated_at: now }
    }

    pub(super) fn deposit(&mut self) {
        self.debt = self.debt.saturating_sub(REFILL_INTERVAL);
    }

    pub(super) fn withdraw(&mut self, now: Instant) {
        self.debt = self.debt.saturating_sub(now - self.updated_at) + REFILL_INTERVAL;
        self.updated_at = now;
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.debt > REFILL_INTERVAL * BURST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_and_completed_streams_refill_the_budget() {
        let start = Instant::now();
        let mut budget = ResetBudget::new(start);
        (0..BURST).for_each(|_| budget.withdraw(start));
        budget.deposit();
        budget.withdraw(start);
        budget.withdraw(start + REFILL_INTERVAL);
        assert!(!budget.is_exhausted());

        budget.withdraw(start + REFILL_INTERVAL);
        assert!(budget.is_exhausted());
    }
}
