//! Keeps the leader's lease valid on slow disks and slow links.
//!
//! # Why invariant 13 holds
//!
//! A leader acknowledges node heartbeats until `t + Timing::quorum_trust`, where `t` is the timestamp of the last Raft
//! heartbeat that a quorum has acknowledged. No other member is elected before then:
//!
//! 1. `t` is taken before the request is sent, and a response counts only for its own request. A late response leaves
//!    less of the lease, never more, so the RPC timeout does not matter.
//! 2. A follower acknowledges only after its Raft has renewed this leader's lease, which is later than `t`. It then
//!    neither requests nor grants a vote for `Timing::leader_lease`, which is at least `quorum_trust`. The lease is not
//!    stored, so waiting for an fsync would add nothing. A follower that restarts waits out a whole lease instead
//!    (`election.rs`).
//! 3. Every election needs the vote of a member of that quorum. The leader itself does not vote during its lease.
//! 4. Only a leadership transfer overrides leases. The leader stops acknowledging before it, for the rest of its term.
//!
//! Durability is not involved: openraft never advances a follower's log position because of a heartbeat.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::RaftState;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::type_config::TypeConfigExt;
use tokio::time::{Instant, sleep};

use super::machine::Raft;
use super::network::APPEND_TIMEOUT;
use crate::env::Env;
use crate::raft_types::{LogId, TypeConfig};

/// How often the timestamp of a queued heartbeat is refreshed per heartbeat interval.
const REFRESHES_PER_INTERVAL: u32 = 5;

/// Responds to the leader's heartbeats without waiting for the disk.
///
/// openraft responds to a heartbeat only after all earlier entries are synced. With a slow disk, each write would then
/// cost the leader its lease.
pub(crate) struct HeartbeatResponder {
    env: Env,
    raft: Raft,
    /// Since when openraft has been holding back its response to one sampled heartbeat.
    syncing_since: Mutex<Option<Instant>>,
}

impl HeartbeatResponder {
    pub(crate) fn new(env: Env, raft: Raft) -> Self {
        Self { env, raft, syncing_since: Mutex::default() }
    }

    /// Passes a heartbeat to Raft, and responds as soon as Raft has renewed the leader's lease.
    ///
    /// Must not be used for appends of the replication stream, even empty ones: their success means that the log is
    /// durable up to `prev_log_id`.
    pub(crate) async fn respond(
        self: &Arc<Self>,
        heartbeat: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RaftError<TypeConfig>> {
        let AppendEntriesRequest { vote, prev_log_id, .. } = heartbeat;
        let arrived = TypeConfig::now();
        let raft = self.raft.clone();
        let mut synced = Box::pin(async move { raft.append_entries(heartbeat).await });
        let is_renewed = self.raft.with_raft_state(move |state| {
            *state.vote_ref() == vote
                && state.vote_last_modified() >= Some(arrived)
                && prev_log_id.is_none_or(|log_id| contains(state, log_id))
        });

        // Biased, so that Raft gets the heartbeat first. `is_renewed` is never dropped early, which Raft logs as an error.
        let mut is_renewed = std::pin::pin!(is_renewed);
        let is_renewed = tokio::select! {
            biased;
            response = &mut synced => {
                is_renewed.await?;
                return response;
            }
            is_renewed = &mut is_renewed => is_renewed?,
        };
        if !is_renewed || self.is_disk_stalled() {
            return synced.await;
        }

        self.watch_disk(synced);
        Ok(AppendEntriesResponse::Success)
    }

    /// A member whose disk hangs must not count towards a quorum. This also bounds the responses that Raft holds back.
    fn is_disk_stalled(&self) -> bool {
        self.syncing_since().is_some_and(|since| self.env.now() > since + APPEND_TIMEOUT)
    }

    fn watch_disk(self: &Arc<Self>, synced: impl Future + Send + 'static) {
        let mut since = self.syncing_since();
        if since.is_none() {
            *since = Some(self.env.now());
            let responder = Arc::clone(self);
            tokio::spawn(async move {
                synced.await;
                *responder.syncing_since() = None;
            });
        }
    }

    fn syncing_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.syncing_since.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn contains(state: &RaftState<TypeConfig>, log_id: LogId) -> bool {
    state.log_ids.get(log_id.index()) == Some(log_id)
}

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
