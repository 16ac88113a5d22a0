//! Compares the bytes of all stored and sent types with the files in `tests/golden`, one for each schema.
//!
//! A difference means that this release cannot read the stores and messages of another one. `codec/mod.rs` says
//! how to change a type.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs;
use std::path::PathBuf;

use bincode::Options;
use kenger_state::audit::{AuditEvent, Retention};
use kenger_state::outbox::EventId;
use kenger_state::{
    Actor, ClientActor, Command, ConfigWrite, Declared, NamespaceKey, NodeEpoch, NodePatch, NodeSpec,
    Proposal, ResourceWrite, RolloutAction, RolloutReason, Schema, SeenRollout, State,
};
use kenger_types::api::NodeAddress;
use kenger_types::config::{ConfigValue, ValueType};
use kenger_types::reason;
use kenger_types::resource::{Descriptor, Quota, ResourceKey, Scope, Visibility};
use kenger_types::rollout::{Evidence, Replacement, RolloutSettings, RolloutState};
use kenger_types::rollout_options::{AllowedChange, RolloutOptions, TextRule};
use kenger_types::{
    ClusterId, ConfigId, Incarnation, Metadata, NamespaceId, NamespaceName, NodeId, Revision, Timestamp,
    TtlSeconds, Weight,
};
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use openraft::vote::RaftVote;
use openraft::{EntryPayload, Membership};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{Kind, decode, decode_stream, encode, schema_of, write_stream};
use crate::raft_types::{MemberNode, TypeConfig};

/// The schemas of all releases, with the CRC32C of their files.
const RELEASED: [(Schema, u32); 9] = [
    (Schema::V1, 0x47f3_104e),
    (Schema::V2, 0x3cc2_f9f1),
    (Schema::V3, 0xce98_a65f),
    (Schema::V4, 0x700e_33e3),
    (Schema::V5, 0x188b_2066),
    (Schema::V6, 0x942b_2df9),
    (Schema::V7, 0x6498_2515),
    (Schema::V8, 0x904d_d251),
    (Schema::V9, 0x3240_e35d),
];

/// Returns the schema that is not released yet, if there is one.
fn unreleased_schema() -> Option<Schema> {
    Some(Schema::NEWEST).filter(|newest| RELEASED.iter().all(|(released, _)| released != newest))
}

/// A line of a golden file: a name, and the bytes of a value.
pub(crate) struct Sample(String, Vec<u8>);

impl Sample {
    /// Encodes `value`, and checks that decoding restores it.
    pub(crate) fn new<T: Serialize + DeserializeOwned + Debug>(name: &str, kind: Kind, value: &T) -> Self {
        let bytes = encode(kind, value).unwrap();
        let read: T = decode(kind, &bytes).unwrap();
        assert_eq!(format!("{read:?}"), format!("{value:?}"));
        Self(name.to_owned(), bytes)
    }
}

/// Checks that there is a sample for each variant of an enum.
pub(crate) fn assert_complete<T: DeserializeOwned + Debug>(samples: usize) {
    let next = crate::codec::envelope::options().deserialize::<T>(&[u8::try_from(samples).unwrap()]);
    let reason = next.unwrap_err().to_string();
    assert!(reason.contains("variant index"), "variant {samples} has no sample: {reason}");
}

fn path(schema: Schema) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/{schema}.txt"))
}

