//! Refuses data directories that went back in time, and second processes with the same identity.
//!
//! A member must never forget a vote that it gave or an entry that it acknowledged. An old copy of its data
//! directory has forgotten both, although it is intact and belongs to the right member. The member cannot see
//! this in the directory, but the other members can remind it.
//!
//! # What members remember
//!
//! Each start of a member draws a random [`StartId`] and adds it durably to the list in its data directory
//! ([`history`]), before it connects to any member. For each other member, a member remembers the last start
//! that it accepted, and how far that member was ([`Position`]): its vote and its last committed entry. The
//! start is stored durably before any vote or entry of it counts. The position is stored with the next write
//! to the log, because a sync for each heartbeat would be too much. Members report their position once a
//! second, and a leader also knows what its followers have acknowledged.
//!
//! A counter instead of a random id is not enough: after a copy at start 1, both the member and the copy
//! restart as 2.
//!
//! # How it is checked
//!
//! Two members introduce themselves to each other at the beginning of each connection
//! (`peer/introduction.rs`). Each sends the start and position that it remembers of the other, and **each
//! checks its own directory** against them: its list must contain the remembered start, and its log and vote
//! must be at least as far. A member that fails the check ends with exit code 74, and changes nothing in the
//! directory. The list is never sent, so it may be long.
//!
//! A restarted member first connects to all members that it can reach. It takes part in Raft after that, or
//! after half a second (`membership/position_reports.rs`). It never waits longer for a member that is down.
//!
//! Once a member follows or leads in a start, it is no longer checked in that start. A majority has its
//! acknowledgements then, and to end it would harm the working cluster.
//!
//! # Histories that differ
//!
//! If no member could refuse an old copy, the cluster continues without the latest writes. A member that has
//! them may return later. It must not remove them from its log, and must not answer reads with them. So an
//! introduction also names the last committed entry. If the other member has applied a different entry at
//! that index, and only one of the two knows a leader, the one without a leader ends, because the other
//! belongs to the working cluster. If both or neither know one, Raft elects a leader, and the members whose
//! applied entries are missing in its log end ([`Starts::check_history`]). Each keeps its data directory as
//! it is.
//!
//! # Two processes at the same time
//!
//! A copy passes the check if it was made while the member ran, and was started before anything new was
//! written. So before a member replaces the start that it remembers, it connects to the address of that
//! member in the membership, and asks which start answers there. If another one does, the new process is
//! refused and ends. If none answers, the new process is accepted, and connections of the start before it are
//! closed. That is the usual restart after a crash: after a power cut, a connection of the old process may
//! look alive for minutes.
//!
//! # Cases
//!
//! | case | result |
//! |---|---|
//! | orderly restart; `kill -9` in any step of a start | accepted: a start that no other member has accepted is only another line in the list |
//! | copy made while stopped, or before the upgrade to this release, and put back after a later start | refused: the later start is missing in the list |
//! | copy made while running, put back after writes | refused: log or vote are behind |
//! | copy made while running, put back before anything changed | accepted: nothing is lost |
//! | copy started beside the running member | the process that does not answer at the member's address ends |
//! | first start of a cluster, new member, replaced member | accepted: no member remembers this data directory |
//!
//! # What stays undetected
//!
//! An old copy is accepted while every member that worked with the newer directory is down or cut off. The
//! cluster then loses the writes that only those members have. When one of them returns, it ends as described
//! above, with one exception: if it has the entries in question only in a snapshot, and its last term is
//! higher than the cluster's, the difference is not noticed, and its state may replace the cluster's.

mod history;
mod message;
mod peers;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::HashSet;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use kenger_types::MemberId;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use openraft::vote::RaftLeaderId;
use tokio_util::sync::CancellationToken;

use super::identity::{LocalIdentity, PeerIdentity};
use crate::env::Env;
use crate::error::StartError;
use crate::fatal::FirstFatalError;
use crate::raft_types::{Metrics, TypeConfig};
use crate::storage::{LogStore, Position};
pub(crate) use history::FILE as STARTS_FILE;
pub(crate) use message::{Introduction, Refusal, Remembered, StartId};
use peers::KnownPeers;
#[cfg(test)]
pub(crate) use peers::samples;

/// Knows this start of this member, and remembers those of the others.
pub(crate) struct Starts {
    me: MemberId,
    current: StartId,
    /// All starts of this data directory, with the current one.
    own: HashSet<StartId>,
    log: LogStore,
    peers: KnownPeers,
    took_part: AtomicBool,
    running: OnceLock<RunningRaft>,
    fatal: Arc<FirstFatalError>,
}

