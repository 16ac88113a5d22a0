//! Decides whether nodes without heartbeats receive traffic.
//!
//! A node is silent when its heartbeats are missing. The registry cannot know why: the node may be dead, or
//! only its connection to the registry may be cut while gateways still reach it. Gateways apply this rule to
//! their routing tables, and the registry to the answers of `sync`, which is for gateways that poll.

use std::ops::RangeInclusive;

/// The time to live of a node, unless its registration or the members' settings name another.
pub const USUAL_TTL_SECONDS: u64 = 30;

/// Returns true if the silent nodes of a namespace may receive traffic. They may while the online nodes have
/// less than half of the namespace's weight.
///
/// So one crashed node out of several equal ones takes no traffic any more. But if most nodes of a service
/// are cut off from the registry, they continue to serve, and a single canary that is still online does not
/// get all traffic. `silent_weight` is the [`Peak`] of the silent nodes.
pub const fn are_silent_nodes_candidates(online_weight: u64, silent_weight: u64) -> bool {
    online_weight < silent_weight
}

/// Estimates the time from a silent node's registration to its last heartbeat, in milliseconds since 1970.
///
/// It went offline a time to live later, when its replacement was long running. The first heartbeat was due after a third of that
/// time. Without `ttl_seconds`, this assumes the default of a cluster.
pub fn lifetime(created_ms: u64, offline_ms: u64, ttl_seconds: Option<u64>) -> RangeInclusive<u64> {
    let ttl_ms = 1_000 * ttl_seconds.unwrap_or(USUAL_TTL_SECONDS);
    created_ms..=offline_ms.saturating_sub(ttl_ms).max(created_ms.saturating_add(ttl_ms / 3)).min(offline_ms)
}

/// The greatest weight that was alive at one time.
///
/// A partition silences nodes that ran side by side. Nodes that died one after another, each replaced by the next, never did, so
/// their weights must not be added up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Peak {
    /// The sum of the weights at that time.
    pub weight: u64,
    /// The last time at which it was reached, in milliseconds since 1970.
    pub at_ms: u64,
}

impl Peak {
    /// Takes the lifetime of each node in milliseconds since 1970, and its weight. If a lifetime ends before it begins, a clock has
    /// jumped, and all nodes count.
    pub fn of(nodes: impl IntoIterator<Item = (RangeInclusive<u64>, u64)>) -> Self {
        let nodes: Vec<_> = nodes.into_iter().filter(|(_, weight)| *weight > 0).collect();
        if nodes.iter().any(|(lifetime, _)| lifetime.is_empty()) {
            return Self { weight: nodes.iter().map(|(_, weight)| weight).sum(), at_ms: 0 };
        }

        let mut events: Vec<_> = nodes
            .iter()
            .flat_map(|(lifetime, weight)| {
                [(*lifetime.start(), false, *weight), (*lifetime.end(), true, *weight)]
            })
            .collect();
        events.sort_unstable();

        let mut peak = Self::default();
        let mut alive = 0;
        for (at_ms, is_end, weight) in events {
            alive = if is_end { alive - weight } else { alive + weight };
            if alive >= peak.weight {
                peak = Self { weight: alive, at_ms };
            }
        }
        peak
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_ends_with_the_last_heartbeat() {
        assert_eq!(lifetime(0, 90_000, None), 0..=60_000);
        assert_eq!(lifetime(0, 9_000, Some(9)), 0..=3_000, "it was cut off before its first heartbeat");
        assert!(lifetime(5_000, 4_000, None).is_empty(), "the clock has jumped back");
    }

    #[test]
    fn only_nodes_that_ran_side_by_side_add_up() {
        let peak = |lifetimes: &[(u64, u64)]| {
            let peak = Peak::of(lifetimes.iter().map(|(start, end)| (*start..=*end, 100)));
            (peak.weight, peak.at_ms)
        };
        assert_eq!(peak(&[]), (0, 0));
        assert_eq!(peak(&[(1, 2), (3, 4), (5, 6)]), (100, 5));
        assert_eq!(peak(&[(1, 50), (3, 70), (50, 90), (95, 99)]), (300, 50));
        assert_eq!(peak(&[(1, 50), (100, 50)]), (200, 0), "the clock has jumped back");
    }

    #[test]
    fn silent_nodes_take_traffic_while_they_have_most_of_the_weight() {
        assert!(are_silent_nodes_candidates(0, 1), "no node is online");
        assert!(are_silent_nodes_candidates(1, 200), "a canary does not take over");
        assert!(!are_silent_nodes_candidates(100, 100), "one of two equal nodes is dead");
        assert!(!are_silent_nodes_candidates(0, 0), "there are no silent nodes, or their weight is 0");
    }
}
