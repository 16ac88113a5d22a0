//! Tests when a member names a leader. The test sets Raft's metrics.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::Incarnation;
use openraft::Membership;
use openraft::alias::{LogIdOf, StoredMembershipOf, VoteOf, WatchSenderOf};
use openraft::async_runtime::watch::WatchSender;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::metrics::SerdeInstant;
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftVote;

use super::*;
use crate::raft_types::{MemberNode, Term};

const LEADER: LeaderId<Term, u64> = LeaderId { term: Term(7), node_id: 2 };

fn log_id(index: u64) -> Option<LogIdOf<TypeConfig>> {
    Some(LogIdOf::<TypeConfig>::new(LEADER, index))
}

fn membership() -> Arc<StoredMembershipOf<TypeConfig>> {
    let node = |id: u64| MemberNode {
        peer: format!("192.0.2.{id}:5001"),
        api: format!("192.0.2.{id}:5000"),
        incarnation: Incarnation(u128::from(id)),
    };
    let nodes: BTreeMap<u64, MemberNode> = (1..=3).map(|id| (id, node(id))).collect();
    let voters: BTreeSet<u64> = nodes.keys().copied().collect();
    let membership = Membership::new(vec![voters], nodes).unwrap();
    Arc::new(StoredMembershipOf::<TypeConfig>::new(log_id(0), membership))
}

/// Stands for Raft.
struct FakeRaft(WatchSenderOf<TypeConfig, Metrics>);

impl FakeRaft {
    fn update(&self, change: impl FnOnce(&mut Metrics)) {
        self.0.send_if_modified(|metrics| {
            change(metrics);
            true
        });
    }
}

/// Returns member 1 after a restart, with entries up to `last` in its log. It follows member 2, which has
/// just sent a heartbeat.
fn restarted(last: Option<u64>) -> (Observer, FakeRaft) {
    let mut metrics = Metrics::new_initial(1);
    metrics.last_log_index = last;
    metrics.current_leader = Some(2);
    metrics.membership_config = membership();
    let (sender, receiver) = TypeConfig::watch_channel(metrics);
    let env = Env::system();
    let contact = Arc::new(LeaderContact::default());
    contact.accepted(VoteOf::<TypeConfig>::from_leader_id(LEADER, true), env.now());
    let observer = Observer {
        me: MemberId(1),
        env,
        timing: Timing::default(),
        metrics: receiver,
        contact,
        steps_down: Arc::default(),
        resigned_term: Arc::default(),
        has_recovered: Arc::default(),
        standing: Arc::default(),
    };
    tokio::spawn(observer.clone().recover(CancellationToken::new()));
    (observer, FakeRaft(sender))
}

/// Returns the leader that the member names after all tasks have run.
async fn named(observer: &Observer) -> Option<u64> {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    observer.leadership().leader.map(|leader| leader.id.0)
}

#[tokio::test(start_paused = true)]
async fn a_restarted_member_names_no_leader_until_it_has_applied_everything_again() {
    let (observer, raft) = restarted(Some(10));
    assert_eq!(named(&observer).await, None, "the committed index is not known");
    // A snapshot is applied before the leader reports the committed index.
    raft.update(|metrics| metrics.last_applied = log_id(10));
    assert_eq!(named(&observer).await, None, "more entries may be committed than are applied");
    raft.update(|metrics| {
        (metrics.cluster_committed, metrics.last_applied) = (log_id(10), log_id(9));
    });
    assert_eq!(named(&observer).await, None, "one entry is missing");
    assert!(!observer.is_caught_up());
    raft.update(|metrics| metrics.last_applied = log_id(10));
    assert_eq!(named(&observer).await, Some(2));
    assert!(observer.is_caught_up());
}

