//! Finds out which members work, right before a change that depends on them.
//!
//! The leader commits an entry and sees who stores it. Heartbeats prove less: a member that has just crashed has acknowledged the
//! last one, and one whose disk hangs acknowledges the next.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::error::MembershipError;
use crate::leader::{Observer, Proposer};
use crate::raft::Raft;
use crate::raft_types::Metrics;

/// The members that have stored a new entry.
pub(super) struct RollCall(BTreeSet<u64>);

impl RollCall {
    /// Returns as soon as `suffices` holds. Otherwise the others have as long as the majority took, and the limit of a stall.
    ///
    /// # Errors
    /// This member does not lead, or cannot commit and so cannot tell who works. The caller retries.
    pub(super) async fn take(
        raft: &Raft,
        observer: &Observer,
        proposer: &Proposer,
        stall_limit: Duration,
        suffices: impl Fn(&Self) -> bool + Sync,
    ) -> Result<Self, MembershipError> {
        let term = observer.lead().ok_or(MembershipError::NotLeader(None))?;
        let last_before = observer.metrics().last_log_index;

        let started = Instant::now();
        proposer.test_commit(Some(term)).await.map_err(|_| MembershipError::NotLeader(None))?;
        let waiting = raft.wait(Some(started.elapsed() + stall_limit));
        let _ = waiting.metrics(|metrics| suffices(&Self::of(metrics, last_before)), "roll call").await;

        let roll_call = Self::of(&raft.metrics().borrow_watched(), last_before);
        if observer.lead() == Some(term) { Ok(roll_call) } else { Err(MembershipError::NotLeader(None)) }
    }

    fn of(metrics: &Metrics, last_before: Option<u64>) -> Self {
        let stored = metrics.replication.iter().flatten();
        Self(
            stored
                .filter(|(_, last)| last.map(|last| last.index()) > last_before)
                .map(|(id, _)| *id)
                .collect(),
        )
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.0.contains(&id)
    }

    /// Rejects a change after which too few voters would work: nothing could be written then, and nothing could undo the
    /// change.
    pub(super) fn check_majority(&self, voters: &BTreeSet<u64>) -> Result<(), MembershipError> {
        let working = voters.intersection(&self.0).count();
        let all = voters.len();
        let needed = all / 2 + 1;
        if working >= needed {
            return Ok(());
        }
        Err(MembershipError::Refused(format!(
            "the cluster would have {all} voters, and only {working} of them respond and store writes, but {needed} are \
             needed; first repair the others as `kengerctl cluster status` says, or remove those that are lost"
        )))
    }
}
