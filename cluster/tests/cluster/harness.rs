//! Starts clusters whose members listen on free ports, and cuts the connections between them.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use kenger_cluster::config::{Compaction, Founding, LeaseTimes, StaticMember, Timing};
use kenger_cluster::env::{BoxStream, Entropy, Network, WallClock};
use kenger_cluster::state::{Actor, Command, NodeSpec};
use kenger_cluster::{
    Committed, Env, Member, MemberChange, MemberConfig, MembershipError, PeerSecret, ProposeError,
    StartError, StoreKind,
};
use kenger_testkit::Poller;
use kenger_types::api::NodeAddress;
use kenger_types::cluster::MemberStep;
use kenger_types::{MemberId, Metadata};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Limit for all waits. Much longer than anything takes, because the machine may be busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(40);

/// Returns one of several secrets. It is a raw key, which takes no time to derive.
pub(crate) fn secret(number: u8) -> PeerSecret {
    PeerSecret::new(format!("{number:064}").as_bytes())
}

/// The network between the members.
#[derive(Default)]
pub(crate) struct Links {
    /// The port of each running member, by its configured address.
    ports: Mutex<BTreeMap<String, u16>>,
    /// Members that cannot connect to an address. A change also ends open connections.
    cuts: watch::Sender<BTreeSet<(u64, String)>>,
    /// How often each member has tried to connect to an address.
    attempts: Mutex<BTreeMap<(u64, String), usize>>,
}

impl Links {
    fn is_cut(cuts: &BTreeSet<(u64, String)>, from: u64, to: &str) -> bool {
        cuts.contains(&(from, to.to_owned()))
    }
}

/// The network of one member. Each connection runs through a task that can end it.
struct MemberNetwork {
    from: u64,
    links: Arc<Links>,
}

impl Network for MemberNetwork {
    fn connect<'a>(
        &'a self,
        address: &'a str,
    ) -> Pin<Box<dyn Future<Output = io::Result<BoxStream>> + Send + 'a>> {
        Box::pin(async move {
            *self.links.attempts.lock().unwrap().entry((self.from, address.to_owned())).or_default() += 1;
            let port = self.links.ports.lock().unwrap().get(address).copied();
            let port = port.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionRefused))?;
            let mut cuts = self.links.cuts.subscribe();
            let (from, to) = (self.from, address.to_owned());
            if Links::is_cut(&cuts.borrow_and_update(), from, &to) {
                return Err(io::Error::from(io::ErrorKind::HostUnreachable));
            }
            let mut socket = TcpStream::connect(("127.0.0.1", port)).await?;
            socket.set_nodelay(true)?;
            let (near, mut far) = tokio::io::duplex(256 << 10);
            tokio::spawn(async move {
                let cut = async {
                    let _ = cuts.wait_for(|cuts| Links::is_cut(cuts, from, &to)).await;
                };
                tokio::select! {
                    () = cut => {}
                    _ = tokio::io::copy_bidirectional(&mut far, &mut socket) => {}
                }
            });
            Ok(Box::new(near) as BoxStream)
        })
    }
}

struct SystemClock;

impl WallClock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "the members need a wall clock")]
    fn unix_ms(&self) -> u64 {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
        u64::try_from(since.as_millis()).unwrap()
    }
}

struct SystemEntropy;

impl Entropy for SystemEntropy {
    #[expect(clippy::disallowed_methods, reason = "the members need random numbers")]
    fn next_u64(&self) -> u64 {
        rand::random()
    }
}

/// A cluster of members with ids from 1.
pub(crate) struct Cluster {
    pub(crate) links: Arc<Links>,
    configs: Vec<MemberConfig>,
    members: BTreeMap<u64, Member>,
    _directory: TempDir,
}

impl Cluster {
    /// Configures members 1 to `size`, and starts none.
    pub(crate) fn configured(size: u64, store: StoreKind) -> Self {
        // RUST_LOG=info shows the log of the members.
        let _ = tracing_subscriber::fmt()
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_test_writer()
            .try_init();
        let directory = tempfile::tempdir().unwrap();
        let members: Vec<_> = (1..=size)
            .map(|id| StaticMember { id: MemberId(id), peer: name(id), api: format!("192.0.2.{id}:5000") })
            .collect();
        let configs = (1..=size).map(|id| MemberConfig {
            id: MemberId(id),
            members: members.clone(),
            joins: false,
            founding: Founding::Immediately,
            bound_api: None,
            data_dir: directory.path().join(id.to_string()),
            store,
            peer_secret: secret(1),
            previous_peer_secret: None,
            timing: Timing::default(),
            compaction: Compaction::default(),
            lease: LeaseTimes::default(),
            feed_ring_revisions: 1_024,
        });
        let configs = configs.collect();
        Self { links: Arc::default(), configs, members: BTreeMap::new(), _directory: directory }
    }

