//! Counts of durations in buckets. A doubling has four buckets, so that a quantile is exact to a fifth.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Number of buckets. The first one is below 64 µs, and the last one from 67 s on.
pub const BUCKETS: usize = 82;

/// The lower bound of the second bucket is this power of two, in microseconds.
const FIRST_LOG2_US: u32 = 6;
const PER_DOUBLING_LOG2: u32 = 2;

/// Returns the bucket of a duration in microseconds.
pub fn bucket(us: u64) -> usize {
    let Some(log2) = us.checked_ilog2().filter(|log2| *log2 >= FIRST_LOG2_US) else { return 0 };
    let quarter = (us >> (log2 - PER_DOUBLING_LOG2)) as usize & ((1 << PER_DOUBLING_LOG2) - 1);
    let doubling = (log2 - FIRST_LOG2_US) as usize;
    (1 + (doubling << PER_DOUBLING_LOG2) + quarter).min(BUCKETS - 1)
}

/// Returns the upper bound of a bucket in microseconds, which belongs to the next bucket. The last bucket has none.
pub fn upper_bound_us(bucket: usize) -> u64 {
    let (doubling, quarter) = (bucket >> PER_DOUBLING_LOG2, bucket as u64 & ((1 << PER_DOUBLING_LOG2) - 1));
    ((1 << PER_DOUBLING_LOG2) + quarter) << (doubling as u32 + FIRST_LOG2_US - PER_DOUBLING_LOG2)
}

/// Counts by [`bucket`], without empty buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Latencies(BTreeMap<u8, u64>);

impl Latencies {
    /// Adds durations to a bucket.
    pub fn add(&mut self, bucket: usize, count: u64) {
        if let Ok(bucket) = u8::try_from(bucket.min(BUCKETS - 1))
            && count > 0
        {
            let sum = self.0.entry(bucket).or_default();
            *sum = sum.saturating_add(count);
        }
    }

    /// Returns the buckets that are not empty, with their counts.
    pub fn iter(&self) -> impl Iterator<Item = (usize, u64)> {
        self.0.iter().map(|(bucket, count)| (usize::from(*bucket), *count))
    }

    /// Returns the durations since an earlier count.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let mut since = Self::default();
        for (bucket, count) in &self.0 {
            let before = earlier.0.get(bucket).copied().unwrap_or(0);
            since.add(usize::from(*bucket), count.saturating_sub(before));
        }
        since
    }

    /// Returns the number of durations.
    pub fn count(&self) -> u64 {
        self.0.values().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Returns true if there are no durations.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the upper bound in microseconds of [`Latencies::quantile_bucket`].
    pub fn quantile_us(&self, quantile: f64) -> Option<u64> {
        self.quantile_bucket(quantile).map(upper_bound_us)
    }

    /// Returns the bucket that has this quantile, such as 0.99; `None` without durations.
    #[expect(clippy::cast_precision_loss, reason = "counts below 2^53")]
    pub fn quantile_bucket(&self, quantile: f64) -> Option<usize> {
        let (count, mut sum) = (self.count() as f64, 0);
        let found = self.iter().find(|(_, in_bucket)| {
            sum += in_bucket;
            sum as f64 >= quantile * count
        });
        found.map(|(bucket, _)| bucket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_follow_each_other_without_a_gap() {
        assert_eq!([0, 63, 64, 79, 80, 127, 128, 160].map(bucket), [0, 0, 1, 1, 2, 4, 5, 6]);
        for of in 0..BUCKETS - 1 {
            let bound = upper_bound_us(of);
            assert_eq!((bucket(bound - 1), bucket(bound)), (of, of + 1), "{bound} µs");
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
        assert_eq!(upper_bound_us(BUCKETS - 2), 1 << 26);
    }

    #[test]
    fn a_quantile_is_the_bound_of_its_bucket() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.quantile_us(0.5), None);
        latencies.add(bucket(1_000), 98);
        latencies.add(bucket(50_000), 2);
        assert_eq!(
            [0.0, 0.5, 0.98, 0.99, 1.0].map(|it| latencies.quantile_us(it)),
            [Some(1_024), Some(1_024), Some(1_024), Some(57_344), Some(57_344)]
        );
        assert_eq!(serde_json::to_string(&latencies).unwrap(), r#"{"16":98,"39":2}"#);
    }
}
