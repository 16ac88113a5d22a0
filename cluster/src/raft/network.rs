//! Connects Raft to the other members.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::RaftNetworkFactory;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    self, AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteResponse,
};
use tokio::time::{Instant, sleep, timeout};

use super::election::ElectionGate;
use super::heartbeat::outdating_round_trips;
use super::snapshot_sender::{SnapshotSender, Transfers};
use crate::config::Timing;
use crate::env::Env;
use crate::peer::{
    CallError, PeerAddress, Peers, PendingAnswer, Purpose, Request, Response, SnapshotHead, VoteRequest,
};
use crate::raft_types::{LogId, MemberNode, TypeConfig};
use crate::storage::SnapshotFile;

/// Most appends to one member without an answer.
const APPENDS_IN_FLIGHT_MAX: usize = 32;

/// How long a new commit index waits for entries to travel with. The response to the client does not wait.
const COMMIT_DELAY: Duration = Duration::from_millis(1);

/// A member may take this long to respond to an append that it has received, because it syncs the entries first.
pub(crate) const APPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of a vote request or a leadership transfer, with its retries. It covers a new connection and several slow fsyncs.
const RPC_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of retries of a vote request whose connection failed.
const VOTE_RETRIES_MAX: usize = 3;

/// Longer than the pause after a first failed connection attempt.
const VOTE_RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct PeerNetwork {
    env: Env,
    timing: Timing,
    peers: Peers,
    elections: Arc<ElectionGate>,
    transfers: Transfers,
}

impl PeerNetwork {
    pub(crate) fn new(env: Env, timing: Timing, peers: Peers, elections: Arc<ElectionGate>) -> Self {
        Self { env, timing, peers, elections, transfers: Transfers::default() }
    }

