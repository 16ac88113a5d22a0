//! Connects Raft to the other members.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::RaftNetworkFactory;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::election::ElectionGate;
use crate::env::Env;
use crate::peer::{
    CallError, PeerAddress, Peers, PendingAnswer, Purpose, Request, Response, SnapshotChunk, SnapshotHead,
};
use crate::raft_types::{LogId, MemberNode, RPC_TIMEOUT, TypeConfig};
use crate::storage::SnapshotFile;

/// Most appends to one member without an answer.
const APPENDS_IN_FLIGHT_MAX: usize = 32;

/// A member may take this long to answer an append, because it syncs the entries first.
pub(super) const APPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of retries of a vote request whose connection failed.
const VOTE_RETRIES_MAX: usize = 3;

/// Longer than the pause after a first failed connection attempt.
const VOTE_RETRY_PAUSE: Duration = Duration::from_millis(100);

const SNAPSHOT_CHUNK_BYTES: usize = 256 << 10;

/// A follower may take this long to store a chunk. After that, the transfer begins again over a new
/// connection.
const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct PeerNetwork {
    env: Env,
    peers: Peers,
    elections: Arc<ElectionGate>,
}

impl PeerNetwork {
    pub(crate) fn new(env: Env, peers: Peers, elections: Arc<ElectionGate>) -> Self {
        Self { env, peers, elections }
    }

