//! One of each message between members, for the golden bytes: members of two releases work together.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kenger_state::{
    Actor, Command, NamespaceKey, Output, Proposal, Rejection, ResourceRecord, Schema, State,
};
use kenger_types::cluster::{DiskStatus, MemberProgress, MemberRole, MemberStep, StateDigest};
use kenger_types::reason;
use kenger_types::review::{Confirmed, Hazard};
use kenger_types::{ClusterId, Incarnation, MemberId, NodeId, NodeStatus, Revision};
use openraft::raft::{
    self, AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, VoteResponse,
};

use crate::codec::Kind;
use crate::codec::tests::golden::{
    Sample, address, assert_complete, commands, entry, log_id, snapshot_meta, vote, write_resources,
};
use crate::config::StaticMember;
use crate::error::{MembershipError, ProposeError, ReadError};
use crate::outcome::{Committed, HeartbeatOutcome, NodeAges};
use crate::peer::message::{
    MemberChange, MemberReport, ProbeAnswer, Request, Response, SnapshotChunk, SnapshotHead, StateDifference,
};
use crate::peer::{
    AppendResponse, Lead, LinkFault, Vitals, VoteRequest, handshake, introduction, join, starts,
};
use crate::raft_types::{LogId, TypeConfig, Vote};
use crate::review::Objection;
use crate::trust::{SealState, TrustReport};

pub(crate) fn samples() -> Vec<Sample> {
    let (requests, responses) = (requests(), responses());
    assert_complete::<Request>(requests.len());
    assert_complete::<Response>(responses.len());
    let requests = requests
        .into_iter()
        .map(|it| Sample::new(&format!("request {}", it.name()), Kind::PeerRequest, &(300_u64, it)));
    let transfer = Request::Vote(vote_request(None, Some(vote(7, 2))));
    let requests = requests.chain([Sample::new("transfer vote", Kind::PeerRequest, &(300_u64, transfer))]);
    let responses = responses.into_iter().map(|it| (format!("response {}", it.name()), it));
    let responses =
        responses.chain(outcomes()).map(|(name, it)| Sample::new(&name, Kind::PeerResponse, &(300_u64, it)));
    let connecting = handshake::samples().into_iter().chain(introduction::samples()).chain(join::samples());
    starts::samples().into_iter().chain(connecting).chain(requests).chain(responses).collect()
}

/// Returns one of each, in the order of the variants.
fn requests() -> Vec<Request> {
    let member =
        StaticMember { id: MemberId(2), peer: "192.0.2.2:5001".to_owned(), api: "192.0.2.2:5000".to_owned() };
    let deregister = || Command::Deregister { key: address(), if_revision: None };
    let append = AppendEntriesRequest::<TypeConfig> {
        vote: vote(7, 2),
        prev_log_id: Some(log_id(6, 1, 999)),
        entries: vec![entry(deregister())],
        leader_commit: Some(log_id(6, 1, 998)),
    };
    let head = SnapshotHead { vote: vote(9, 3), meta: snapshot_meta(), bytes: 123_456 };
    vec![
        Request::Probe(vec![member.clone()]),
        Request::Append(append),
        Request::Vote(vote_request(Some(log_id(7, 2, 1_000)), None)),
        Request::PreVote(vote_request(None, None)),
        Request::TransferLeader(TransferLeaderRequest::new(vote(7, 2), 3, Some(log_id(7, 2, 1_000)))),
        Request::SnapshotBegin(head),
        Request::SnapshotChunk(SnapshotChunk { offset: 1 << 20, bytes: Bytes::from_static(b"piece") }),
        Request::SnapshotFinish,
        Request::Propose(deregister(), Actor::Unknown),
        Request::ReadIndex,
        Request::Heartbeats(vec![address()]),
        Request::LastHeard(vec!["shop.prod".parse().unwrap()]),
        Request::Status,
        Request::Position(crate::peer::starts::tests::sample().position, member),
        Request::ChangeMembers(MemberChange::Promote(MemberId(3)), Actor::Unknown),
        Request::Gateways(Bytes::from_static(b"\"list\"")),
        Request::StateDiffers(StateDifference { index: 1_000, majority: Some(7 << 20) }),
        Request::TlsReport,
        Request::Clock,
        Request::Ping(Bytes::from_static(b"padding")),
        Request::Vitals(vitals()),
        Request::Rehearse([MemberId(3)].into()),
        Request::Sync(Bytes::from_static(b"padding")),
        Request::NodeAges(vec![NodeId(12)]),
        Request::Callers(Bytes::from_static(b"{\"sightings\":{}}")),
        Request::Review(deregister(), Actor::Leader, Confirmed::all()),
    ]
}

fn vote_request(last_log_id: Option<LogId>, leadership_transfer_from: Option<Vote>) -> VoteRequest {
    VoteRequest::new(&raft::VoteRequest { vote: vote(8, 1), last_log_id, leadership_transfer_from })
}

