//! Answers the requests of other members.

use std::future::Future;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendError};

use super::incoming_snapshot::Offer;
use super::parts::Parts;
use crate::config::StaticMember;
use crate::feed::FeedFilter;
use crate::health::Rehearsal;
use crate::membership::fill_in_bound_api;
use crate::peer::{BoxAnswer, PeerIdentity, ProbeAnswer, Purpose, Request, Response, Service, VoteRequest};
use crate::raft::APPEND_TIMEOUT;
use crate::raft_types::TypeConfig;

/// One connection of another member.
pub(super) struct PeerSession {
    parts: Arc<Parts>,
    from: PeerIdentity,
    purpose: Purpose,
    /// The snapshot that it has begun last.
    offer: Option<Offer>,
}

impl PeerSession {
    pub(super) fn new(parts: Arc<Parts>, from: PeerIdentity, purpose: Purpose) -> Self {
        Self { parts, from, purpose, offer: None }
    }
}

impl Drop for PeerSession {
    fn drop(&mut self) {
        if self.purpose == Purpose::Control {
            self.parts.contact.closed(self.from.member);
            self.parts.health.forget(self.from.member);
        }
    }
}

impl Service for PeerSession {
    fn call(&mut self, request: Request) -> BoxAnswer {
        let parts = Arc::clone(&self.parts);
        let (raft, from) = (parts.replica.raft.clone(), self.from.member);
        let purpose = self.purpose;
        match request {
            Request::Probe(asked) => answer(async move { Response::Probe(parts.probe(&asked)) }),
            Request::Append(append) => answer(async move { parts.append(append, purpose).await }),
            Request::Vote(vote) => answer(async move { parts.vote(vote).await }),
            Request::PreVote(vote) => answer(async move { parts.pre_vote(vote).await }),
            Request::TransferLeader(request) => answer(async move {
                parts.replica.elections.pause_for_transfer();
                or_refused(raft.handle_transfer_leader(request).await, Response::TransferLeader)
            }),
            Request::SnapshotBegin(head) => {
                let offer = self.offer.insert(Offer { from, head }).clone();
                answer(async move { parts.incoming_snapshot.begin(offer).await })
            }
            Request::SnapshotChunk(chunk) => {
                let offer = self.offer.clone();
                answer(async move { parts.incoming_snapshot.write_chunk(offer, chunk).await })
            }
            Request::SnapshotFinish => {
                let offer = self.offer.take();
                answer(async move { parts.incoming_snapshot.install(offer).await })
            }
            Request::Propose(command, actor) => answer(async move {
                parts.replica.peers.forwarded_at().insert(from, parts.leader.env.now());
                Response::Proposed(parts.proposer.propose_forwarded(actor, command).await)
            }),
            Request::Review(command, actor, confirmed) => answer(async move {
                parts.replica.peers.forwarded_at().insert(from, parts.leader.env.now());
                Response::Reviewed(parts.proposer.review_here(command, actor, &confirmed).await)
            }),
            Request::ReadIndex => {
                answer(async move { Response::ReadIndex(parts.reader.index_as_leader().await) })
            }
            Request::Heartbeats(nodes) => {
                answer(async move { Response::Heartbeats(parts.keeper.heartbeat_as_leader(&nodes).await) })
            }
            Request::LastHeard(namespaces) => answer(async move {
                let heard = parts.keeper.last_heard(&FeedFilter::namespaces(namespaces));
                Response::LastHeard(heard.map(|heard| heard.into_iter().collect()))
            }),
            Request::NodeAges(ids) => answer(async move { Response::NodeAges(parts.keeper.ages(&ids)) }),
            // A stopping leader asks for the status before it transfers leadership to this member.
            Request::Status | Request::Rehearse(_) if parts.stopping().is_cancelled() => {
                answer(async { Response::Refused("the member is stopping".to_owned()) })
            }
            Request::Status => {
                answer(async move { Response::Status(Box::new(parts.reporter.report().await)) })
            }
            Request::Position(..) if parts.has_removed(&self.from) => answer(async { Response::Removed }),
            Request::Position(position, addresses) => {
                parts.replica.peers.addresses().announce(&self.from, addresses);
                parts.replica.local.starts.note(&self.from, position);
                answer(async { Response::Noted })
            }
            Request::StateDiffers(difference) => {
                parts.reporter.digest.compare(parts.config.id, &difference, &parts.fatal);
                answer(async { Response::Noted })
            }
            Request::Gateways(question) => {
                answer(async move { Response::Gateways(parts.gateways.answer(&question).await) })
            }
            Request::Callers(message) => {
                answer(async move { Response::Callers(parts.callers.answer(&message)) })
            }
            Request::Ping(_) => {
                answer(async { Response::Refused("a ping is for the connection".to_owned()) })
            }
            Request::Vitals(vitals) => {
                parts.health.record(from, *vitals);
                answer(async move { Response::Vitals(parts.health.vitals()) })
            }
            Request::Rehearse(disputed) => answer(async move {
                or_too_slow(
                    Rehearsal(&parts.health).run_as_candidate(&disputed).await.map(Response::Rehearsed),
                )
            }),
            Request::Sync(_) => answer(async move {
                or_too_slow(Rehearsal(&parts.health).sync().await.then_some(Response::Noted))
            }),
            Request::TlsReport => {
                answer(async move { parts.tls_reporter.respond(parts.config.id, parts.own_problems()) })
            }
            Request::Clock => answer(async move { parts.reporter.clock.respond() }),
            Request::ChangeMembers(change, actor) => {
                answer(async move { Response::MembersChanged(parts.change_members(change, actor).await) })
            }
        }
    }
}

