//! Weighted rendezvous hashing. For each seed, every node draws an exponentially distributed time whose rate is its weight, and
//! the earliest wins. Shares follow the weights exactly, and a change of one node moves only seeds to or from that node.
//!
//! Gateways of adjacent releases must agree, so the hash function is fixed.

use super::NodeKey;

/// Returns the winner among the usable nodes, each of which has a key and a positive weight.
///
/// Most nodes cost a few multiplications: the logarithm and `is_usable` are needed only for those that may be the earliest so far,
/// whose number grows logarithmically.
pub(in crate::routing) fn winner(
    seed: u64,
    nodes: impl Iterator<Item = (NodeKey, u32)>,
    is_usable: impl Fn(usize) -> bool,
) -> Option<usize> {
    let seed = mix(seed);
    let mut earliest = f64::INFINITY;
    let mut winner = None;
    for (index, (key, weight)) in nodes.enumerate() {
        let weight = f64::from(weight);
        let uniform = (mix(seed ^ key.0) >> 11) as f64 / (1_u64 << 53) as f64;
        // -ln(1 - x) is at least x.
        if uniform >= earliest * weight {
            continue;
        }

        let time = -(-uniform).ln_1p() / weight;
        if time < earliest && is_usable(index) {
            earliest = time;
            winner = Some(index);
        }
    }
    winner
}

/// The output function of `SplitMix64`.
pub(super) fn mix(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn nodes(weights: &[u32]) -> impl Iterator<Item = (NodeKey, u32)> {
        (1..).map(|number| NodeKey(mix(number))).zip(weights.iter().copied())
    }

    #[test]
    fn shares_follow_the_weights_and_only_the_seeds_of_a_missing_node_move() {
        let weights = [100, 300, 600];
        let mut wins = [0_u32; 3];
        for seed in 0..20_000 {
            let first = winner(seed, nodes(&weights), |_| true).unwrap();
            let second = winner(seed, nodes(&weights), |index| index != 1).unwrap();
            assert!(second != 1 && (first == 1 || first == second), "{seed}");
            wins[first] += 1;
        }

        // No standard deviation exceeds 70.
        assert!(wins.iter().zip(weights).all(|(wins, weight)| wins.abs_diff(20 * weight) < 300), "{wins:?}");
        assert_eq!(winner(0, nodes(&weights), |_| false), None);
    }

    #[test]
    fn few_nodes_of_a_large_namespace_are_examined() {
        let examined = Cell::new(0);
        winner(1, nodes(&vec![100; 10_000]), |_| {
            examined.update(|count| count + 1);
            true
        });
        assert!(examined.get() < 30, "{examined:?}");
    }
}