    /// Starts members 1 to `size` and waits until all follow one leader.
    pub(crate) async fn started(size: u64, store: StoreKind) -> Self {
        Self::started_with(size, store, |_| {}).await
    }

    /// Does the same with a changed configuration of each member.
    pub(crate) async fn started_with(
        size: u64,
        store: StoreKind,
        change: impl Fn(&mut MemberConfig),
    ) -> Self {
        let mut cluster = Self::configured(size, store);
        cluster.configs.iter_mut().for_each(change);
        cluster.start_all().await;
        cluster.agreed().await;
        cluster
    }

    /// Starts three members for a test that expects each first attempt to succeed. A stall of the machine does not depose the leader.
    pub(crate) async fn steady() -> Self {
        Self::started_with(3, StoreKind::Redb, |config| {
            config.timing.election_timeout_min = Duration::from_secs(5);
            config.timing.election_timeout_max = Duration::from_secs(10);
        })
        .await
    }

    pub(crate) fn config(&mut self, id: u64) -> &mut MemberConfig {
        self.configs.iter_mut().find(|config| config.id.0 == id).unwrap()
    }

    /// Returns the address of a member in its own configuration. The other members reach it there.
    pub(crate) fn address(&mut self, id: u64) -> &mut String {
        &mut self.config(id).members.iter_mut().find(|member| member.id.0 == id).unwrap().peer
    }

    pub(crate) async fn start_all(&mut self) {
        for id in self.configs.iter().map(|config| config.id.0).collect::<Vec<_>>() {
            self.start(id).await.unwrap();
        }
    }

    pub(crate) async fn start(&mut self, id: u64) -> Result<Member, StartError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = self.address(id).clone();
        self.links.ports.lock().unwrap().insert(address, listener.local_addr().unwrap().port());
        let member = Member::start(self.config(id).clone(), self.env(id), Box::new(listener)).await?;
        self.members.insert(id, member.clone());
        Ok(member)
    }

    /// Starts a second process as member `id`, with another data directory, at an address that the others do
    /// not know.
    pub(crate) async fn start_clone(&mut self, id: u64, data_dir: PathBuf) -> Member {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = MemberConfig { data_dir, ..self.config(id).clone() };
        Member::start(config, self.env(id), Box::new(listener)).await.unwrap()
    }

    pub(crate) fn env(&self, id: u64) -> Env {
        let network = Arc::new(MemberNetwork { from: id, links: Arc::clone(&self.links) });
        Env::new(network, Arc::new(SystemClock), Arc::new(SystemEntropy))
    }

    pub(crate) fn member(&self, id: u64) -> &Member {
        &self.members[&id]
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// Stops a member in an orderly way, as SIGTERM does.
    pub(crate) async fn stop(&mut self, id: u64) {
        let member = self.members.remove(&id).unwrap();
        timeout(PATIENCE, member.shutdown()).await.expect("the member stops");
        let address = self.address(id).clone();
        self.links.ports.lock().unwrap().remove(&address);
    }

    pub(crate) async fn stop_all(&mut self) {
        let members = std::mem::take(&mut self.members);
        let stops = members.values().map(|member| {
            let member = member.clone();
            tokio::spawn(async move { member.shutdown().await })
        });
        for stop in stops.collect::<Vec<_>>() {
            timeout(PATIENCE, stop).await.expect("the members stop").unwrap();
        }
        self.links.ports.lock().unwrap().clear();
    }

    /// Cuts all connections between `id` and the others.
    pub(crate) fn cut_off(&self, id: u64) {
        let all: Vec<_> = self.configs.iter().map(|config| config.id.0).collect();
        self.links.cuts.send_modify(|cuts| {
            for other in all.into_iter().filter(|other| *other != id) {
                cuts.insert((id, name(other)));
                cuts.insert((other, name(id)));
            }
        });
    }

    /// Waits for several more attempts of member `from` to connect to member `to`. A successful one would end the retries.
    pub(crate) async fn fails_to_connect(&self, from: u64, to: u64) {
        let attempts = || self.links.attempts.lock().unwrap().get(&(from, name(to))).copied().unwrap_or(0);
        let before = attempts();
        eventually(&format!("member {from} fails to connect to member {to}"), || attempts() > before + 3)
            .await;
    }

    /// Moves a running member to `address`, without a change of its settings. While the result lives, its old address is silent.
    pub(crate) async fn move_from_silent_machine(&self, id: u64, address: &str) -> TcpListener {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut ports = self.links.ports.lock().unwrap();
        let port = ports.insert(name(id), silent.local_addr().unwrap().port()).unwrap();
        ports.insert(address.to_owned(), port);
        silent
    }

    pub(crate) fn reconnect(&self) {
        self.links.cuts.send_modify(BTreeSet::clear);
    }

    /// Waits until all running members name the same leader, and returns it.
    pub(crate) async fn agreed(&self) -> u64 {
        let ids: Vec<_> = self.members.keys().copied().collect();
        self.agreed_among(&ids).await
    }

    pub(crate) async fn agreed_among(&self, ids: &[u64]) -> u64 {
        let mut found = 0;
        eventually("the members agree on a leader", || {
            let leaders: BTreeSet<_> =
                ids.iter().map(|id| self.members[id].leadership().leader.map(|leader| leader.id.0)).collect();
            let leader = leaders.first().copied().flatten();
            found = leader.unwrap_or_default();
            leaders.len() == 1
                && leader.is_some_and(|leader| {
                    ids.contains(&leader) && self.members[&leader].leadership().is_leader
                })
        })
        .await;
        found
    }
}

