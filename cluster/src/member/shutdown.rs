//! Gives up leadership, and stops a member.

use std::time::Duration;

use kenger_types::MemberId;
use tokio::time::timeout;

use super::parts::Parts;
use super::replica::Replica;
use super::successors;
use crate::leader::transfer_leadership;

/// A stopping leader waits this long for writes that are under way, before it transfers leadership. They
/// continue after that as well.
const DRAIN_BEFORE_TRANSFER: Duration = Duration::from_millis(500);

/// Raft and the store may take this long to end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough to finish a small file. A large snapshot or backup does not delay the shutdown further.
const DISK_WORK_TIMEOUT: Duration = Duration::from_secs(2);

impl Parts {
    /// Transfers leadership to one of the first `candidates`. Returns false if none took over. This member does not count as a
    /// leader after that.
    async fn transfer_leadership(&self, candidates: &[MemberId]) -> bool {
        // The next leader does not know heartbeats that are acknowledged from here on.
        self.leader.observer.step_down();
        let _paused = self.keeper.pause();
        let _ = timeout(DRAIN_BEFORE_TRANSFER, self.proposer.drained()).await;
        transfer_leadership(&self.replica.raft, &self.leader, &self.replica.elections, candidates).await
    }

    /// As [`Self::transfer_leadership`], for a member that keeps running.
    pub(super) async fn hand_over(&self, candidates: &[MemberId]) -> bool {
        let is_transferred = self.transfer_leadership(candidates).await;
        if !self.stopping().is_cancelled() {
            self.leader.observer.may_lead_again();
        }
        is_transferred
    }

    pub(super) async fn shutdown(&self) {
        let Replica { raft, store, .. } = &self.replica;
        let timing = &self.config.timing;
        let successors = successors::ranked(self, &self.health.view());
        self.stopping().cancel();
        if !self.transfer_leadership(&successors).await {
            tracing::warn!("no member took over leadership; the others will elect a leader");
        }
        let _ = timeout(timing.commit_timeout, self.proposer.drained()).await;
        self.hub.close();
        if !matches!(timeout(CLOSE_TIMEOUT, raft.try_shutdown()).await, Ok(Ok(()))) {
            tracing::warn!("Raft did not end cleanly");
        }
        self.stop.cancel();
        self.port_closed.cancelled().await;
        // Closing the store unlocks the data directory.
        let _ = timeout(DISK_WORK_TIMEOUT, self.leader.env.disk_io().close()).await;
        if timeout(CLOSE_TIMEOUT, store.log_store.close()).await.is_err() {
            tracing::warn!("the store did not close in time; no acknowledged write is lost");
        }
    }
}
