//! Keeps the leader's lease valid on slow links.
//!
//! # Why invariant 13 holds
//!
//! A leader acknowledges node heartbeats until `t + Timing::quorum_trust`, where `t` is the timestamp of the last Raft
//! heartbeat that a quorum has acknowledged. No other member is elected before then:
//!
//! 1. `t` is taken before the request is sent, and a response never counts for a later request. A late response leaves
//!    less of the lease, never more, so the RPC timeout does not matter.
//! 2. A follower acknowledges only after its Raft has renewed this leader's lease, which is later than `t`. It then
//!    neither requests nor grants a vote for `Timing::leader_lease`, which is at least `quorum_trust`. The lease is not
//!    stored, so waiting for an fsync would add nothing. A follower that restarts waits out a whole lease instead
//!    (`election.rs`).
//! 3. Every election needs the vote of a member of that quorum. The leader itself does not vote during its lease,
//!    and becomes a candidate again only after it has ceased to lead.
//! 4. Only a leadership transfer overrides leases, and only those of the leader that asked for it
//!    (`peer/raft_message.rs`). That leader stops acknowledging before it, for the rest of its term.
//!
//! Durability is not involved: openraft never advances a follower's log position because of a heartbeat.

use std::ops::Range;
use std::time::Duration;

use openraft::async_runtime::{Instant as _, WatchReceiver};
use tokio::time::sleep;

use super::machine::Raft;
use crate::config::Timing;

/// How often the timestamp of a queued heartbeat is refreshed per heartbeat interval.
const REFRESHES_PER_INTERVAL: u32 = 5;

/// Refreshes the timestamp of the next heartbeat while the leader's lease is more than half over. Runs until Raft has
/// ended.
///
/// openraft has one heartbeat in flight per follower, so a lease must last for two round trips, plus the time that the
/// next heartbeat has spent in the queue. A new heartbeat replaces the queued one, which keeps that time short.
pub(super) async fn refresh_queued(raft: Raft) {
    let lease = Duration::from_millis(raft.config().election_timeout_max);
    let pause_min = Duration::from_millis(raft.config().heartbeat_interval) / REFRESHES_PER_INTERVAL;
    let threshold = lease / 2;
    let metrics = raft.metrics();

    while metrics.borrow_watched().running_state.is_ok() {
        let age = metrics.borrow_watched().last_quorum_acked.as_ref().map(|acked| acked.elapsed());
        let age = age.filter(|age| *age < lease).unwrap_or_default();
        if age >= threshold && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        sleep(threshold.saturating_sub(age).max(pause_min)).await;
    }
}

/// Returns the round-trip times after which the queued heartbeat is dropped in favor of the next one.
///
/// Above half a lease, the lease lapses before each response, and openraft does not refresh the queued heartbeat meanwhile.
/// Each one would be older than the last, until no response renews the lease. After an even longer round trip, openraft may
/// send no next heartbeat, and the queued one is the leader's last chance.
pub(super) fn outdating_round_trips(timing: &Timing) -> Range<Duration> {
    let lease = timing.leader_lease();
    let queued_max = timing.heartbeat_interval + timing.heartbeat_interval / REFRESHES_PER_INTERVAL;
    lease / 2..lease.saturating_sub(queued_max)
}