    fn peer(&self, target: u64, node: &MemberNode, appends_over: Purpose) -> RaftPeer {
        RaftPeer {
            env: self.env.clone(),
            timing: self.timing,
            peers: self.peers.clone(),
            elections: Arc::clone(&self.elections),
            transfers: self.transfers.clone(),
            address: PeerAddress::of(target, node),
            appends_over,
            drops_next_heartbeat: false,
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
/// too short for slow links and disks. openraft accepts a late response, and never cancels a request.
pub(crate) struct RaftPeer {
    env: Env,
    timing: Timing,
    peers: Peers,
    elections: Arc<ElectionGate>,
    transfers: Transfers,
    address: PeerAddress,
    /// The connection for appends. Heartbeats are appends without entries, and have their own.
    appends_over: Purpose,
    /// See [`outdating_round_trips`].
    drops_next_heartbeat: bool,
}

impl RaftPeer {
    async fn call(&self, purpose: Purpose, request: Request, limit: Duration) -> Result<Response, CallError> {
        self.peers.call(&self.address, purpose, &request, limit).await
    }

    fn check_not_muted(&self) -> Result<(), CallError> {
        if self.elections.is_muted() {
            return Err(CallError::NotSent("this member is giving up leadership".to_owned()));
        }
        Ok(())
    }

    async fn ask_for_vote(&self, request: &Request) -> Result<VoteResponse<TypeConfig>, CallError> {
        match self.peers.call(&self.address, Purpose::Control, request, RPC_TIMEOUT).await? {
            Response::Vote(response) => Ok(response),
            other => Err(CallError::mismatch(request.name(), &other)),
        }
    }

    /// Replaces an append without entries by its successor, if that follows within [`COMMIT_DELAY`]. The successor starts at the
    /// same entry, and has at least the same commit index.
    async fn next_append<S: Stream<Item = Append> + Unpin>(&self, mut input: S) -> Option<(Append, S)> {
        let append = input.next().await?;

        // A client that has written through a follower may read from it next.
        let forwarded_at = self.peers.forwarded_at().get(&self.address.member).copied();
        if append.entries.is_empty()
            && forwarded_at.is_none_or(|at| at.elapsed() > self.timing.commit_timeout)
            && let Ok(Some(successor)) = timeout(COMMIT_DELAY, input.next()).await
        {
            return Some((successor, input));
        }
        Some((append, input))
    }

    /// Sends an append, in parts if it is larger than a frame. The answers come in the order of the parts.
    async fn submit(&self, request: Append, in_flight: &mut VecDeque<Submitted>) -> Result<(), CallError> {
        self.check_not_muted()?;
        let mut rest = vec![request];
        while let Some(append) = rest.pop() {
            let range = (append.prev_log_id, append.last_log_id());
            let request = Request::Append(append);
            match self.peers.send(&self.address, self.appends_over, &request).await {
                Ok(answer) => in_flight.push_back(Submitted { range, answer, sent_at: self.env.now() }),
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
}

impl RaftNetworkV2<TypeConfig> for RaftPeer {
    type SnapshotData = SnapshotFile;

    /// Sends a heartbeat. Entries are sent by [`Self::stream_append`].
    async fn append_entries(
        &mut self,
        append: Append,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        self.check_not_muted()?;
        if std::mem::take(&mut self.drops_next_heartbeat) {
            return Err(CallError::NotSent("the heartbeat is outdated".to_owned()).into());
        }

        let sent_at = self.env.now();
        let prev = append.prev_log_id;
        let last = append.last_log_id();
        let response = self.call(self.appends_over, Request::Append(append), APPEND_TIMEOUT).await?;
        self.drops_next_heartbeat = outdating_round_trips(&self.timing).contains(&sent_at.elapsed());
        Ok(matching(response, prev, last)?)
    }

    /// Sends appends without waiting for the answers to earlier ones. The connection keeps their order, and
    /// the other member passes them to Raft in that order.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        if self.appends_over == Purpose::Control {
            return stream_append_sequential(self, input, option);
        }

        let peer = &*self;
        let input = Box::pin(stream::unfold(input.fuse(), |input| peer.next_append(input)));
        let appends = Appends { peer, input: Some(input), in_flight: VecDeque::new() };
        let results = stream::unfold(Some(appends), |appends| async move { appends?.next().await });
        let results: BoxStream<'s, _> = Box::pin(results);
        Box::pin(std::future::ready(Ok(results)))
    }

    /// While the voter waits for a slow disk, a connection may time out or be closed as silent. A vote request is
    /// idempotent, and retrying it saves the fsyncs of another election.
    async fn vote(
        &mut self,
        vote: raft::VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let request = Request::Vote(VoteRequest::new(&vote));
        within_rpc_timeout(async {
            for _ in 0..VOTE_RETRIES_MAX {
                match self.ask_for_vote(&request).await {
                    Err(CallError::Lost(_) | CallError::NotSent(_)) => sleep(VOTE_RETRY_PAUSE).await,
                    result => return result,
                }
            }
            self.ask_for_vote(&request).await
        })
        .await
    }

    async fn pre_vote(
        &mut self,
        vote: raft::VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.elections.check_candidacy().map_err(|reason| CallError::NotSent(reason.to_owned()))?;
        let request = Request::PreVote(VoteRequest::new(&vote));
        Ok(self.ask_for_vote(&request).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotOf::<TypeConfig, SnapshotFile> { meta, snapshot: file } = snapshot;
        let sender = SnapshotSender {
            env: &self.env,
            peers: &self.peers,
            transfers: &self.transfers,
            to: &self.address,
            head: SnapshotHead { vote, meta, bytes: file.bytes() },
            file,
            in_flight: None,
        };
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = sender.send(option.soft_ttl()) => sent.map_err(|error| RpcError::from(error).into()),
        }
    }

    /// The target waits one election timeout for its log to be synced, which is too short for a slow disk. So the request
    /// is retried.
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let request = Request::TransferLeader(request);
        within_rpc_timeout(async {
            loop {
                match self.peers.call(&self.address, Purpose::Control, &request, RPC_TIMEOUT).await? {
                    Response::TransferLeader(Err(TransferLeaderError::LogNotFlushed { .. })) => {}
                    Response::TransferLeader(response) => return Ok(response),
                    other => return Err(CallError::mismatch("transfer leader", &other)),
                }
            }
        })
        .await
    }
}

async fn within_rpc_timeout<T>(attempts: impl Future<Output = Result<T, CallError>>) -> Result<T, RpcError> {
    Ok(timeout(RPC_TIMEOUT, attempts).await.map_err(|_| CallError::TimedOut(RPC_TIMEOUT))??)
}

type Append = AppendEntriesRequest<TypeConfig>;
type RpcError = RPCError<TypeConfig>;

/// An append that was sent and not answered yet.
struct Submitted {
    /// The log ids before its first entry and of its last one.
    range: (Option<LogId>, Option<LogId>),
    answer: PendingAnswer,
    sent_at: Instant,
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
    async fn next(mut self) -> Option<(Result<AppendResult<TypeConfig>, RpcError>, Option<Self>)> {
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
                    // The error withdraws the appends that still wait for a slow link.
                    let answer = self.peer.check_not_muted().and(answer);
                    let result =
                        answer.and_then(|response| matching(response, prev, last)).map_err(RpcError::from);
                    let continues = matches!(&result, Ok(Ok(_)));
                    return Some((result, continues.then_some(self)));
                }
            }
        }
    }
}

enum Step {
    Send(Option<Append>),
    Answered(Result<Response, CallError>),
}

impl Submitted {
    /// Cancel-safe.
    async fn wait(&mut self) -> Result<Response, CallError> {
        self.answer.wait_after_transfer(self.sent_at, APPEND_TIMEOUT).await
    }
}

/// Returns the last log id up to which the logs of both members are equal.
fn matching(
    response: Response,
    prev: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<TypeConfig>, CallError> {
    let Response::Append(response) = response else { return Err(CallError::mismatch("append", &response)) };
    let result = response.into_result(prev, last);
    result.ok_or_else(|| CallError::Refused("a conflict before the first entry".to_owned()))
}

/// Splits an append in two. `None` if it has a single entry.
fn halves(mut append: Append) -> Option<(Append, Append)> {
    let entries = append.entries.split_off(append.entries.len().div_ceil(2));
    if entries.is_empty() {
        return None;
    }
    let second = Append {
        vote: append.vote,
        prev_log_id: append.last_log_id(),
        entries,
        leader_commit: append.leader_commit,
    };
    Some((append, second))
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