fn vitals() -> Box<Vitals> {
    let faults = [
        LinkFault::Untested,
        LinkFault::NoNewConnections,
        LinkFault::Closed,
        LinkFault::Silent,
        LinkFault::Stalled,
        LinkFault::Foreign,
        LinkFault::Rejected,
        LinkFault::OtherSecret,
    ];
    assert_complete::<LinkFault>(faults.len());
    Box::new(Vitals {
        uptime: Duration::from_secs(86_400),
        disk_wait: Duration::from_millis(1_500),
        last_sync: Duration::from_micros(900),
        links: (2..).map(MemberId).zip(faults).collect(),
        lead: Some(Lead { commits: true, serves: [MemberId(1), MemberId(2)].into() }),
        has_yielded: false,
    })
}

fn report() -> MemberReport {
    MemberReport {
        role: MemberRole::Unreachable,
        term: 7,
        last_log_index: 1_001,
        applied_index: 1_000,
        revision: Revision(300),
        disk_bytes: 1 << 30,
        uptime_seconds: 86_400,
        version: "0.1.0".to_owned(),
        digest: None,
        disk: None,
        trust: None,
        leader_seconds: None,
    }
}

fn responses() -> Vec<Response> {
    let probe = ProbeAnswer {
        incarnation: Incarnation(5 << 90),
        cluster: Some(ClusterId(6 << 90)),
        initialized: true,
        members: Vec::new(),
    };
    let heartbeats = vec![
        HeartbeatOutcome::Alive { status: NodeStatus::Online, ttl_seconds: 30 },
        HeartbeatOutcome::Alive { status: NodeStatus::Offline, ttl_seconds: 300 },
        HeartbeatOutcome::NotFound,
    ];
    assert_complete::<HeartbeatOutcome>(2);
    vec![
        Response::Refused("why".to_owned()),
        Response::Probe(probe),
        Response::Append(AppendResponse::HigherVote(vote(8, 1))),
        Response::Vote(VoteResponse::new(vote(8, 1), Some(log_id(7, 2, 1_000)), true)),
        Response::TransferLeader(Err(TransferLeaderError::VoteChanged {
            expected: vote(7, 2),
            actual: vote(8, 1),
        })),
        Response::SnapshotContinue,
        Response::SnapshotInstalled(SnapshotResponse::new(vote(9, 3))),
        Response::Proposed(Err(ProposeError::Stopping)),
        Response::ReadIndex(Ok(1_000)),
        Response::Heartbeats(Ok(heartbeats)),
        Response::LastHeard(Ok(vec![(NodeId(12), 1_700_000_000_123)])),
        Response::Status(Box::new(report())),
        Response::Noted,
        Response::MembersChanged(Ok(MemberProgress {
            id: MemberId(3),
            step: MemberStep::CatchingUp,
            behind: Some(300),
        })),
        Response::Gateways(Ok(Bytes::from_static(b"\"noted\""))),
        Response::Removed,
        Response::TlsReport(Bytes::from_static(b"{}")),
        Response::Clock { own_ms: 1_700_000_000_123, cluster_ms: Some(1_700_000_060_123) },
        Response::Receipt { bytes: 1 << 20, echo: Bytes::from_static(b"padding") },
        Response::Vitals(vitals()),
        Response::Rehearsed(Duration::from_millis(12)),
        Response::NodeAges(Ok(vec![NodeAges {
            id: NodeId(12),
            heard: Some(Duration::from_millis(34)),
            registered: None,
        }])),
        Response::Callers(Ok(Bytes::from_static(b"{}"))),
        Response::Reviewed(Ok(Ok(Committed {
            revision: Revision(300),
            output: Output::Upgraded(Schema::V2),
        }))),
    ]
}

