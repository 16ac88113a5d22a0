//! Holds back new elections while the current one waits for a slow disk, and right after a restart. Also keeps a member
//! that makes no progress out of the way of the others.
//!
//! An election takes two fsyncs in sequence: the candidate's vote and the voter's. openraft's election timer keeps
//! running meanwhile, so on a slow disk each election would be replaced by the next before it can end. Therefore a
//! member neither requests nor grants pre-votes while it syncs a vote, and for a multiple of its fsync time afterwards.
//! On a fast disk the pause ends long before the election timer does, so failover takes no longer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kenger_types::MemberId;
use openraft::vote::RaftLeaderId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until};

use crate::config::Timing;
use crate::env::Env;
use crate::storage::{LogStore, VoteSync};

/// Fsyncs until another member has stored a vote: one that is already in progress, and that of the vote.
const SYNCS_PER_VOTE: u32 = 2;

/// Fsyncs of a leadership transfer: two each for the target's last entries, its vote, and the vote of another member.
const SYNCS_PER_TRANSFER: u32 = 6;

/// Maximum pause, so that a single stalled fsync cannot prevent elections for long.
const PAUSE_MAX: Duration = Duration::from_secs(6);

/// Decides whether this member supports a new election.
pub(crate) struct ElectionGate {
    env: Env,
    log: LogStore,
    /// End of the leader lease that this member may have granted just before its restart. The leader relies on it
    /// (invariant 13). openraft restores it only if the vote's `committed` flag was stored, which a crash can lose.
    earlier_lease_end: Instant,
    /// Until then, the target of a leadership transfer may still be syncing.
    transfer_end: Mutex<Instant>,
    /// Until then, this member asks for no votes.
    abstention_end: Mutex<Instant>,
    is_muted: AtomicBool,
}

impl ElectionGate {
    pub(crate) fn new(env: Env, me: MemberId, timing: &Timing, log: LogStore) -> Self {
        let now = env.now();
        let was_follower = log.position().vote.is_some_and(|vote| *vote.leader_id().node_id() != me.0);
        let earlier_lease_end = if was_follower { now + timing.leader_lease() } else { now };

        Self {
            env,
            log,
            earlier_lease_end,
            transfer_end: Mutex::new(now),
            abstention_end: Mutex::new(now),
            is_muted: AtomicBool::new(false),
        }
    }

    /// Checks that this member may request or grant a pre-vote.
    ///
    /// # Errors
    /// The reason why it may not.
    pub(crate) fn check_pre_vote(&self) -> Result<(), &'static str> {
        let now = self.env.now();
        if now < self.earlier_lease_end {
            return Err("the member has just restarted");
        }
        if now < *self.transfer_end() {
            return Err("a leadership transfer is in progress");
        }

        let is_electing = match self.log.vote_sync() {
            VoteSync::Never => false,
            VoteSync::InProgress => true,
            VoteSync::Finished(at) => now < at + self.time_for(SYNCS_PER_VOTE),
        };
        if is_electing { Err("an election is in progress") } else { Ok(()) }
    }

    /// Checks that this member may request a pre-vote.
    ///
    /// # Errors
    /// The reason why it may not.
    pub(super) fn check_candidacy(&self) -> Result<(), &'static str> {
        if self.env.now() < *self.abstention_end.lock() {
            return Err("another member would lead better");
        }
        self.check_pre_vote()
    }

    /// Gives the other members a head start in an election. It ends, because only this member may have the log to win.
    pub(crate) fn abstain_for(&self, time: Duration) {
        *self.abstention_end.lock() = self.env.now() + time;
    }

    /// A muted leader sends neither heartbeats nor entries, so its followers elect another one. Unlike a transfer, that needs
    /// neither its disk nor a follower with all of its entries. To Raft it is a loss of messages, and so it is always safe.
    pub(crate) fn set_muted(&self, is_muted: bool) {
        self.is_muted.store(is_muted, Ordering::Relaxed);
    }

    pub(super) fn is_muted(&self) -> bool {
        self.is_muted.load(Ordering::Relaxed)
    }

    /// Waits until no leader can rely on a lease from before this member's restart.
    pub(crate) async fn wait_for_earlier_lease(&self) {
        if self.env.now() < self.earlier_lease_end {
            sleep_until(self.earlier_lease_end).await;
        }
    }

    /// Keeps this member from competing with the target of a leadership transfer. Returns for how long.
    pub(crate) fn pause_for_transfer(&self) -> Duration {
        let pause = self.time_for(SYNCS_PER_TRANSFER);
        *self.transfer_end() = self.env.now() + pause;
        pause
    }

    fn time_for(&self, syncs: u32) -> Duration {
        self.log.last_sync_time().saturating_mul(syncs).min(PAUSE_MAX)
    }

    fn transfer_end(&self) -> MutexGuard<'_, Instant> {
        self.transfer_end.lock()
    }
}

#[cfg(test)]
mod tests {
    use openraft::storage::RaftLogStorage;

    use super::*;
    use crate::codec::tests::golden::vote;
    use crate::config::StoreKind;
    use crate::storage;

    #[tokio::test(start_paused = true)]
    async fn a_restarted_follower_honors_the_lease_that_it_may_have_granted() {
        let directory = tempfile::tempdir().unwrap();
        let env = Env::system();
        let open = || storage::open(directory.path(), StoreKind::Redb, env.disk_io()).unwrap().log_store;
        let mut log = open();
        log.save_vote(&vote(7, 2)).await.unwrap();
        log.close().await;

        let log = open();
        let timing = Timing::default();
        let restarted = env.now();
        let former_leader = ElectionGate::new(env.clone(), MemberId(2), &timing, log.clone());
        let follower = ElectionGate::new(env.clone(), MemberId(1), &timing, log);
        assert_eq!(former_leader.check_pre_vote(), Ok(()));
        assert!(follower.check_pre_vote().is_err());

        follower.wait_for_earlier_lease().await;
        assert!(restarted.elapsed() >= timing.quorum_trust());
        assert_eq!(follower.check_pre_vote(), Ok(()));
    }
}