fn answer(work: impl Future<Output = Response> + Send + 'static) -> BoxAnswer {
    Box::pin(work)
}

fn or_too_slow(response: Option<Response>) -> Response {
    response.unwrap_or_else(|| Response::Refused("not done in time".to_owned()))
}

fn or_refused<T, E: std::fmt::Display>(
    result: Result<T, E>,
    response: impl FnOnce(T) -> Response,
) -> Response {
    result.map_or_else(|error| Response::Refused(error.to_string()), response)
}

impl Parts {
    fn probe(&self, asked: &[StaticMember]) -> ProbeAnswer {
        let metrics = self.replica.raft.metrics();
        let initialized = metrics.borrow_watched().membership_config.membership().nodes().next().is_some();
        let PeerIdentity { cluster, incarnation, .. } = self.replica.local.identity.peer_identity();
        if let Some(own) = self.config.bound_api.and_then(|bound| fill_in_bound_api(asked, bound)) {
            return ProbeAnswer { incarnation, cluster, initialized, members: vec![own] };
        }

        ProbeAnswer { incarnation, cluster, initialized, members: self.config.members.clone() }
    }

    async fn vote(&self, request: VoteRequest) -> Response {
        let request = request.for_voter(self.replica.store.log_store.position().vote);
        if request.leadership_transfer_from.is_none() {
            self.replica.elections.wait_for_earlier_lease().await;
        }
        or_refused(self.replica.raft.vote(request).await, Response::Vote)
    }

    async fn pre_vote(&self, request: VoteRequest) -> Response {
        // Checked after Raft, where the request may have been queued behind a vote. A pre-vote changes no state.
        let response = or_refused(self.replica.raft.pre_vote(request.for_voter(None)).await, Response::Vote);
        or_refused(self.replica.elections.check_pre_vote(), |()| response)
    }

    /// Passes an append to Raft, unless the leader lacks entries that this member has applied.
    async fn append(&self, append: AppendEntriesRequest<TypeConfig>, purpose: Purpose) -> Response {
        if let Err(refusal) = self.replica.local.starts.check_history(&append) {
            return Response::Refused(refusal.to_string());
        }
        let (vote, at) = (append.vote, self.leader.env.now());
        // Recorded before Raft answers, because it syncs the entries first, which may take long.
        self.contact.arrived(&vote, at);

        let result = match self.replica.raft.append_entries(append).await {
            Ok(result) => result,
            Err(error) => return Response::Refused(error.to_string()),
        };
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            self.contact.accepted(vote, at);
        }

        // Raft acknowledges heartbeats without the disk, but a member whose disk hangs must not count towards a quorum.
        let is_heartbeat = purpose == Purpose::Control && result.is_ok();
        if is_heartbeat && self.replica.store.log_store.stalled_for(at) > APPEND_TIMEOUT {
            return Response::Refused("the member's disk hangs".to_owned());
        }
        Response::Append(result.into())
    }
}
