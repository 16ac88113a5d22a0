//! Picks an index at random by weight, in constant time and without rounding.
//!
//! This is Walker's alias method. There are as many columns as weights, and each column is as high as the sum
//! of all weights. Below a threshold, a column belongs to its own index; above it, to one other index, its
//! alias. Because heights are integers, each index owns exactly `weight × columns` units of all columns, and
//! a weight of 0 owns none.

/// Picks an index of a list of weights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WeightedIndex {
    columns: Box<[Column]>,
    /// The height of each column: the sum of all weights.
    total: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Column {
    /// Below this height, the column belongs to its own index.
    threshold: u64,
    /// From the threshold on, the column belongs to this index.
    alias: u32,
}

impl WeightedIndex {
    /// Returns `None` if the sum of the weights is 0.
    pub(crate) fn new(weights: &[u32]) -> Option<Self> {
        let total: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
        if total == 0 {
            return None;
        }
        let count = u64::try_from(weights.len()).ok()?;
        // The units of each index, which are distributed over the columns.
        let mut owned: Vec<u64> = weights.iter().map(|weight| u64::from(*weight) * count).collect();
        let mut columns = Vec::with_capacity(weights.len());
        for index in 0..u32::try_from(weights.len()).ok()? {
            columns.push(Column { threshold: total, alias: index });
        }
        let (mut short, mut tall): (Vec<usize>, Vec<usize>) =
            (0..owned.len()).partition(|index| owned[*index] < total);
        while let (Some(low), Some(high)) = (short.pop(), tall.last().copied()) {
            columns[low] = Column { threshold: owned[low], alias: columns[high].alias };
            // `high` fills the rest of the column of `low`, and has that many units less for other columns.
            owned[high] -= total - owned[low];
            if owned[high] < total {
                tall.pop();
                short.push(high);
            }
        }
        Some(Self { columns: columns.into(), total })
    }

    pub(crate) fn pick(&self, random: &mut fastrand::Rng) -> usize {
        let index = random.usize(..self.columns.len());
        let column = self.columns[index];
        if random.u64(..self.total) < column.threshold { index } else { column.alias as usize }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the units that each index owns in all columns.
    fn owned(table: &WeightedIndex) -> Vec<u64> {
        let mut owned = vec![0; table.columns.len()];
        for (index, column) in table.columns.iter().enumerate() {
            owned[index] += column.threshold;
            owned[column.alias as usize] += table.total - column.threshold;
        }
        owned
    }

    #[test]
    fn each_index_owns_exactly_its_share_for_any_weights() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..2_000 {
            let weights: Vec<u32> = (0..random.usize(1..40))
                .map(|_| if random.u8(..4) == 0 { 0 } else { random.u32(0..=1_000_000) })
                .collect();
            let count = weights.len() as u64;
            let expected: Vec<u64> = weights.iter().map(|weight| u64::from(*weight) * count).collect();
            match WeightedIndex::new(&weights) {
                Some(table) => assert_eq!(owned(&table), expected, "{weights:?}"),
                None => assert!(weights.iter().all(|weight| *weight == 0)),
            }
        }
    }

    #[test]
    fn a_weight_of_zero_is_never_picked() {
        let mut random = fastrand::Rng::with_seed(1);
        let table = WeightedIndex::new(&[0, 1, 0, 10_000, 0]).unwrap();
        for _ in 0..200_000 {
            assert!(matches!(table.pick(&mut random), 1 | 3));
        }
    }

    #[test]
    fn picks_follow_the_weights() {
        let mut random = fastrand::Rng::with_seed(2);
        let table = WeightedIndex::new(&[90, 10]).unwrap();
        let mut picked = [0_u32; 2];
        for _ in 0..100_000 {
            picked[table.pick(&mut random)] += 1;
        }
        // The standard deviation of the second count is about 95.
        assert!((9_500..=10_500).contains(&picked[1]), "{picked:?}");
    }

    #[test]
    fn weights_that_add_up_to_zero_allow_no_pick() {
        assert_eq!(WeightedIndex::new(&[]), None);
        assert_eq!(WeightedIndex::new(&[0, 0]), None);
    }
}