#[test]
fn stored_and_sent_bytes_are_those_of_the_golden_files() {
    let samples = stored().into_iter().chain(crate::storage::samples());
    let samples = samples.chain(crate::peer::samples()).chain([crate::backup::sample()]);
    let mut files: BTreeMap<Schema, String> = BTreeMap::new();
    for Sample(name, bytes) in samples {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        *files.entry(schema_of(&bytes).unwrap()).or_default() += &format!("{name} {hex}\n");
    }
    if let Some(schema) = unreleased_schema()
        && std::env::var_os("KENGER_GOLDEN").is_some_and(|action| action == "write")
    {
        fs::write(path(schema), files.get(&schema).unwrap()).unwrap();
    }
    for (schema, samples) in files {
        let golden = fs::read_to_string(path(schema)).unwrap();
        let mut golden = golden.lines();
        for sample in samples.lines() {
            let name = sample.rsplit_once(' ').map(|(name, _)| name);
            assert_eq!(golden.next(), Some(sample), "{name:?} of schema {schema}: see codec/mod.rs");
        }
        assert_eq!(golden.next(), None, "schema {schema}: no sample has these bytes any more");
    }
}

#[test]
fn golden_files_of_released_schemas_do_not_change() {
    for (schema, checksum) in RELEASED {
        let bytes = fs::read(path(schema)).unwrap();
        assert_eq!(
            crc32c::crc32c(&bytes),
            checksum,
            "schema {schema} is released, and users have its stores"
        );
    }
}

pub(crate) fn log_id(term: u64, node: u64, index: u64) -> LogIdOf<TypeConfig> {
    LogIdOf::<TypeConfig>::new(
        openraft::impls::leader_id_adv::LeaderId { term: term.into(), node_id: node },
        index,
    )
}

pub(crate) fn vote(term: u64, node: u64) -> VoteOf<TypeConfig> {
    let leader = openraft::impls::leader_id_adv::LeaderId { term: term.into(), node_id: node };
    VoteOf::<TypeConfig>::from_leader_id(leader, true)
}

fn members() -> Membership<u64, MemberNode> {
    let node = |id: u64| MemberNode {
        peer: format!("192.0.2.{id}:5001"),
        api: format!("192.0.2.{id}:5000"),
        incarnation: Incarnation(u128::from(id) << 100),
    };
    let nodes: BTreeMap<u64, MemberNode> = (1..=3).map(|id| (id, node(id))).collect();
    Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap()
}

pub(crate) fn snapshot_meta() -> SnapshotMetaOf<TypeConfig> {
    SnapshotMetaOf::<TypeConfig> {
        last_log_id: Some(log_id(9, 3, 1_000)),
        last_membership: StoredMembershipOf::<TypeConfig>::new(Some(log_id(3, 1, 1)), members()),
    }
}

pub(crate) fn address() -> NodeAddress {
    NodeAddress {
        ns: "shop.prod".parse().unwrap(),
        host: "192.0.2.7".parse().unwrap(),
        port: 8080.try_into().unwrap(),
    }
}

fn metadata(version: &str) -> Metadata {
    let pairs = [("version", version), ("zone", "a")];
    BTreeMap::from(pairs.map(|(key, value)| (key.to_owned(), value.to_owned()))).try_into().unwrap()
}

pub(crate) fn commands() -> Vec<Command> {
    registry_commands().into_iter().chain(release_commands()).collect()
}

fn release_commands() -> Vec<Command> {
    vec![
        set_split(),
        Command::ClearSplit { key: NamespaceKey::Id(NamespaceId(3)), if_revision: Some(Revision(9)) },
        start_rollout(RolloutOptions::default()),
        Command::SteerRollout {
            key: NamespaceKey::Name("shop".parse().unwrap()),
            seen: Some(SeenRollout { id: Revision(300), step: 1, state: RolloutState::Running }),
            action: RolloutAction::Advance { rest: "5%".parse().unwrap() },
            reason: RolloutReason::new(reason::verbatim("enough"), Schema::V3),
            evidence: vec![(NamespaceId(3), Evidence { failed: 250, ..Evidence::default() })],
        },
        Command::SubscribeEvents { since: Timestamp::from_unix_ms(1_700_000_000_000) },
        Command::RemoveEvent { id: EventId { revision: Revision(301), rollout: Revision(300) } },
        write_resources(),
        Command::Undo { revision: Revision(300) },
        Command::RecordEvent {
            event: AuditEvent {
                kind: "member".to_owned(),
                name: "3".to_owned(),
                before: None,
                after: Some("voter".to_owned()),
            },
            retention: Retention::Routine,
        },
        Command::HoldNewVersions {
            key: NamespaceKey::Id(NamespaceId(3)),
            first: Some("v1".parse().unwrap()),
        },
        Command::Declare { key: address(), declared: declared(), if_revision: Some(Revision(300)) },
        Command::Displace { id: NodeId(300), if_revision: Revision(300) },
        Command::AcceptPaths {
            ns_id: NamespaceId(3),
            rollout: Revision(300),
            paths: ["GET /old".to_owned()].into(),
        },
        Command::DivertPaths {
            ns_id: NamespaceId(3),
            rollout: Revision(300),
            paths: ["GET /old".to_owned()].into(),
        },
        write_config(),
        Command::MarkHealth {
            unhealthy: vec![NodeEpoch { id: NodeId(300), epoch: 70_000 }],
            healthy: vec![NodeId(1)],
        },
    ]
}

