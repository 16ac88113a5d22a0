//! Remembers when this member last heard from a leader.

use kenger_types::MemberId;
use openraft::alias::VoteOf;
use openraft::vote::RaftLeaderId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::raft_types::TypeConfig;

/// The last contact with a leader. On a member that led, the last answer of a quorum counts as well.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact {
    contacts: Mutex<Contacts>,
    disconnected: Notify,
}

#[derive(Debug, Default)]
struct Contacts {
    /// The vote of the last leader that sent something, and when.
    heard: Option<(VoteOf<TypeConfig>, Instant)>,
    /// The last answer of a quorum to this member as its leader.
    led: Option<Instant>,
}

impl LeaderContact {
    fn lock(&self) -> MutexGuard<'_, Contacts> {
        self.contacts.lock()
    }

    /// Records a request of the leader with this vote, after Raft has accepted the vote. `at` is the arrival of the
    /// request: Raft may answer it later than requests that arrived after it.
    pub(crate) fn accepted(&self, vote: VoteOf<TypeConfig>, at: Instant) {
        let mut contacts = self.lock();
        let last = contacts.heard.as_ref().map(|(vote, at)| (vote.leader_id().term(), *at));
        if last <= Some((vote.leader_id().term(), at)) {
            contacts.heard = Some((vote, at));
        }
    }

    /// Records a request before Raft has seen it, if Raft accepted its vote earlier. Raft answers an append
    /// only after the entries are synced, and a slow disk must not look like a silent leader.
    pub(crate) fn arrived(&self, vote: &VoteOf<TypeConfig>, at: Instant) {
        let mut contacts = self.lock();
        if let Some((_, last)) = contacts.heard.as_mut().filter(|(accepted, _)| accepted == vote) {
            *last = at;
        }
    }

    /// Records that the connection over which a member sends Raft's heartbeats has closed.
    pub(crate) fn closed(&self, member: MemberId) {
        if self.last_of(member.0).is_some() {
            self.disconnected.notify_one();
        }
    }

    /// Waits until a leader's connection closes. Returns the last leader that was heard, and when.
    pub(super) async fn disconnection(&self) -> (MemberId, Instant) {
        loop {
            self.disconnected.notified().await;
            if let Some((vote, at)) = &self.lock().heard {
                return (MemberId(*vote.leader_id().node_id()), *at);
            }
        }
    }

    /// Records when a quorum answered this member as its leader.
    pub(super) fn led(&self, at: Option<Instant>) {
        let mut contacts = self.lock();
        contacts.led = contacts.led.max(at);
    }

    /// Returns the last contact with this leader.
    pub(super) fn last_of(&self, leader: u64) -> Option<Instant> {
        let contacts = self.lock();
        let heard = contacts.heard.as_ref().filter(|(vote, _)| *vote.leader_id().node_id() == leader);
        heard.map(|(_, at)| *at)
    }

    /// Returns the last contact with any leader.
    pub(super) fn last(&self) -> Option<Instant> {
        let contacts = self.lock();
        contacts.led.max(contacts.heard.as_ref().map(|(_, at)| *at))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::codec::tests::golden::vote;
    use crate::env::Env;

    #[tokio::test]
    async fn a_late_answer_hides_no_later_request_and_no_newer_leader() {
        let (contact, began) = (LeaderContact::default(), Env::system().now());
        let after = |seconds| began + Duration::from_secs(seconds);
        contact.accepted(vote(7, 2), began);
        contact.arrived(&vote(7, 2), after(3));
        contact.accepted(vote(7, 2), after(1));
        assert_eq!(contact.last_of(2), Some(after(3)));
        contact.accepted(vote(8, 3), after(2));
        contact.accepted(vote(7, 2), after(3));
        assert_eq!((contact.last_of(2), contact.last_of(3)), (None, Some(after(2))));
    }
}
