//! Counters that several threads can increase.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use kenger_types::outcome::{Counter, Counts};

#[derive(Debug)]
#[repr(align(64))]
pub(super) struct Cell([AtomicU64; Counter::COUNT]);

impl Default for Cell {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Cell {
    pub(super) fn increment(&self, counter: Counter) {
        if let Some(count) = self.0.get(counter.index()) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a request that has exceeded these latency bounds.
    pub(super) fn exceed(&self, bounds: Range<u8>) {
        bounds.for_each(|bound| self.increment(Counter::SlowerThan(bound)));
    }

    /// Reverses [`Cell::exceed`].
    pub(super) fn retract(&self, bounds: Range<u8>) {
        bounds.for_each(|bound| self.decrement(Counter::SlowerThan(bound)));
    }

    pub(super) fn decrement(&self, counter: Counter) {
        self.0[counter.index()].fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn requests(&self) -> u64 {
        self.0[Counter::Requests.index()].load(Ordering::Relaxed)
    }

    pub(super) fn sum<'a>(cells: impl Iterator<Item = &'a Self>) -> Counts {
        let mut sum = Counts::ZERO;
        for cell in cells.filter(|cell| cell.requests() > 0) {
            sum.add(&Counts::from_fn(|index| cell.0[index].load(Ordering::Relaxed)));
        }
        sum
    }
}