fn write_secret() -> Command {
    let value = ConfigValue::new(ValueType::Str, &"sesame".into()).unwrap();
    let put = ConfigWrite::put(&"db.password".parse().unwrap(), &value, None);
    Command::WriteConfig { writes: vec![put.marked(Some(true))] }
}

fn write_config() -> Command {
    let value = ConfigValue::new(ValueType::Str, &"shop".into()).unwrap();
    let put = ConfigWrite::put(&"db.user".parse().unwrap(), &value, Some(&"of the shop".parse().unwrap()));
    let delete = ConfigWrite::delete(&"shop.limits".parse().unwrap());
    Command::WriteConfig { writes: vec![ConfigWrite { if_revision: Some(Revision(0)), ..put }, delete] }
}

/// Has each scope and each visibility.
pub(crate) fn write_resources() -> Command {
    let put = |kind: &str, scope, visibility| ResourceWrite {
        key: ResourceKey { kind: kind.parse().unwrap(), name: "shop.prod".parse().unwrap() },
        descriptor: Descriptor::new(scope, visibility, Quota { count: 300, bytes: 1 << 20 }),
        spec: Some(serde_json::json!({"rate": 1.5}).try_into().unwrap()),
        if_revision: None,
    };
    let writes = vec![
        put("a", Scope::Namespace, Visibility::Public).if_revision(Revision(0)),
        put("b", Scope::Cluster, Visibility::Secret),
        put("c", Scope::Cluster, Visibility::Internal),
        ResourceWrite { spec: None, ..put("d", Scope::Cluster, Visibility::Private) },
        ResourceWrite {
            spec: Some(serde_json::json!({"namespace": "shop.prod"}).try_into().unwrap()),
            ..put("route", Scope::Reference, Visibility::Public)
        },
    ];
    Command::WriteResources { writes, create_namespaces: true }
}

