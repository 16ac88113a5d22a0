//! Tests appends to a member over a real connection.

use std::sync::{Arc, Mutex};

use kenger_state::{Command, Proposal};
use kenger_types::config::{ConfigValue, ValueType};
use kenger_types::limits::CONFIG_VALUE_MAX_BYTES;
use kenger_types::{Description, MemberId};
use openraft::EntryPayload;
use openraft::alias::EntryOf;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::vote::RaftVote;
use tokio::sync::watch;

use super::*;
use crate::peer::tests::{SECRET, caller, serve};
use crate::peer::{Admission, AppendResponse, BoxAnswer, BoxDecision, Hello, Service};
use crate::raft_types::Term;

const LEADER: LeaderId<Term, u64> = LeaderId { term: Term(3), node_id: 1 };

/// Accepts all appends, and keeps them.
#[derive(Clone)]
struct Follower {
    seen: Arc<Mutex<Vec<Append>>>,
    /// If set, the first answer waits until this many appends have come.
    answers_from: Option<watch::Sender<usize>>,
}

impl Follower {
    fn answering_from(answers: usize) -> Self {
        let answers_from = (answers > 0).then(|| watch::Sender::new(answers));
        Self { seen: Arc::default(), answers_from }
    }
}

impl Admission for Follower {
    fn address_of(&self, _: MemberId) -> Option<String> {
        None
    }

    fn admit<'a>(&'a self, _hello: &'a Hello) -> BoxDecision<'a> {
        Box::pin(async move { Ok(Box::new(self.clone()) as Box<dyn Service>) })
    }
}

impl Service for Follower {
    fn call(&mut self, request: Request) -> BoxAnswer {
        let Request::Append(append) = request else { panic!("{}", request.name()) };
        self.seen.lock().unwrap().push(append);
        let answers_from = self.answers_from.clone();
        if let Some(left) = &answers_from {
            left.send_modify(|left| *left = left.saturating_sub(1));
        }
        Box::pin(async move {
            if let Some(left) = answers_from {
                left.subscribe().wait_for(|left| *left == 0).await.unwrap();
            }
            Response::Append(AppendResponse::Success)
        })
    }
}

fn log_id(index: u64) -> LogId {
    LogId::new(LEADER, index)
}

/// Returns an entry with the largest configuration value.
fn entry(index: u64) -> EntryOf<TypeConfig> {
    // Without the quotes.
    let text = "v".repeat(CONFIG_VALUE_MAX_BYTES - 2);
    let value = ConfigValue::new(ValueType::Str, &text.into()).unwrap();
    let command = Command::AddConfig {
        key: "key".parse().unwrap(),
        value,
        description: Description::default(),
        is_secret: false,
    };
    let proposal = Proposal::new(0, command);
    EntryOf::<TypeConfig> { log_id: log_id(index), payload: EntryPayload::Normal(proposal.into()) }
}

/// Returns the leader's connection to `follower`, and what keeps both sides running.
async fn connect(follower: &Follower) -> (RaftPeer, impl Sized + use<>) {
    let (address, stop) = serve(Arc::new(follower.clone())).await;
    let side = caller(1, SECRET);
    let elections =
        Arc::new(ElectionGate::new(Env::system(), MemberId(1), &Timing::default(), side.log.clone()));
    let peer = RaftPeer {
        env: Env::system(),
        timing: Timing::default(),
        peers: side.peers.clone(),
        elections,
        transfers: Transfers::default(),
        address,
        appends_over: Purpose::Log,
        drops_next_heartbeat: false,
    };
    (peer, (side, stop.drop_guard()))
}

/// Sends appends to `follower`, and returns the responses that the leader's Raft gets.
async fn answers(follower: &Follower, appends: Vec<Append>) -> Vec<Option<LogId>> {
    let (mut peer, _running) = connect(follower).await;
    let option = RPCOption::new(Duration::from_secs(20));
    let answers = peer.stream_append(stream::iter(appends), option).await.unwrap();
    answers.map(|answer| answer.unwrap().unwrap()).collect().await
}

fn append(after: u64, entries: Vec<EntryOf<TypeConfig>>, commit: u64) -> Append {
    Append {
        vote: VoteOf::<TypeConfig>::from_leader_id(LEADER, true),
        prev_log_id: Some(log_id(after)),
        entries,
        leader_commit: Some(log_id(commit)),
    }
}

#[tokio::test]
async fn appends_are_sent_before_earlier_ones_have_a_response() {
    let follower = Follower::answering_from(3);
    let appends =
        vec![append(10, vec![entry(11)], 9), append(11, vec![entry(12)], 11), append(12, Vec::new(), 12)];
    assert_eq!(answers(&follower, appends).await, [11, 12, 12].map(|index| Some(log_id(index))));
    assert_eq!(follower.seen.lock().unwrap().len(), 3);
}

#[tokio::test]
async fn an_append_larger_than_a_frame_is_sent_in_consecutive_parts() {
    // 18 MiB, more than two frames.
    let entries: Vec<_> = (11..=82).map(entry).collect();
    let follower = Follower::answering_from(0);
    let answers = answers(&follower, vec![append(10, entries.clone(), 9)]).await;

    let parts = std::mem::take(&mut *follower.seen.lock().unwrap());
    assert!(parts.len() > 2, "it was split once only");
    let mut before = Some(log_id(10));
    for (part, answer) in parts.iter().zip(&answers) {
        assert_eq!(part.prev_log_id, before, "a part does not follow the last one");
        assert_eq!((part.vote.leader_id(), part.leader_commit), (&LEADER, Some(log_id(9))));
        before = part.last_log_id();
        assert_eq!(*answer, before, "the answer to a part");
    }
    assert_eq!(answers.len(), parts.len());
    assert_eq!(parts.into_iter().flat_map(|part| part.entries).collect::<Vec<_>>(), entries);
}

#[tokio::test]
async fn a_commit_index_travels_with_the_next_entries() {
    let follower = Follower::answering_from(0);
    let appends = vec![append(11, Vec::new(), 11), append(11, vec![entry(12)], 11)];
    assert_eq!(answers(&follower, appends).await, [Some(log_id(12))]);

    let commits: Vec<_> = follower.seen.lock().unwrap().iter().map(|append| append.leader_commit).collect();
    assert_eq!(commits, [Some(log_id(11))]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_index_waits_briefly_unless_the_follower_has_forwarded_a_write() {
    let (peer, _running) = connect(&Follower::answering_from(0)).await;
    let delay_of = async |entries| {
        let began = Instant::now();
        let input = stream::iter([append(11, entries, 11)]).chain(stream::pending());
        let (sent, _) = peer.next_append(input).await.unwrap();
        assert_eq!(sent.leader_commit, Some(log_id(11)));
        began.elapsed()
    };

    peer.peers.forwarded_at().insert(MemberId(9), Instant::now());
    assert_eq!(delay_of(vec![entry(12)]).await, Duration::ZERO);
    assert_eq!(delay_of(Vec::new()).await, COMMIT_DELAY);

    peer.peers.forwarded_at().insert(peer.address.member, Instant::now());
    assert_eq!(delay_of(Vec::new()).await, Duration::ZERO);

    sleep(2 * peer.timing.commit_timeout).await;
    assert_eq!(delay_of(Vec::new()).await, COMMIT_DELAY);
}
