//! Counters that are cheap enough for each request. A counter has one writing thread, so that counting is a
//! plain addition without an atomic read-modify-write, and no cache line moves between cores.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use derive_more::Deref;
use kenger_types::latency::{self, Latencies};

/// A number that only grows. One thread adds, any thread may read.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    /// Adds one. Must be called by one thread only: with two writers, counts are lost.
    #[inline]
    pub(crate) fn increment(&self) {
        self.add(1);
    }

    /// Adds `amount`, under the same condition as [`Counter::increment`].
    #[inline]
    pub(crate) fn add(&self, amount: u64) {
        self.0.store(self.0.load(Ordering::Relaxed).wrapping_add(amount), Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Aligns a value so that it shares no cache line with its neighbours. 128 bytes, because processors fetch
/// lines of 64 bytes in pairs.
#[derive(Debug, Default, Deref)]
#[repr(align(128))]
pub(crate) struct Padded<T>(T);

/// Counts durations by [`latency::bucket`].
#[derive(Debug)]
pub(crate) struct Latency {
    buckets: [Counter; latency::BUCKETS],
    sum_us: Counter,
}

impl Default for Latency {
    fn default() -> Self {
        Self { buckets: std::array::from_fn(|_| Counter::default()), sum_us: Counter::default() }
    }
}

impl Latency {
    #[inline]
    pub(crate) fn record(&self, duration: Duration) {
        let us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.buckets[latency::bucket(us)].increment();
        self.sum_us.add(us);
    }

    pub(crate) fn add_to(&self, sum: &mut Latencies) {
        self.buckets.iter().enumerate().for_each(|(bucket, count)| sum.add(bucket, count.get()));
    }

    pub(crate) fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us.get())
    }
}