fn registry_commands() -> Vec<Command> {
    let name = |text: &str| text.parse::<NamespaceName>().unwrap();
    let weight = |weight: i64| Weight::try_from(weight).unwrap();
    let ttl = |seconds: i64| TtlSeconds::try_from(seconds).unwrap();
    vec![
        Command::AddNamespace {
            name: name("shop.prod"),
            description: "the shop".parse().unwrap(),
            health_path: "/healthz".parse().unwrap(),
        },
        Command::UpdateNamespace {
            key: NamespaceKey::Name(name("shop.prod")),
            new_name: Some(name("shop")),
            description: None,
            health_path: Some("/live".parse().unwrap()),
            if_revision: Some(Revision(300)),
        },
        Command::DeleteNamespace { key: NamespaceKey::Id(NamespaceId(70_000)), if_revision: None },
        Command::Register {
            key: address(),
            node: NodeSpec {
                weight: weight(100),
                health_path: Some("/status".parse().unwrap()),
                metadata: metadata("v2"),
                ttl_seconds: Some(ttl(30)),
                ..NodeSpec::default()
            },
            create_namespace: true,
            if_revision: Some(Revision(0)),
        },
        Command::Deregister { key: address(), if_revision: Some(Revision(9)) },
        Command::SetWeight { key: address(), weight: Some(weight(0)), if_revision: None },
        Command::UpdateNode {
            id: NodeId(12),
            patch: NodePatch {
                weight: Some(None),
                health_path: Some(Some("/ok".parse().unwrap())),
                metadata: Some(metadata("v2")),
                ttl_seconds: Some(Some(ttl(86_400))),
            },
            if_revision: Some(Revision(1 << 40)),
        },
        Command::DeleteNode { id: NodeId(12), if_revision: None },
        Command::Expire {
            offline: vec![
                NodeEpoch { id: NodeId(1), epoch: 2 },
                NodeEpoch { id: NodeId(300), epoch: 4_000_000_000 },
            ],
            delete: vec![NodeEpoch { id: NodeId(5), epoch: 6 }],
        },
        Command::Return { nodes: vec![NodeId(1), NodeId(251), NodeId(70_000)] },
        Command::Upgrade { schema: Schema::V2 },
        Command::ReplaceCluster { cluster_id: ClusterId(0xab << 120) },
        Command::Drain { key: address(), is_draining: true, if_revision: None },
        Command::AddConfig {
            key: "shop.limits".parse().unwrap(),
            value: ConfigValue::new(ValueType::Json, &serde_json::json!({"rate": 1.5})).unwrap(),
            description: "per second".parse().unwrap(),
            is_secret: false,
        },
        Command::UpdateConfig {
            id: ConfigId(1),
            value: ConfigValue::new(ValueType::Int, &serde_json::json!(300)).unwrap(),
            description: None,
            if_revision: Some(Revision(9)),
            is_secret: None,
        },
        Command::DeleteConfig { id: ConfigId(12), if_revision: None },
        Command::Checkpoint,
    ]
}

fn rollout_options() -> RolloutOptions {
    let mut options = RolloutOptions::default();
    options.checks = vec!["/cart".parse().unwrap()];
    options.allow = [AllowedChange::Redirects, AllowedChange::ClientErrors, AllowedChange::Latency].into();
    options.no_cookie = true;
    options
}

fn options_with_vetoes() -> RolloutOptions {
    let mut options = rollout_options();
    options.accepted = ["GET /old/*".to_owned()].into();
    options.texts =
        vec![TextRule::new("/cart".parse().ok(), "Total", false), TextRule::new(None, "Oops", true)];
    options.queries = vec!["errors{version='{{canary}}'} < 0.01".parse().unwrap()];
    options
}

fn start_rollout(options: RolloutOptions) -> Command {
    Command::StartRollout {
        services: vec![Replacement {
            ns: "shop".parse().unwrap(),
            to: "v2".parse().unwrap(),
            from: Some("v1".parse().unwrap()),
        }],
        steps: "0.01,5,100".parse().unwrap(),
        settings: RolloutSettings::default(),
        by: "ci".to_owned(),
        again: true,
        replace: false,
        options,
        if_revision: None,
        is_rollback: false,
    }
}

/// A rollout needs a node of the version that it replaces.
fn register_old_version() -> Command {
    Command::Register {
        key: NodeAddress { ns: "shop".parse().unwrap(), port: 8082.try_into().unwrap(), ..address() },
        node: NodeSpec { metadata: metadata("v1"), ..NodeSpec::default() },
        create_namespace: false,
        if_revision: None,
    }
}

fn set_split() -> Command {
    let shares = [("v1", "99.99%"), ("v2", "0.01%")];
    let shares = shares.map(|(version, share)| (version.parse().unwrap(), share.parse().unwrap()));
    Command::SetSplit {
        key: NamespaceKey::Name("shop".parse().unwrap()),
        shares: BTreeMap::from(shares).try_into().unwrap(),
        sticky: Some(Some("cookie:uid".parse().unwrap())),
        rules: Some(vec!["header:x-canary=always=v2".parse().unwrap()]),
        if_revision: None,
    }
}

