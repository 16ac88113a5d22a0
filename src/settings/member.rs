//! Settings of `kenger serve`.

mod address;
mod certificate;
mod discovery;
mod prometheus;
mod secret;
mod tokens;
mod webhook;

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kenger_api::{ApiConfig, RegistrationLimits};
use kenger_cluster::MemberConfig;
use kenger_cluster::backup::Schedule;
use kenger_cluster::config::{Compaction, Founding, LeaseTimes, StaticMember, StoreKind, Timing};
use kenger_sdk::Endpoint;
use kenger_types::limits::WEIGHT_MAX;
use kenger_types::{Host, MemberId, Weight};

use super::program::Program;
use super::reader::source::Source;
use super::reader::{Reader, is_off, non_empty, parse};
use address::MemberTable;
pub(crate) use discovery::Discovery;
use kenger_cluster::outbound::Prometheus;
use kenger_cluster::webhook::Webhook;
pub(crate) use secret::PEER_SECRET_BYTES;
use secret::Secrets;

/// A follower asks to lead after it missed at least this many heartbeats of the leader.
const HEARTBEATS_PER_ELECTION_TIMEOUT: u32 = 3;
/// A leader calls an unreachable member at least this often. Without a leader, each election does.
const PEER_RETRY_MAX: Duration = Duration::from_secs(1);
/// Time for the handshake of such a call.
const PEER_CALL_ALLOWANCE: Duration = Duration::from_secs(1);
const RAFT_TIMES: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(60);
const NODE_TIMES: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(7 * 86_400);
const LEASE_TICKS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(7 * 86_400);
const SNAPSHOT_ENTRIES_MAX: u64 = 100_000_000;
const DAY: Duration = Duration::from_secs(86_400);
const BACKUP_INTERVALS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(30 * 86_400);
const BACKUPS_MAX: usize = 10_000;
const FEED_RING_MAX: usize = 1_000_000;

/// `kenger serve`.
#[derive(Debug, Clone)]
pub(crate) struct Member;

#[derive(Debug)]
pub(crate) struct ServeConfig {
    pub(crate) member: MemberConfig,
    /// `HOST:PORT` to listen on for other members.
    pub(crate) listen_peer: String,
    /// `HOST:PORT` to serve the HTTP API on.
    pub(crate) listen_api: String,
    pub(crate) api: ApiConfig,
    pub(crate) discovery: Discovery,
    /// Members of the cluster to join. The member gets its id from it then.
    pub(crate) join: Vec<Endpoint>,
    pub(crate) backups: Option<Schedule>,
    pub(crate) webhook: Option<Arc<Webhook>>,
    pub(crate) prometheus: Option<Arc<Prometheus>>,
}

impl Program for Member {
    const PREFIX: &'static str = "KENGER_";
    type Config = ServeConfig;

