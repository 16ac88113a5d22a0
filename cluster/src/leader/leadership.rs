//! Describes who leads, and notifies of changes.

use std::time::Duration;

use kenger_types::cluster::MemberAddress;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::peer::PeerAddress;

/// The leader, as far as a member knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, if one is known and was heard from within the election timeout.
    pub leader: Option<MemberAddress>,
    /// True if this member leads and has applied all entries of earlier terms.
    pub is_leader: bool,
    /// Time since this member last heard from any leader, or `Duration::MAX` if it has not since its start.
    /// On the leader itself: 0 while a quorum answers it, else the time since the quorum's last answer.
    pub lag: Duration,
}

/// A term in which this member leads. A member never leads twice in the same term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeadTerm(pub(crate) u64);

/// The member to which requests for the leader go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Leader {
    This,
    Other(PeerAddress),
}

/// Notifies of changes of leader.
#[derive(Debug)]
pub(crate) struct LeadershipChanges {
    leadership: watch::Sender<Leadership>,
    lead: watch::Sender<Option<LeadTerm>>,
    /// The last term in which this member has led, and its start.
    elected: Mutex<Option<(LeadTerm, Instant)>>,
}

impl LeadershipChanges {
    pub(crate) fn new(first: Leadership) -> Self {
        Self {
            leadership: watch::Sender::new(first),
            lead: watch::Sender::new(None),
            elected: Mutex::default(),
        }
    }

    /// Notifies when another member leads, or none.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// Notifies when this member begins or ceases to lead.
    pub(crate) fn subscribe_lead(&self) -> watch::Receiver<Option<LeadTerm>> {
        self.lead.subscribe()
    }

    /// Returns for how long this member has led in `term`, if it was elected in that term.
    pub(crate) fn led_for(&self, term: LeadTerm) -> Option<Duration> {
        let (elected, at) = (*self.elected.lock())?;
        (elected == term).then(|| at.elapsed())
    }

    pub(super) fn update(&self, leadership: Leadership, lead: Option<LeadTerm>) {
        let is_other_lead = self.lead.send_if_modified(|known| std::mem::replace(known, lead) != lead);
        if let Some(term) = lead.filter(|term| is_other_lead && self.led_for(*term).is_none()) {
            *self.elected.lock() = Some((term, Instant::now()));
        }

        let mut is_other_leader = false;
        self.leadership.send_if_modified(|known| {
            is_other_leader = known.leader != leadership.leader;
            let has_changed = is_other_leader || known.is_leader != leadership.is_leader;
            *known = leadership;
            has_changed
        });
        if is_other_leader {
            match &self.leadership.borrow().leader {
                Some(leader) => tracing::info!(leader = %leader.id, "the cluster has a leader"),
                None => tracing::warn!("no leader is known"),
            }
        }
    }
}