/// Gives access to the running Raft.
pub(crate) struct RunningRaft {
    pub(crate) raft: WatchReceiverOf<TypeConfig, Metrics>,
    pub(crate) has_leader: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Starts {
    /// Adds a start to the data directory. Blocks until that is durable.
    ///
    /// # Errors
    /// The directory cannot be written to, or the stored list of the other members cannot be read.
    pub(crate) fn begin(
        identity: &LocalIdentity,
        env: &Env,
        log: LogStore,
        peers: Option<&[u8]>,
        fatal: Arc<FirstFatalError>,
        stop: CancellationToken,
    ) -> Result<Self, StartError> {
        let current = StartId(env.random_u128());
        let own = history::add(&*env.disk_io().disk, identity.directory(), current).map_err(|error| {
            let reason = format!("{} could not be written: {error}", history::FILE);
            StartError::DataDir { path: identity.directory().to_owned(), reason }
        })?;
        let peers = KnownPeers::read(peers, stop).map_err(|error| {
            StartError::Store(format!("the list of the other members cannot be read: {error}"))
        })?;
        let (me, took_part, running) = (identity.member(), AtomicBool::new(false), OnceLock::new());
        Ok(Self { me, current, own, log, peers, took_part, running, fatal })
    }

    /// Called once, when Raft runs.
    pub(crate) fn run(&self, running: RunningRaft) {
        let _ = self.running.set(running);
    }

    fn has_leader(&self) -> bool {
        self.running.get().is_some_and(|running| (running.has_leader)())
    }

    /// Returns true if this member has followed or led since this start.
    pub(crate) fn takes_part(&self) -> bool {
        if self.has_leader() {
            self.took_part.store(true, Ordering::Relaxed);
        }
        self.took_part.load(Ordering::Relaxed)
    }

    pub(crate) fn position(&self) -> Position {
        self.log.position()
    }

    pub(crate) fn introduction(&self, to: &PeerIdentity) -> Introduction {
        let remembered = self.peers.get(to).map(|known| {
            let acknowledged = self.acknowledged(to).unwrap_or_default();
            Remembered { position: known.position.max(acknowledged), ..known }
        });
        let (position, has_leader) = (self.position(), self.has_leader());
        Introduction { start: self.current, remembered, position, has_leader }
    }

    /// Returns how far a follower is, if this member leads.
    fn acknowledged(&self, peer: &PeerIdentity) -> Option<Position> {
        let metrics = self.running.get()?.raft.borrow_watched();
        let node = metrics.membership_config.membership().get_node(&peer.member.0)?;
        let matched = (*metrics.replication.as_ref()?.get(&peer.member.0)?)?;
        // Another leader may still remove uncommitted entries from the follower's log.
        let committed = metrics.cluster_committed.filter(|committed| committed.index() <= matched.index());
        (node.incarnation == peer.incarnation).then_some(Position::new(Some(metrics.vote), committed))
    }

    /// Checks this member's data directory against the introduction of member `by`. This member ends if the
    /// directory is old, or has another history than the cluster.
    ///
    /// # Errors
    /// The two cannot work together.
    pub(crate) fn check(&self, theirs: &Introduction, by: MemberId) -> Result<(), Refusal> {
        if let Some(reason) = theirs.remembered.as_ref().and_then(|remembered| self.is_old(remembered, by)) {
            self.fatal.refuse_directory(&reason);
            return Err(Refusal::Other(reason));
        }
        let differs = theirs.position.committed.is_some_and(|committed| self.log.differs_at(committed));
        match (differs, self.has_leader(), theirs.has_leader) {
            (true, true, false) => Err(Refusal::OtherHistory { by: self.me, member: by }),
            (true, false, true) => Err(self.refused(Refusal::OtherHistory { by, member: self.me })),
            _ => Ok(()),
        }
    }

    /// Returns why this member's data directory is old, if it is.
    fn is_old(&self, remembered: &Remembered, by: MemberId) -> Option<String> {
        let how = if self.takes_part() {
            return None;
        } else if !self.own.contains(&remembered.start) {
            "has since worked with a later start of it"
        } else if self.log.is_behind(&remembered.position) {
            "knows votes or entries of it that are missing here"
        } else {
            return None;
        };
        let me = self.me;
        Some(format!(
            "the data directory of member {me} went back in time: member {by} {how}. It is an old copy, or has lost \
             writes, and nothing in it was changed. Start member {me} with its latest data directory. If that is lost, \
             move this one away, start with an empty one, and run `kengerctl member replace {me}`"
        ))
    }

    /// Checks that the leader has the entries that this member has applied. If not, this member ends before
    /// entries are removed from its log.
    ///
    /// # Errors
    /// The leader has other entries.
    pub(crate) fn check_history(&self, append: &AppendEntriesRequest<TypeConfig>) -> Result<(), Refusal> {
        if !self.log.contradicts(append) {
            return Ok(());
        }
        let by = MemberId(*append.vote.leader_id().node_id());
        Err(self.refused(Refusal::OtherHistory { by, member: self.me }))
    }

    /// Ends this member, unless the refusal concerns only the connection.
    pub(crate) fn refused(&self, refusal: Refusal) -> Refusal {
        match refusal {
            Refusal::Other(_) => {}
            Refusal::OtherProcess(_)
            | Refusal::OtherHistory { .. }
            | Refusal::ClusterReplaced { .. }
            | Refusal::MemberRemoved(_) => {
                self.fatal.refuse_directory(&refusal.to_string());
            }
        }
        refusal
    }

    /// Accepts a start of another member. It is stored durably when this returns. `at_address` finds out
    /// which start answers at that member's address. The token is cancelled when a later start is accepted.
    ///
    /// # Errors
    /// Another process answers there, or the store has failed.
    pub(crate) async fn accept(
        &self,
        peer: &PeerIdentity,
        start: StartId,
        at_address: impl Future<Output = Option<StartId>>,
    ) -> Result<CancellationToken, Refusal> {
        let known = self.peers.get(peer).map(|known| known.start);
        if known.is_some_and(|known| known != start)
            && let Some(answering) = at_address.await
            && answering != start
        {
            return Err(Refusal::OtherProcess(peer.member));
        }
        self.peers.accept(&self.log, peer, start).await.map_err(|error| Refusal::Other(error.to_string()))
    }

    /// Remembers the position of another member's data directory.
    pub(crate) fn note(&self, peer: &PeerIdentity, position: Position) {
        self.peers.note(&self.log, peer, position);
    }
}