    fn read(r: &mut Reader) -> ServeConfig {
        r.group("Cluster");
        let id = r
            .setting("member_id")
            .help("Unique id of this member, starting at 1. Optional in a single-member cluster")
            .optional("N", address::member_id);
        let members = r
            .setting("members")
            .help(
                "All 1, 3 or 5 members as comma-separated ID=PEER@API, identical on every member. PEER is \
                 the HOST:PORT for other members, API the HOST:PORT for clients. The file also accepts \
                 [[members]] tables with id, peer and api. Optional in a single-member cluster",
            )
            .tables(MemberTable::text)
            .list("LIST", address::member);
        let join = r
            .setting("join")
            .help(
                "Join a running cluster through these comma-separated API addresses, such as \
                 https://192.0.2.1:5000. The cluster assigns `member_id` and `members`, and the member keeps \
                 its id afterwards",
            )
            .list("LIST", parse);
        let advertise = r
            .setting("advertise")
            .help("Host name or address at which other machines reach this member, if `members` is not given")
            .default_text("the hosts of listen_peer and listen_api")
            .optional("HOST", parse);
        let listen_peer = r.setting("listen_peer").help("Address to listen on for other members").or(
            "127.0.0.1:5001".to_owned(),
            "HOST:PORT",
            address::listen,
        );
        let secrets = Secrets::read(r);
        let (listen_api, api, is_open) = api(r);
        let discovery = discovery::read(r, &listen_api);
        let (data_dir, store, compaction, feed_ring_revisions) = storage(r);
        let backups = backups(r);
        let webhook = webhook::read(r).map(Arc::new);
        let prometheus = prometheus::read(r).map(Arc::new);
        let (timing, lease) = times(r);

        if !join.is_empty() && (id.is_some() || !members.is_empty()) {
            r.wrong("join", "the cluster gives this member its id: remove `members` and `member_id`");
        }
        let (id, members) = if members.is_empty() {
            alone(r, id, advertise.as_ref(), &listen_peer, &listen_api)
        } else {
            (which(r, id, &members), members)
        };
        if listen_peer == listen_api && !listen_api.ends_with(":0") {
            let what = format!("{listen_peer} is also the address of listen_api");
            r.conflict("listen_peer", "listen_api", &what);
        }
        // Without a configured secret no member can ever have joined, so there is no call to wait for.
        let founding = if members.len() == 1 && secrets.is_configured() {
            Founding::After(timing.election_timeout_max.max(PEER_RETRY_MAX) + PEER_CALL_ALLOWANCE)
        } else {
            Founding::Immediately
        };
        let (peer_secret, previous_peer_secret) =
            secrets.resolve(r, members.len() == 1 && join.is_empty(), is_open);
        let member = MemberConfig {
            id,
            members,
            joins: !join.is_empty(),
            founding,
            bound_api: None,
            data_dir,
            store,
            peer_secret,
            previous_peer_secret,
            timing,
            compaction,
            lease,
            feed_ring_revisions,
        };
        ServeConfig { member, listen_peer, listen_api, api, discovery, join, backups, webhook, prometheus }
    }
}

/// Reads the settings of the API. Also returns its address, and whether it serves clients without a token.
fn api(r: &mut Reader) -> (String, ApiConfig, bool) {
    r.group("API");
    let listen_api = r.setting("listen_api").help("Address to serve the HTTP API on").or(
        "127.0.0.1:5000".to_owned(),
        "HOST:PORT",
        address::listen,
    );
    let certificate = certificate::read(r);
    let default = ApiConfig::default();
    let auto_create_namespace = r
        .setting("auto_create_namespace")
        .help("Create a missing namespace when a node registers in it")
        .reloaded()
        .switch(default.auto_create_namespace);

    r.group("Access");
    let (mut written, token_file) = tokens::read(r);
    let is_open = r
        .setting("insecure_no_auth")
        .help("Disable authentication of clients and peers, for evaluation only")
        .reloaded()
        .switch(false);
    let metrics_without_token = r
        .setting("metrics_without_token")
        .help("Serve /metrics without a token")
        .reloaded()
        .switch(default.metrics_without_token);
    let invite_members = r
        .setting("invite_members")
        .help("Give the peer secret to machines that join as members with an invitation from a cluster admin")
        .reloaded()
        .switch(default.invite_members);
    tokens::add_from_file(r, &mut written, token_file, is_open);
    tokens::ignore_variable_of_clients(
        r,
        &mut written,
        is_open && r.source("insecure_no_auth") == Source::Flag,
    );
    let tokens = tokens::check(r, written);
    tokens::warn_of_placeholders(r, &tokens, &listen_api);
    if is_open && !tokens.is_empty() {
        r.wrong("insecure_no_auth", "tokens are given, too, but would not be checked: remove one of them");
    }
    if !is_open
        && tokens.is_empty()
        && !["tokens", "token_file", "insecure_no_auth"].iter().any(|key| r.is_wrong(key))
    {
        r.wrong("token", "give at least one token; only --insecure-no-auth needs none");
    }
    let anonymous = discovery::anonymous_access(r);
    let registration = registration(r);
    let api = ApiConfig {
        process_metrics: true,
        tokens,
        auto_create_namespace,
        metrics_without_token,
        invite_members,
        anonymous,
        registration,
        certificate,
        ..default
    };
    (listen_api, api, is_open)
}