/// Returns each result of a command and of a read. Their names do not change when others are added.
fn outcomes() -> Vec<(String, Response)> {
    let mut state = State::default();
    let mut apply = |place: usize| {
        let command = commands().swap_remove(place);
        state.apply(&Proposal::new(1_700_000_000_123, command)).result.unwrap()
    };
    let (Output::Namespace(namespace), Output::Node(node)) = (apply(0), apply(3)) else { panic!() };
    let add_config = commands().iter().position(|command| command.name() == "add_config");
    let config = apply(add_config.unwrap());
    let resource = resource();
    let outputs = vec![
        Output::Namespace(Arc::clone(&namespace)),
        Output::Node(Arc::clone(&node)),
        Output::NamespaceDeleted(Arc::clone(&namespace), 2),
        Output::NodeDeleted(node),
        Output::Expired { offline: 1, deleted: 300 },
        Output::Returned(vec![NodeId(1), NodeId(300)]),
        Output::Upgraded(Schema::V2),
        Output::Replaces(vec![ClusterId(0xab << 120)]),
        config,
        Output::Resources(vec![Arc::clone(&resource)]),
        Output::ConfigKeys(vec!["db.user".parse().unwrap()]),
    ];
    assert_complete::<Output>(outputs.len());
    let rejections = vec![
        Rejection::NamespaceNotFound(NamespaceKey::Name(namespace.name.clone())),
        Rejection::NodeNotFound("with id 12".to_owned()),
        Rejection::NamespaceExists(namespace.name.clone()),
        Rejection::RevisionMismatch { current: Revision(300), expected: Revision(1) },
        Rejection::ConfigNotFound("with id 12".to_owned()),
        Rejection::ConfigExists("shop.limits".to_owned()),
        Rejection::ConfigFull("10000 entries".to_owned()),
        Rejection::Rollout("it has a rollout already".to_owned().into()),
        Rejection::ResourceChanged {
            key: resource.key.clone(),
            current: Revision(0),
            expected: Revision(300),
        },
        Rejection::Resource("why".to_owned()),
        Rejection::Undo { revision: Revision(300), reason: "why".to_owned().into() },
        Rejection::StaticNode("db/192.0.2.7:5432".to_owned()),
        Rejection::ConfigChanged { key: "db.user".to_owned(), current: Revision(0), expected: Revision(300) },
        Rejection::ConfigBatchTooLarge(5 << 20),
    ];
    assert_complete::<Rejection>(rejections.len());
    let errors = vec![
        ProposeError::Rejected(rejections[1].clone()),
        ProposeError::NoLeader("why".to_owned()),
        ProposeError::TooMany(8_192),
        ProposeError::Unknown("why".to_owned()),
        ProposeError::Stopping,
    ];
    // `Unsupported` is never sent.
    assert_complete::<ProposeError>(errors.len() + 1);
    let reads = vec![
        ReadError::NoLeader("why".to_owned()),
        ReadError::Behind(5_000),
        ReadError::TooMany(16_384),
        ReadError::Stopping,
    ];
    assert_complete::<ReadError>(reads.len());
    let memberships = vec![
        MembershipError::NotLeader(Some(MemberId(1))),
        MembershipError::Refused("why".to_owned()),
        MembershipError::Unknown("why".to_owned()),
    ];
    // `Pending` is never sent.
    assert_complete::<MembershipError>(memberships.len() + 1);
    let hazard = Hazard::new(reason::loses_password("a.test"), &["a.test"], reason::verbatim("how"));
    let objections = [Objection::Invalid(reason::verbatim("why")), Objection::Hazards(vec![hazard])];
    assert_complete::<Objection>(objections.len());
    let memberships = memberships.into_iter().map(Err);
    let outputs = outputs.into_iter().map(|output| Ok(Committed { revision: Revision(300), output }));
    let rejections = rejections.into_iter().map(|it| Err(ProposeError::Rejected(it)));
    let digest = StateDigest { index: 1_000, revision: Revision(300), format: 2, checksum: 7 << 20 };
    let disk = DiskStatus { free_bytes: 1 << 30, total_bytes: 1 << 40, sync_micros: Some(900) };
    let with_digest = MemberReport { digest: Some(digest), disk: Some(disk), ..report() };
    let secret = kenger_tls::SecretKeys::derive(crate::peer::tests::SECRET).id();
    let trust = Some(TrustReport { secret, has_previous_secret: true, seal: SealState::Locked });
    let of_leader = MemberReport { leader_seconds: Some(300), ..report() };
    [
        named("status of a leader", vec![Response::Status(Box::new(of_leader))]),
        named("status with digest", vec![Response::Status(Box::new(with_digest))]),
        named("status with trust", vec![Response::Status(Box::new(MemberReport { trust, ..report() }))]),
        named("output", outputs.map(Response::Proposed).collect()),
        named("rejection", rejections.map(Response::Proposed).collect()),
        named("propose error", errors.into_iter().map(|it| Response::Proposed(Err(it))).collect()),
        named("read error", reads.into_iter().map(|it| Response::ReadIndex(Err(it))).collect()),
        named("membership error", memberships.map(Response::MembersChanged).collect()),
        named("objection", objections.map(|it| Response::Reviewed(Ok(Err(it)))).into()),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn resource() -> Arc<ResourceRecord> {
    let mut state = State::default();
    for command in [Command::Upgrade { schema: Schema::V4 }, write_resources()] {
        state.apply(&Proposal::new(1_700_000_000_123, command));
    }
    Arc::clone(state.resource_records("a").next().unwrap())
}

fn named(what: &str, responses: Vec<Response>) -> Vec<(String, Response)> {
    responses.into_iter().enumerate().map(|(place, it)| (format!("{what} {place}"), it)).collect()
}