/// Uses the fields that were added to registrations after [`Schema::V1`].
fn register_with_new_fields() -> Command {
    Command::Register {
        key: NodeAddress { port: 8081.try_into().unwrap(), ..address() },
        node: NodeSpec { zone: Some("eu-1a".parse().unwrap()), ..NodeSpec::default() },
        create_namespace: true,
        if_revision: None,
    }
}

fn register_static() -> Command {
    Command::Register {
        key: NodeAddress { ns: "db".parse().unwrap(), ..address() },
        node: NodeSpec { is_static: true, declared: declared(), ..NodeSpec::default() },
        create_namespace: true,
        if_revision: None,
    }
}

fn declared() -> Declared {
    Declared { is_not_serving: true, opaque: Some(r#"{"disabled":true}"#.into()) }
}

pub(crate) fn entry(command: Command) -> EntryOf<TypeConfig> {
    let proposal = Proposal::new(1_700_000_000_123, command);
    EntryOf::<TypeConfig> { log_id: log_id(7, 2, 1_000), payload: EntryPayload::Normal(proposal.into()) }
}

fn operator() -> Actor {
    Actor::from(ClientActor {
        token: Some("ops".to_owned()),
        address: Some("192.0.2.9:50000".parse().unwrap()),
        operation: Some("a/b".to_owned()),
        is_admin: true,
        reason: Some("灰度".to_owned()),
    })
}

fn entry_with_actor(actor: Actor) -> EntryOf<TypeConfig> {
    let proposal = Proposal::new(1_700_000_000_123, Command::Checkpoint).by(actor);
    EntryOf::<TypeConfig> { log_id: log_id(7, 2, 1_000), payload: EntryPayload::Normal(proposal.into()) }
}

fn stored() -> Vec<Sample> {
    let commands = commands();
    assert_complete::<Command>(commands.len());
    let mut samples: Vec<_> = commands
        .into_iter()
        .map(|command| Sample::new(&format!("entry_{}", command.name()), Kind::LogEntry, &entry(command)))
        .collect();
    let blank = EntryOf::<TypeConfig> { log_id: log_id(3, 1, 0), payload: EntryPayload::Blank };
    let membership =
        EntryOf::<TypeConfig> { log_id: log_id(3, 1, 1), payload: EntryPayload::Membership(members()) };
    samples.extend([
        Sample::new("entry_register_with_new_fields", Kind::LogEntry, &entry(register_with_new_fields())),
        Sample::new("entry_register_static", Kind::LogEntry, &entry(register_static())),
        Sample::new("entry_by_client", Kind::LogEntry, &entry_with_actor(operator())),
        Sample::new("entry_by_leader", Kind::LogEntry, &entry_with_actor(Actor::Leader)),
        Sample::new("entry_blank", Kind::LogEntry, &blank),
        Sample::new("entry_membership", Kind::LogEntry, &membership),
        Sample::new("vote", Kind::Vote, &vote(9, 3)),
        Sample::new("log_id", Kind::LogId, &log_id(9, 3, 123_456_789)),
        Sample::new("store_mark", Kind::SyncCount, &123_456_789_u64),
        Sample::new("snapshot_head", Kind::SnapshotHead, &snapshot_meta()),
        snapshot_body(Schema::V1),
        snapshot_body(Schema::V2),
        snapshot_body(Schema::V3),
        snapshot_body(Schema::V4),
        Sample::new(
            "entry_start_rollout_with_options",
            Kind::LogEntry,
            &entry(start_rollout(rollout_options())),
        ),
        snapshot_body(Schema::V5),
        Sample::new("entry_register_with_claim", Kind::LogEntry, &entry(register_with_claim())),
        Sample::new("entry_steer_rollout_with_code", Kind::LogEntry, &entry(block_with_code())),
        Sample::new(
            "entry_start_rollout_with_vetoes",
            Kind::LogEntry,
            &entry(start_rollout(options_with_vetoes())),
        ),
        snapshot_body(Schema::V6),
        snapshot_body(Schema::V7),
        snapshot_body(Schema::V8),
        Sample::new("entry_start_rollback", Kind::LogEntry, &entry(start_rollback())),
        snapshot_body(Schema::V9),
        snapshot_body(Schema::V10),
        Sample::new("entry_write_secret", Kind::LogEntry, &entry(write_secret())),
    ]);
    samples
}

fn start_rollback() -> Command {
    let mut command = start_rollout(RolloutOptions::default());
    if let Command::StartRollout { is_rollback, .. } = &mut command {
        *is_rollback = true;
    }
    command
}

fn register_with_claim() -> Command {
    let node = NodeSpec { claim: kenger_state::AddressClaim::Remote, ..NodeSpec::default() };
    Command::Register { key: address(), node, create_namespace: true, if_revision: None }
}

fn block_with_code() -> Command {
    Command::SteerRollout {
        key: NamespaceKey::Name("shop".parse().unwrap()),
        seen: None,
        action: RolloutAction::Block,
        reason: RolloutReason::new(reason::in_namespace("shop", reason::no_node_online("v2")), Schema::V5),
        evidence: Vec::new(),
    }
}

/// Returns a state after all commands of this schema.
fn snapshot_body(schema: Schema) -> Sample {
    let mut state = State::default();
    let upgrade = (schema > Schema::V1).then_some(Command::Upgrade { schema });
    let commands = commands().into_iter().filter(|command| command.since() <= schema);
    let apply = |state: &mut State, command| {
        state.apply(&Proposal::new(1_700_000_000_123, command).by(operator()));
    };
    for command in upgrade.into_iter().chain(commands) {
        apply(&mut state, command);
    }
    // Adds the record of an expired node and the former name of a namespace.
    if schema >= Schema::V2 {
        apply(&mut state, register_with_new_fields());
        let key = NodeAddress { port: 8081.try_into().unwrap(), ..address() };
        apply(&mut state, Command::Drain { key, is_draining: true, if_revision: None });
        let seen: Vec<_> = state.nodes().map(|node| NodeEpoch { id: node.id, epoch: node.epoch }).collect();
        apply(&mut state, Command::Expire { offline: seen.clone(), delete: Vec::new() });
        apply(&mut state, Command::Expire { offline: Vec::new(), delete: seen });
        let rename = Command::UpdateNamespace {
            key: NamespaceKey::Name("shop.prod".parse().unwrap()),
            new_name: Some("shop".parse().unwrap()),
            description: None,
            health_path: None,
            if_revision: None,
        };
        apply(&mut state, rename);
        assert!(state.has_temporary_records() && state.deleted_namespaces().len() == 1);
    }
    if schema >= Schema::V3 {
        apply(&mut state, set_split());
        apply(&mut state, register_old_version());
        let options = match schema {
            Schema::V3 => RolloutOptions::default(),
            Schema::V4 => rollout_options(),
            _ => options_with_vetoes(),
        };
        apply(&mut state, start_rollout(options));
        assert!(state.namespaces().any(|namespace| namespace.active_rollout().is_some()));
    }
    if schema >= Schema::V4 {
        apply(&mut state, register_static());
    }
    if schema >= Schema::V5 {
        apply(&mut state, block_with_code());
        assert!(state.namespaces().any(|namespace| !namespace.coded_reasons.is_empty()));
    }
    let mut body = Vec::new();
    write_stream(Kind::SnapshotBody, &state, kenger_state::Schema::V1, &mut body).unwrap();
    let read: State = decode_stream(Kind::SnapshotBody, body.len() as u64, body.as_slice()).unwrap();
    assert_eq!(read, state);
    Sample("snapshot_body".to_owned(), body)
}