fn registration(r: &mut Reader) -> RegistrationLimits {
    r.group("Limits for register tokens");
    let hosts = r
        .setting("register_hosts")
        .help(
            "Allowed node hosts: comma-separated networks, addresses and names, such as \
             10.0.0.0/8,web.example,*.svc.example",
        )
        .default_text("all")
        .reloaded()
        .list("LIST", parse);
    let weight_max = r
        .setting("register_weight_max")
        .help("Maximum node weight. Applies to Nacos and Consul clients only if you set it")
        .reloaded()
        .number(0..=WEIGHT_MAX, 1_000);
    let nodes_max = r
        .setting("register_nodes_max")
        .help("Maximum number of nodes per namespace")
        .reloaded()
        .number(0..=u64::MAX, 10_000);
    let metadata_bytes_max = r
        .setting("register_metadata_bytes_max")
        .help("Maximum total size of node metadata per namespace")
        .reloaded()
        .size(0..=u64::MAX, 4 << 20);
    let weight_max = Weight::try_from(i64::from(weight_max)).unwrap_or(Weight::MAX);
    let adapter_weight_max =
        if r.source("register_weight_max") == Source::Default { Weight::MAX } else { weight_max };
    RegistrationLimits { hosts, weight_max, adapter_weight_max, nodes_max, metadata_bytes_max }
}

fn storage(r: &mut Reader) -> (PathBuf, StoreKind, Compaction, usize) {
    r.group("Storage");
    let data_dir = r
        .setting("data_dir")
        .help("Data directory, on a local disk. Members cannot share one")
        .optional("DIR", non_empty);
    if data_dir.is_none() {
        r.wrong("data_dir", "is needed: the directory for all data of this member");
    }
    let store = r
        .setting("store")
        .help("Storage engine of the log: sled or redb. A data directory works only with its own engine")
        .choice(&[("sled", StoreKind::Sled), ("redb", StoreKind::Redb)], StoreKind::Sled);
    let default = Compaction::default();
    let compaction = Compaction {
        snapshot_after_entries: r
            .setting("snapshot_after_entries")
            .help("Number of log entries between snapshots")
            .number(1..=SNAPSHOT_ENTRIES_MAX, default.snapshot_after_entries),
        keep_entries: r
            .setting("snapshot_keep_entries")
            .help("Number of log entries retained after a snapshot, for lagging members. They take at most 8 MiB, or the size of the snapshot if that is larger")
            .number(0..=SNAPSHOT_ENTRIES_MAX, default.keep_entries),
        ..default
    };
    let feed_ring = r
        .setting("feed_ring")
        .help("Number of change feed revisions retained in memory, for reconnecting subscribers")
        .number(1..=FEED_RING_MAX, 8_192);
    (data_dir.unwrap_or_default().into(), store, compaction, feed_ring)
}

fn backups(r: &mut Reader) -> Option<Schedule> {
    r.group("Backups");
    let directory = r
        .setting("backup_dir")
        .help("Directory for periodic full backups; off disables them. Members may share it")
        .optional("DIR", non_empty);
    let interval = r.setting("backup_interval").help("Interval between backups").time(BACKUP_INTERVALS, DAY);
    let keep = r
        .setting("backup_keep")
        .help("Number of backups to retain per member. Older ones are deleted")
        .number(1..=BACKUPS_MAX, 7);
    let directory = directory.filter(|directory| !is_off(directory));
    directory.map(|directory| Schedule { directory: directory.into(), interval, keep })
}