/// Returns the address of a member for the others.
pub(crate) fn name(id: u64) -> String {
    format!("member-{id}:1")
}

/// Copies a directory with its content.
pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Waits until `condition` holds.
pub(crate) async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    Poller::new(PATIENCE).every_ms(10).until(what, async || condition()).await;
}

pub(crate) fn address(port: i64) -> NodeAddress {
    NodeAddress {
        ns: "shop".parse().unwrap(),
        host: "192.0.2.9".parse().unwrap(),
        port: port.try_into().unwrap(),
    }
}

/// Registers a node with this port.
pub(crate) fn register(port: i64) -> Command {
    register_with(port, Metadata::default())
}

pub(crate) fn register_with(port: i64, metadata: Metadata) -> Command {
    let node = NodeSpec { metadata, ..NodeSpec::default() };
    Command::Register { key: address(port), node, create_namespace: true, if_revision: None }
}

/// Registers a node, and repeats that until it succeeds.
pub(crate) async fn register_until_committed(member: &Member, port: i64) -> Committed {
    propose_until_committed(member, register(port)).await
}

/// Proposes a command that may be applied twice, and repeats that until it succeeds.
pub(crate) async fn propose_until_committed(member: &Member, command: Command) -> Committed {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match member.propose(command.clone(), Actor::Leader).await {
            Ok(committed) => return committed,
            Err(error) if error.is_retryable() && Instant::now() < deadline => {}
            Err(ProposeError::Unknown(_)) if Instant::now() < deadline => {}
            Err(error) => panic!("the command failed: {error}"),
        }
    }
}

/// Returns the ports of the nodes that a member has applied.
pub(crate) fn ports(member: &Member) -> BTreeSet<u16> {
    member.state().nodes().map(|node| node.port.get()).collect()
}

pub(crate) async fn barrier(member: &Member) {
    let deadline = Instant::now() + PATIENCE;
    while let Err(error) = member.read_barrier().await {
        assert!(Instant::now() < deadline, "no linearizable read: {error}");
    }
}

/// Repeats a change of the membership until it is done, and returns the steps before that.
pub(crate) async fn change_members(by: &Member, change: &MemberChange) -> Vec<MemberStep> {
    let (deadline, mut steps) = (Instant::now() + PATIENCE, Vec::new());
    loop {
        match by.change_members(change.clone()).await {
            Ok(progress) if progress.step == MemberStep::Done => return steps,
            Ok(progress) if steps.last() != Some(&progress.step) => steps.push(progress.step),
            Ok(_)
            | Err(MembershipError::Unknown(_) | MembershipError::NotLeader(_) | MembershipError::Pending) => {
            }
            // On a busy machine, running members can be silent for long enough to count as down.
            Err(MembershipError::Refused(why))
                if why.contains("of them respond") && Instant::now() < deadline => {}
            Err(error) => panic!("{change:?} after {steps:?}: {error}"),
        }
        assert!(Instant::now() < deadline, "{change:?} is not done after {steps:?}");
        sleep(Duration::from_millis(100)).await;
    }
}
