//! Measures this member's progress, keeps the vitals of the others, and tells the [`Observer`](crate::leader::Observer) where
//! this member stands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::MemberId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::view::{Members, View};
use crate::leader::{LeaderCall, Standing};
use crate::peer::{Lead, LinkFault, LocalMember, PeerAddress, Vitals};
use crate::raft::ElectionGate;
use crate::raft_types::Metrics;
use crate::storage::LogStore;

/// Interval between measurements.
const TICK: Duration = Duration::from_millis(100);

/// How long a member reports that it has given up leadership.
const YIELD_REMEMBERED: Duration = Duration::from_secs(300);

pub(crate) struct Monitor {
    pub(super) leader: LeaderCall,
    pub(super) local: Arc<LocalMember>,
    pub(super) log: LogStore,
    started: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    heard: BTreeMap<MemberId, (Instant, Vitals)>,
    /// The members that have not accepted the latest new connections.
    closed_to_new: Members,
    /// An entry of this leader that is not applied yet, and when it was first seen.
    awaited_entry: Option<(u64, Instant)>,
    yielded_at: Option<Instant>,
}

impl Monitor {
    pub(crate) fn new(leader: LeaderCall, local: Arc<LocalMember>, log: LogStore) -> Self {
        Self { started: leader.env.now(), leader, local, log, state: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn record(&self, member: MemberId, vitals: Vitals) {
        self.lock().heard.insert(member, (self.leader.env.now(), vitals));
    }

    /// Drops the vitals of a member whose process may have ended.
    pub(crate) fn forget(&self, member: MemberId) {
        self.lock().heard.remove(&member);
    }

    pub(super) fn record_new_connection(&self, member: MemberId, has_failed: bool) {
        let members = &mut self.lock().closed_to_new;
        if has_failed {
            members.insert(member)
        } else {
            members.remove(&member)
        };
    }

    pub(crate) fn record_yield(&self) {
        self.lock().yielded_at = Some(self.leader.env.now());
    }

    /// Returns how long an entry of this leader has been waiting to be applied.
    pub(crate) fn commit_wait(&self) -> Duration {
        self.lock().awaited_entry.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// Returns this member's vitals.
    pub(crate) fn vitals(&self) -> Box<Vitals> {
        Box::new(self.view().vitals.remove(&self.leader.observer.id()).unwrap_or_default())
    }

    /// Returns what this member knows now. Asks nobody.
    pub(crate) fn view(&self) -> View {
        let LeaderCall { observer, timing, .. } = &self.leader;
        let me = observer.id();
        let stored = observer.metrics().membership_config;
        let voter_sets = stored.membership().get_joint_config().iter();
        let mut view = View {
            timing: *timing,
            members: stored.membership().nodes().map(|(id, _)| MemberId(*id)).collect(),
            voter_sets: voter_sets.map(|voters| voters.iter().copied().map(MemberId).collect()).collect(),
            vitals: self.recent_vitals(),
        };
        view.vitals.insert(me, self.measure());

        if observer.holds_quorum() {
            let serves = view.served_by(me);
            let has_majority = view.is_majority(&view.replicas_of(me));
            let limit = if view.is_majority(&serves) { timing.commit_timeout } else { timing.stall_limit() };
            view.vitals.entry(me).or_default().lead =
                Some(Lead { commits: has_majority && self.commit_wait() < limit, serves });
        }
        view
    }

    fn recent_vitals(&self) -> BTreeMap<MemberId, Vitals> {
        let heard = &mut self.lock().heard;
        heard.retain(|_, (at, _)| at.elapsed() < self.leader.timing.stall_limit());
        heard.iter().map(|(id, (_, vitals))| (*id, vitals.clone())).collect()
    }

    fn measure(&self) -> Vitals {
        let others = self.leader.observer.others();
        let links = others.iter().filter_map(|other| Some((other.member, self.fault(other)?))).collect();
        Vitals {
            uptime: self.started.elapsed(),
            disk_wait: self.log.stalled_for(self.leader.env.now()),
            last_sync: self.log.last_sync_time(),
            links,
            lead: None,
            has_yielded: self.lock().yielded_at.is_some_and(|at| at.elapsed() < YIELD_REMEMBERED),
        }
    }

    fn fault(&self, other: &PeerAddress) -> Option<LinkFault> {
        self.leader.peers.fault(other, self.leader.timing.stall_limit()).or_else(|| {
            let state = self.lock();
            if !state.heard.contains_key(&other.member) {
                return Some(LinkFault::Untested);
            }
            state.closed_to_new.contains(&other.member).then_some(LinkFault::NoNewConnections)
        })
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>, elections: Arc<ElectionGate>) {
        let LeaderCall { observer, timing, .. } = &self.leader;
        // In ticks, so that a pause of this process does not count.
        let mut unserved_for = Duration::ZERO;
        let mut term = 0;
        loop {
            sleep(TICK).await;
            let metrics = observer.metrics();
            self.watch_commits(&metrics);
            let view = self.view();

            let has_leader = view.vitals.values().any(|vitals| vitals.lead.is_some());
            if has_leader && !view.better_than(observer.id()).is_empty() {
                elections.abstain_for(2 * timing.election_timeout_max);
            }

            // Vitals lag behind an election or a reconnect, so a finding must outlast them.
            let standing = standing(&view, observer.id(), metrics.current_leader.map(MemberId));
            if std::mem::replace(&mut term, metrics.current_term.0) != term || standing == Standing::Served {
                unserved_for = Duration::ZERO;
            } else {
                unserved_for += TICK;
            }
            if standing == Standing::Served || unserved_for >= timing.stall_limit() {
                observer.set_standing(term, standing);
            }
        }
    }

    fn watch_commits(&self, metrics: &Metrics) {
        let applied = metrics.last_applied.map(|applied| applied.index());
        let is_awaited = |(index, _): &(u64, Instant)| metrics.state.is_leader() && Some(*index) > applied;
        let newest = metrics.last_log_index.map(|index| (index, self.leader.env.now()));

        let awaited = &mut self.lock().awaited_entry;
        *awaited = awaited.filter(is_awaited).or(newest.filter(is_awaited));
    }
}

/// `named` is the leader according to Raft, which is outdated on a member whose disk hangs.
fn standing(view: &View, me: MemberId, named: Option<MemberId>) -> Standing {
    let mut members = named.into_iter().chain(view.vitals.keys().copied());
    let Some((leader, lead)) = members.find_map(|id| Some((id, view.lead_of(id)?))) else {
        if view.members.contains(&me) && !view.is_majority(&view.served_by(me)) {
            return Standing::CutOff;
        }
        let denies_leading = named.is_some_and(|id| id != me && view.vitals.contains_key(&id));
        return if denies_leading { Standing::Leaderless } else { Standing::Served };
    };

    let serves_majority = view.is_majority(&lead.serves);
    let serves_me = leader == me || lead.serves.contains(&me);
    if serves_majority && !serves_me {
        Standing::LeftOut
    } else if !lead.commits || !serves_me {
        Standing::Stalled
    } else if !serves_majority && leader == me {
        Standing::Unreachable
    } else {
        Standing::Served
    }
}