fn times(r: &mut Reader) -> (Timing, LeaseTimes) {
    r.group("Timing");
    let default = Timing::default();
    let heartbeat = r
        .setting("heartbeat_interval")
        .help("Interval between Raft heartbeats from the leader")
        .time(RAFT_TIMES, default.heartbeat_interval);
    let min = r
        .setting("election_timeout_min")
        .help("Minimum time without a Raft heartbeat before a member starts an election")
        .time(RAFT_TIMES, default.election_timeout_min);
    let max = r
        .setting("election_timeout_max")
        .help("Maximum time without a Raft heartbeat before a member starts an election")
        .time(RAFT_TIMES, default.election_timeout_max);
    if heartbeat * HEARTBEATS_PER_ELECTION_TIMEOUT > min {
        let what =
            format!("{min:?} is less than {HEARTBEATS_PER_ELECTION_TIMEOUT} heartbeats of {heartbeat:?}");
        r.conflict("election_timeout_min", "heartbeat_interval", &what);
    }
    if min >= max {
        let what = format!("{max:?} is not longer than election_timeout_min, {min:?}");
        r.conflict("election_timeout_max", "election_timeout_min", &what);
    }
    let timing = Timing {
        heartbeat_interval: heartbeat,
        election_timeout_min: min,
        election_timeout_max: max,
        ..default
    };

    let default = LeaseTimes::default();
    let ttl = r
        .setting("node_ttl")
        .help(
            "Time without a heartbeat after which a node is offline. A node can override it when it \
             registers",
        )
        .time(NODE_TIMES, default.ttl);
    let delete_after = r
        .setting("node_delete_after")
        .help("Time without a heartbeat after which a node is deleted")
        .time(NODE_TIMES, default.delete_after);
    let tick = r
        .setting("lease_tick")
        .help("Interval between scans for expired nodes")
        .time(LEASE_TICKS, default.tick);
    if delete_after <= ttl {
        let what = format!("{delete_after:?} is not longer than node_ttl, {ttl:?}");
        r.conflict("node_delete_after", "node_ttl", &what);
    }
    if tick >= ttl {
        r.conflict("lease_tick", "node_ttl", &format!("{tick:?} is not shorter than node_ttl, {ttl:?}"));
    }
    (timing, LeaseTimes { ttl, delete_after, tick })
}

/// Returns the id of a member that is not in a list, and the list with this member only.
fn alone(
    r: &mut Reader,
    id: Option<MemberId>,
    advertise: Option<&Host>,
    listen_peer: &str,
    listen_api: &str,
) -> (MemberId, Vec<StaticMember>) {
    let id = id.unwrap_or(MemberId(1));
    let [peer, api] = [("listen_peer", listen_peer), ("listen_api", listen_api)].map(|(key, listen)| {
        if advertise.is_none() && address::is_wildcard(listen) {
            let what = format!(
                "is needed, or `members`: other machines cannot reach this member at {listen} ({key})"
            );
            r.conflict("advertise", key, &what);
        }
        advertise.map_or_else(|| listen.to_owned(), |host| address::at_host(listen, host))
    });
    (id, vec![StaticMember { id, peer, api }])
}

/// Returns the id of this member, and checks the list.
fn which(r: &mut Reader, id: Option<MemberId>, members: &[StaticMember]) -> MemberId {
    if let Err(problem) = address::check_members(members) {
        r.wrong("members", &problem);
    }
    let ids = || members.iter().map(|member| member.id.to_string()).collect::<Vec<_>>().join(", ");
    match (id, members) {
        (Some(id), _) => {
            if members.iter().all(|member| member.id != id) {
                r.conflict("member_id", "members", &format!("{id} is not one of the members {}", ids()));
            }
            id
        }
        (None, [only]) => only.id,
        (None, _) => {
            r.conflict(
                "member_id",
                "members",
                &format!("is needed: which of the members {} is this?", ids()),
            );
            MemberId(1)
        }
    }
}
