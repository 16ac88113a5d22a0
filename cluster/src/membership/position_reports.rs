//! Connects to all other members at the start, so that each can refuse an old data directory before this
//! member takes part in Raft. After that, reports the directory's position and this member's
//! addresses once a second. `peer/starts/mod.rs` has the reasons.
//!
//! The leader's response says if the cluster does not list this member. That ends a member which once belonged to
//! the cluster, as far as it or the leader knows. One whose addition was never committed waits, because the addition is repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kenger_types::MemberId;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Obstacle, Obstacles};
use crate::config::StaticMember;
use crate::leader::Observer;
use crate::peer::{LocalMember, PeerAddress, Peers, Purpose, Refusal, Request, Response};
use crate::raft::PastMembers;
use crate::storage::Position;

/// A restarted member waits this long for the others before it takes part in Raft. It only takes that long if
/// a machine is off or cut off, because machines without the process refuse connections at once. No election
/// begins earlier anyway.
const INTRODUCTION_LIMIT: Duration = Duration::from_millis(500);

/// Interval between reports. A copy of a running member's directory may be accepted if it is put back within
/// this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Introduces this member to the others, and reports its position.
pub(crate) struct PositionReports {
    pub(crate) observer: Observer,
    pub(crate) peers: Peers,
    pub(crate) local: Arc<LocalMember>,
    pub(crate) obstacles: Arc<Obstacles>,
    pub(crate) past_members: PastMembers,
    /// The configured addresses of this member.
    pub(crate) addresses: StaticMember,
    /// Cancelled when this member may take part in Raft.
    pub(crate) done: CancellationToken,
    pub(crate) stop: CancellationToken,
}

impl PositionReports {
    /// Runs until the member stops.
    pub(crate) async fn run(self) {
        let others = self.others();
        let connecting = join_all(others.iter().map(|other| self.peers.connect(other, Purpose::Client)));
        // Members that answer later check the directory then, because every connection begins with the check.
        let _ = timeout(INTRODUCTION_LIMIT, connecting).await;
        self.done.cancel();
        let mut reported = BTreeMap::new();
        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = tokio::time::sleep(REPORT_INTERVAL) => {}
            }
            self.local.starts.takes_part();
            // Before the report, because a response may be older than an addition.
            let was_added = self.was_added();
            if was_added {
                self.obstacles.withdraw(&Obstacle::NotAdded);
            }
            self.report(&mut reported, was_added).await;
        }
    }

    /// Returns true if the log shows that the addition of this data directory was committed. A member gets its
    /// vote only after that.
    fn was_added(&self) -> bool {
        let incarnation = self.local.identity.incarnation();
        let metrics = self.observer.metrics();
        let latest = metrics.membership_config.membership();
        let votes = latest.voter_ids().any(|voter| voter == metrics.id)
            && latest.get_node(&metrics.id).is_some_and(|node| node.incarnation == incarnation);
        votes || self.past_members.was_added(incarnation)
    }

    fn others(&self) -> Vec<PeerAddress> {
        let metrics = self.observer.metrics();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.filter(|(id, _)| **id != metrics.id).map(|(id, node)| PeerAddress::of(*id, node)).collect()
    }

    /// Reports the position to each member that does not know it yet, and to all while there is no leader.
    async fn report(&self, reported: &mut BTreeMap<MemberId, Position>, was_added: bool) {
        let position = self.local.starts.position();
        let mut others = self.others();
        let has_leader = self.observer.leadership().leader.is_some();
        others.retain(|other| !has_leader || reported.get(&other.member) != Some(&position));
        let request = Request::Position(position, self.addresses.clone());
        let reports = others.iter().map(|to| self.peers.call(to, Purpose::Client, &request, REPORT_TIMEOUT));
        for (other, answer) in others.iter().zip(join_all(reports).await) {
            match answer {
                Ok(Response::Removed) if was_added => {
                    self.local.starts.refused(Refusal::MemberRemoved(self.observer.id()));
                }
                Ok(Response::Removed) => {
                    // A leader that knows of the addition refuses a new connection, which ends this member.
                    if self.local.identity_at(other.member, &other.address).await.is_some() {
                        self.obstacles.report(Obstacle::NotAdded);
                    }
                }
                Ok(_) => {
                    reported.insert(other.member, position);
                    self.peers.keep_connected(other);
                }
                Err(_) => {}
            }
        }
    }
}