#[tokio::test(start_paused = true)]
async fn a_restarted_member_does_not_wait_for_entries_that_no_quorum_had() {
    let (observer, raft) = restarted(Some(10));
    raft.update(|metrics| {
        (metrics.cluster_committed, metrics.last_applied) = (log_id(8), log_id(8));
    });
    assert_eq!(named(&observer).await, None, "entries 9 and 10 may be committed");
    raft.update(|metrics| metrics.last_log_index = Some(8));
    assert_eq!(named(&observer).await, Some(2));
    // Later entries do not matter for the restart.
    raft.update(|metrics| {
        (metrics.last_log_index, metrics.cluster_committed) = (Some(12), log_id(12));
    });
    assert_eq!(named(&observer).await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_member_with_an_empty_log_names_the_leader_at_once() {
    let (observer, _raft) = restarted(None);
    assert_eq!(named(&observer).await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn the_lag_counts_from_the_last_leader_when_none_is_known() {
    let (observer, raft) = restarted(None);
    raft.update(|metrics| metrics.current_leader = None);
    tokio::time::advance(Duration::from_secs(3)).await;
    let alone = observer.leadership();
    assert_eq!((alone.leader, alone.lag), (None, Duration::from_secs(3)));
    // A new leader is known by its vote before it sends anything.
    raft.update(|metrics| metrics.current_leader = Some(3));
    let unheard = observer.leadership();
    assert_eq!((unheard.leader, unheard.lag), (None, Duration::from_secs(3)));
}

#[tokio::test(start_paused = true)]
async fn the_lag_of_a_member_that_led_counts_from_the_last_answer_of_a_quorum() {
    let (observer, raft) = restarted(None);
    let changes = Arc::new(LeadershipChanges::new(observer.leadership()));
    tokio::spawn(observer.clone().watch(changes, CancellationToken::new()));
    raft.update(|metrics| {
        (metrics.current_leader, metrics.state) = (Some(1), ServerState::Leader);
        metrics.last_quorum_acked = Some(SerdeInstant::new(TypeConfig::now()));
    });
    assert_eq!(named(&observer).await, Some(1));
    raft.update(|metrics| {
        (metrics.current_leader, metrics.state) = (None, ServerState::Follower);
        metrics.last_quorum_acked = None;
    });
    tokio::time::advance(Duration::from_secs(2)).await;
    let alone = observer.leadership();
    assert_eq!((alone.leader, alone.lag), (None, Duration::from_secs(2)));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_started_a_transfer_does_not_lead_again_in_that_term() {
    let (observer, raft) = restarted(None);
    let applied = log_id(1).unwrap();
    raft.update(|metrics| {
        metrics.state = ServerState::Leader;
        metrics.vote.leader_id = applied.leader_id;
        metrics.current_term = applied.leader_id.term;
        metrics.last_applied = Some(applied);
        metrics.last_quorum_acked = Some(SerdeInstant::new(TypeConfig::now()));
    });
    let term = observer.lead().unwrap();
    assert!(observer.quorum_is_fresh(term));

    observer.resign(term);
    observer.may_lead_again();
    assert!(!observer.quorum_is_fresh(term));
}

#[tokio::test(start_paused = true)]
async fn reports_pause_only_while_the_leader_is_heard() {
    let (observer, raft) = restarted(None);
    assert_eq!(named(&observer).await, Some(2));
    let changes = Arc::new(LeadershipChanges::new(observer.leadership()));
    let mut reports = changes.subscribe();
    tokio::spawn(observer.watch(changes, CancellationToken::new()));
    tokio::task::yield_now().await;

    let mut delay_of = async |leader| {
        let began = Instant::now();
        raft.update(|metrics| metrics.current_leader = leader);
        reports.changed().await.unwrap();
        assert_eq!(reports.borrow().leader.as_ref().map(|leader| leader.id.0), leader);
        began.elapsed()
    };
    assert_eq!(delay_of(None).await, METRICS_PAUSE);
    assert_eq!(delay_of(Some(2)).await, Duration::ZERO);

    // A pre-vote changes the metrics while the member still names the silent leader.
    tokio::time::sleep(Timing::default().election_timeout_min).await;
    raft.update(|_| {});
    tokio::task::yield_now().await;
    assert_eq!(delay_of(None).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn an_elected_member_leads_only_once_it_has_applied_an_entry_of_its_term() {
    let (observer, raft) = restarted(None);
    let own = LeaderId { term: Term(8), node_id: 1 };
    raft.update(|metrics| {
        (metrics.current_leader, metrics.state) = (Some(1), ServerState::Leader);
        (metrics.current_term, metrics.vote) = (own.term, VoteOf::<TypeConfig>::from_leader_id(own, true));
        metrics.last_applied = log_id(10);
    });
    assert_eq!(observer.lead(), None);

    raft.update(|metrics| metrics.last_applied = Some(LogIdOf::<TypeConfig>::new(own, 11)));
    assert_eq!(observer.lead(), Some(LeadTerm(8)));
}