    fn peer(&self, target: u64, node: &MemberNode, appends_over: Purpose) -> RaftPeer {
        RaftPeer {
            env: self.env.clone(),
            peers: self.peers.clone(),
            elections: Arc::clone(&self.elections),
            address: PeerAddress::of(target, node),
            appends_over,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: u64, node: &MemberNode) -> RaftPeer {
        self.peer(target, node, Purpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberNode) -> RaftPeer {
        self.peer(target, node, Purpose::Control)
    }
}

/// Sends Raft's requests to one member. Except for snapshots, it ignores the timeouts that openraft suggests, which are
/// too short for slow links and disks (`raft_types/runtime.rs`).
pub(crate) struct RaftPeer {
    env: Env,
    peers: Peers,
    elections: Arc<ElectionGate>,
    address: PeerAddress,
    /// The connection for appends. Heartbeats are appends without entries, and have their own.
    appends_over: Purpose,
}

impl RaftPeer {
    async fn call(&self, purpose: Purpose, request: Request, limit: Duration) -> Result<Response, CallError> {
        self.peers.call(&self.address, purpose, &request, limit).await
    }

    async fn ask_for_vote(&self, request: &Request) -> Result<VoteResponse<TypeConfig>, CallError> {
        match self.peers.call(&self.address, Purpose::Control, request, RPC_TIMEOUT).await? {
            Response::Vote(response) => Ok(response),
            other => Err(mismatch(request.name(), &other)),
        }
    }

    /// Sends an append, in parts if it is larger than a frame. The answers come in the order of the parts.
    async fn submit(&self, request: Append, in_flight: &mut VecDeque<Submitted>) -> Result<(), CallError> {
        let mut rest = vec![request];
        while let Some(append) = rest.pop() {
            let range = (append.prev_log_id, last_log_id(&append));
            let request = Request::Append(append);
            match self.peers.send(&self.address, self.appends_over, &request).await {
                Ok(answer) => in_flight.push_back(Submitted {
                    range,
                    answer,
                    deadline: self.env.now() + APPEND_TIMEOUT,
                }),
                Err(CallError::TooLarge(reason)) => {
                    let Request::Append(append) = request else { return Err(CallError::TooLarge(reason)) };
                    let (first, second) = halves(append).ok_or(CallError::TooLarge(reason))?;
                    rest.extend([second, first]);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn send_snapshot(
        &self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        limit: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, CallError> {
        let SnapshotOf::<TypeConfig, SnapshotFile> { meta, snapshot: file } = snapshot;
        let head = SnapshotHead { vote, meta, bytes: file.bytes() };
        self.continue_snapshot(Request::SnapshotBegin(head)).await?;
        let mut offset = 0;
        while offset < file.bytes() {
            let bytes = read_chunk(&self.env, file.clone(), offset).await?;
            let length = bytes.len() as u64;
            self.continue_snapshot(Request::SnapshotChunk(SnapshotChunk { offset, bytes })).await?;
            offset += length;
        }
        match self.call(Purpose::Snapshot, Request::SnapshotFinish, limit).await? {
            Response::SnapshotInstalled(response) => Ok(response),
            other => Err(mismatch("snapshot finish", &other)),
        }
    }

    async fn continue_snapshot(&self, request: Request) -> Result<(), CallError> {
        let asked = request.name();
        let answer =
            self.call(Purpose::Snapshot, request, SNAPSHOT_CHUNK_TIMEOUT).await.inspect_err(|error| {
                if matches!(error, CallError::TimedOut(_)) {
                    self.peers.close(&self.address, Purpose::Snapshot);
                }
            });
        match answer? {
            Response::SnapshotContinue => Ok(()),
            other => Err(mismatch(asked, &other)),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for RaftPeer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        append: Append,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        let request = Request::Append(append);
        match self.call(self.appends_over, request, APPEND_TIMEOUT).await? {
            Response::Append(response) => Ok(response),
            other => Err(mismatch("append", &other).into()),
        }
    }

    /// Sends appends without waiting for the answers to earlier ones. The connection keeps their order, and
    /// the other member passes them to Raft in that order. Leaves out some answers, see
    /// [`Appends::would_answer_next`].
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        let appends = Appends { peer: self, input: Some(input), in_flight: VecDeque::new() };
        let results = stream::unfold(Some(appends), |appends| async move { appends?.next().await });
        let results: BoxStream<'s, _> = Box::pin(results);
        Box::pin(std::future::ready(Ok(results)))
    }

    /// While the voter waits for a slow disk, a connection may time out or be closed as silent. A vote request is
    /// idempotent, and retrying it saves the fsyncs of another election.
    async fn vote(
        &mut self,
        vote: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let request = Request::Vote(vote);
        let mut retries = 0;
        loop {
            match self.ask_for_vote(&request).await {
                Err(CallError::Lost(_) | CallError::NotSent(_)) if retries < VOTE_RETRIES_MAX => retries += 1,
                result => return Ok(result?),
            }
            sleep(VOTE_RETRY_PAUSE).await;
        }
    }

    async fn pre_vote(
        &mut self,
        vote: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.elections.check_pre_vote().map_err(|reason| CallError::NotSent(reason.to_owned()))?;
        Ok(self.ask_for_vote(&Request::PreVote(vote)).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot, option.soft_ttl()) => sent.map_err(|error| RpcError::from(error).into()),
        }
    }

    /// The target waits one election timeout for its log to be synced, which is too short for a slow disk. So the request
    /// is retried, until openraft drops this future after [`RPC_TIMEOUT`].
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let request = Request::TransferLeader(request);
        loop {
            match self.peers.call(&self.address, Purpose::Control, &request, RPC_TIMEOUT).await? {
                Response::TransferLeader(Err(TransferLeaderError::LogNotFlushed { .. })) => {}
                Response::TransferLeader(response) => return Ok(response),
                other => return Err(mismatch("transfer leader", &other).into()),
            }
        }
    }
}

async fn read_chunk(env: &Env, file: SnapshotFile, offset: u64) -> Result<Bytes, CallError> {
    match env.disk_io().run(move |_| file.read_chunk(offset, SNAPSHOT_CHUNK_BYTES)).await {
        Ok(bytes) if bytes.is_empty() => {
            Err(CallError::NotSent("the snapshot is shorter than it was".to_owned()))
        }
        Ok(bytes) => Ok(Bytes::from(bytes)),
        Err(error) => Err(CallError::NotSent(format!("the snapshot cannot be read: {error}"))),
    }
}

type Append = AppendEntriesRequest<TypeConfig>;
type RpcError = RPCError<TypeConfig>;

/// An append that was sent and not answered yet.
struct Submitted {
    /// The log ids before its first entry and of its last one.
    range: (Option<LogId>, Option<LogId>),
    answer: PendingAnswer,
    deadline: Instant,
}

/// A stream of appends to one member.
struct Appends<'s, S> {
    peer: &'s RaftPeer,
    /// `None` after its end.
    input: Option<S>,
    in_flight: VecDeque<Submitted>,
}

impl<S: Stream<Item = Append> + Unpin> Appends<'_, S> {
    /// Returns the next answer, and the stream if it continues.
    async fn next(mut self) -> Option<(Result<StreamAppendResult<TypeConfig>, RpcError>, Option<Self>)> {
        loop {
            let next = self.input.as_mut().filter(|_| self.in_flight.len() < APPENDS_IN_FLIGHT_MAX);
            let step = match (next, self.in_flight.front_mut()) {
                (None, None) => return None,
                (Some(input), None) => Step::Send(input.next().await),
                (None, Some(first)) => Step::Answered(first.wait().await),
                (Some(input), Some(first)) => tokio::select! {
                    biased;
                    answer = first.wait() => Step::Answered(answer),
                    append = input.next() => Step::Send(append),
                },
            };
            match step {
                Step::Send(None) => self.input = None,
                Step::Send(Some(append)) => {
                    if let Err(error) = self.peer.submit(append, &mut self.in_flight).await {
                        return Some((Err(error.into()), None));
                    }
                }
                Step::Answered(answer) => {
                    let (prev, last) = self.in_flight.pop_front()?.range;
                    let result =
                        answer.and_then(|response| matching(response, prev, last)).map_err(RpcError::from);
                    if let Ok(Ok(matching)) = &result
                        && self.would_answer_next(matching)
                    {
                        continue;
                    }
                    let continues = matches!(&result, Ok(Ok(_)));
                    return Some((result, continues.then_some(self)));
                }
            }
        }
    }
}

impl<S> Appends<'_, S> {
    /// Returns true if openraft would also count `matching` as the answer to the next append under way.
    ///
    /// openraft dates a quorum's acknowledgement by log position. An append without entries, which only
    /// reports a new committed index, ends at the same position as the append before it. The answer to the
    /// first one would then look like an answer to the second, which was sent later. A leader that was cut
    /// off would take old answers for new ones, and serve reads and acknowledge heartbeats. So only the
    /// answer to the last append at a position is passed on.
    fn would_answer_next(&self, matching: &Option<LogId>) -> bool {
        self.in_flight.front().is_some_and(|next| next.range.1 <= *matching)
    }
}

enum Step {
    Send(Option<Append>),
    Answered(Result<Response, CallError>),
}

impl Submitted {
    /// Cancel-safe.
    async fn wait(&mut self) -> Result<Response, CallError> {
        let answered = timeout_at(self.deadline, self.answer.wait()).await;
        answered.map_err(|_| CallError::TimedOut(APPEND_TIMEOUT))?
    }
}

/// Returns the last log id up to which the logs of both members are equal.
fn matching(
    response: Response,
    prev: Option<LogId>,
    last: Option<LogId>,
) -> Result<StreamAppendResult<TypeConfig>, CallError> {
    match response {
        Response::Append(AppendEntriesResponse::Conflict) if prev.is_none() => {
            Err(CallError::Refused("a conflict before the first entry, which is impossible".to_owned()))
        }
        Response::Append(response) => Ok(response.into_stream_result(prev, last)),
        other => Err(mismatch("append", &other)),
    }
}

fn last_log_id(append: &Append) -> Option<LogId> {
    append.entries.last().map(|entry| entry.log_id).or(append.prev_log_id)
}

/// Splits an append in two. `None` if it has a single entry.
fn halves(mut append: Append) -> Option<(Append, Append)> {
    let entries = append.entries.split_off(append.entries.len().div_ceil(2));
    if entries.is_empty() {
        return None;
    }
    let second = Append {
        vote: append.vote,
        prev_log_id: last_log_id(&append),
        entries,
        leader_commit: append.leader_commit,
    };
    Some((append, second))
}

fn mismatch(asked: &'static str, response: &Response) -> CallError {
    CallError::Mismatch { asked, answered: response.name() }
}

impl From<CallError> for RpcError {
    /// Raft pauses before it sends to an unreachable member again. After other errors it sends again at once.
    fn from(error: CallError) -> Self {
        if error.nothing_happened() {
            RPCError::Unreachable(Unreachable::new(&error))
        } else {
            RPCError::Network(NetworkError::new(&error))
        }
    }
}

#[cfg(test)]
mod tests;
