//! Tests of the rules in `lease/mod.rs`. Each one fails if its rule is broken.

mod expiring;
mod property;
mod relaying;
mod returning;
mod sessions;
mod speed;
mod stalls;
mod world;

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_state::{Command, NodeSpec, Output, Proposal, Schema, State};
use kenger_types::api::NodeAddress;
use kenger_types::{NodeId, NodeStatus, Port, TtlSeconds};
use tokio::sync::{Semaphore, watch};

use super::cluster::Cluster;
use super::{LeaseKeeper, LeaseSessions};
use crate::config::LeaseTimes;
use crate::env::{BoxStream, Entropy, Env, Network, WallClock};
use crate::error::{ProposeError, ReadError};
use crate::leader::LeadTerm;
use crate::outcome::HeartbeatOutcome;

const TTL: Duration = Duration::from_secs(30);
const DELETE_AFTER: Duration = Duration::from_secs(120);
const TICK: Duration = Duration::from_millis(500);
const MS: Duration = Duration::from_millis(1);

const TIMES: LeaseTimes = LeaseTimes { ttl: TTL, delete_after: DELETE_AFTER, tick: TICK };

const ALIVE: HeartbeatOutcome = HeartbeatOutcome::Alive { status: NodeStatus::Online, ttl_seconds: 30 };

/// A wall clock that the test sets.
#[derive(Default)]
struct Wall(AtomicU64);

impl WallClock for Wall {
    fn unix_ms(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// Refuses all connections, and returns 0 for each random number.
struct Unavailable;

impl Network for Unavailable {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move { Err(io::Error::other(format!("no network to {address} here"))) })
    }
}

impl Entropy for Unavailable {
    fn next_u64(&self) -> u64 {
        0
    }
}

fn env(wall: &Arc<Wall>) -> Env {
    Env::new(Arc::new(Unavailable), Arc::clone(wall) as Arc<dyn WallClock>, Arc::new(Unavailable))
}

/// The outcome of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProposalOutcome {
    /// It is applied and answered.
    Applied,
    /// It is applied and answered after [`FakeCluster::release`].
    Held,
    /// Its outcome is unknown; it is applied when [`FakeCluster::apply_late`] is called.
    AppliedLate,
    /// It is never applied, and its outcome is unknown.
    Lost,
    /// It is refused, and nothing is done.
    Refused,
    /// It is refused, because 7 others are under way.
    TooMany,
}

/// Replaces the consensus part of a member. Tests define the outcomes of proposals. Applied commands change a real
/// state machine.
struct FakeCluster {
    sessions: Arc<LeaseSessions>,
    began: tokio::time::Instant,
    state: Mutex<State>,
    lead: watch::Sender<Option<LeadTerm>>,
    /// The next results of `lead()`. Once they are used up, it returns the value of `lead`.
    next_leads: Mutex<VecDeque<Option<LeadTerm>>>,
    /// True if a quorum has answered the leader recently. If false, relayed heartbeats fail, too.
    is_fresh: AtomicBool,
    /// Called when the quorum is checked.
    at_check: Mutex<Option<Box<dyn FnMut() + Send>>>,
    outcomes: Mutex<VecDeque<ProposalOutcome>>,
    proposed: Mutex<Vec<(LeadTerm, Command)>>,
    /// One permit for each proposal with [`ProposalOutcome::Held`] that may continue.
    held: Semaphore,
    /// Commands with [`ProposalOutcome::AppliedLate`] that are not applied yet.
    late: Mutex<Vec<Command>>,
    /// The heartbeats that were relayed to the leader, by message.
    relayed: Mutex<Vec<Vec<NodeAddress>>>,
    /// One permit for each relayed message that may be answered; at first, enough for all.
    relays_answered: Semaphore,
}

impl FakeCluster {
    fn new(sessions: Arc<LeaseSessions>, lead: Option<LeadTerm>) -> Arc<Self> {
        Arc::new(Self {
            sessions,
            began: tokio::time::Instant::now(),
            state: Mutex::default(),
            lead: watch::Sender::new(lead),
            next_leads: Mutex::default(),
            is_fresh: AtomicBool::new(true),
            at_check: Mutex::default(),
            outcomes: Mutex::default(),
            proposed: Mutex::default(),
            held: Semaphore::new(0),
            late: Mutex::default(),
            relayed: Mutex::default(),
            relays_answered: Semaphore::new(Semaphore::MAX_PERMITS),
        })
    }

    /// Applies a command that this member or another one has proposed.
    fn apply(&self, command: Command) -> Output {
        let mut state = self.state.lock().unwrap();
        let proposed_at_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap();
        let applied = state.apply(&Proposal::new(proposed_at_ms, command));
        self.sessions.observe(&Arc::new(state.clone()), &applied.leases);
        applied.result.unwrap()
    }

    /// Sets the outcomes of the next proposals. Later ones are applied.
    fn outcomes(&self, outcomes: impl IntoIterator<Item = ProposalOutcome>) {
        *self.outcomes.lock().unwrap() = outcomes.into_iter().collect();
    }

    /// Lets this many proposals with [`ProposalOutcome::Held`] continue.
    fn release(&self, count: usize) {
        self.held.add_permits(count);
    }

    /// Applies the commands with [`ProposalOutcome::AppliedLate`].
    fn apply_late(&self) {
        for command in std::mem::take(&mut *self.late.lock().unwrap()) {
            self.apply(command);
        }
    }

    /// Returns the proposals since the last call.
    fn take_proposed(&self) -> Vec<Command> {
        self.proposed.lock().unwrap().drain(..).map(|(_, command)| command).collect()
    }
}

impl Cluster for FakeCluster {
    fn lead(&self) -> Option<LeadTerm> {
        let scripted = self.next_leads.lock().unwrap().pop_front();
        scripted.unwrap_or_else(|| *self.lead.borrow())
    }

    fn watch_lead(&self) -> watch::Receiver<Option<LeadTerm>> {
        self.lead.subscribe()
    }

    fn quorum_is_fresh(&self, term: LeadTerm) -> bool {
        if let Some(at_check) = &mut *self.at_check.lock().unwrap() {
            at_check();
        }
        self.is_fresh.load(Ordering::SeqCst) && *self.lead.borrow() == Some(term)
    }

    fn propose_in_term(
        &self,
        term: LeadTerm,
        command: Command,
    ) -> BoxFuture<'_, Result<Output, ProposeError>> {
        Box::pin(async move {
            if *self.lead.borrow() != Some(term) {
                return Err(ProposeError::NoLeader("another term".to_owned()));
            }
            self.proposed.lock().unwrap().push((term, command.clone()));
            let outcome = self.outcomes.lock().unwrap().pop_front().unwrap_or(ProposalOutcome::Applied);
            match outcome {
                ProposalOutcome::Applied => {}
                ProposalOutcome::Held => self.held.acquire().await.unwrap().forget(),
                ProposalOutcome::AppliedLate => self.late.lock().unwrap().push(command.clone()),
                ProposalOutcome::Lost => {}
                ProposalOutcome::TooMany => return Err(ProposeError::TooMany(7)),
                ProposalOutcome::Refused => return Err(ProposeError::NoLeader("on purpose".to_owned())),
            }
            match outcome {
                ProposalOutcome::AppliedLate | ProposalOutcome::Lost => {
                    Err(ProposeError::Unknown("on purpose".to_owned()))
                }
                _ => Ok(self.apply(command)),
            }
        })
    }

    fn relay(&self, nodes: Vec<NodeAddress>) -> BoxFuture<'_, Result<Vec<HeartbeatOutcome>, ReadError>> {
        Box::pin(async move {
            let answer = nodes.iter().map(relayed_outcome).collect();
            self.relayed.lock().unwrap().push(nodes);
            self.relays_answered.acquire().await.unwrap().forget();
            match self.is_fresh.load(Ordering::SeqCst) {
                true => Ok(answer),
                false => Err(ReadError::NoLeader("on purpose".to_owned())),
            }
        })
    }
}

/// Returns a different answer for each node: its port as the time to live.
fn relayed_outcome(node: &NodeAddress) -> HeartbeatOutcome {
    HeartbeatOutcome::Alive { status: NodeStatus::Online, ttl_seconds: node.port.get().into() }
}

/// A keeper with a fake cluster. Time only passes while all tasks wait.
struct Fixture {
    wall: Arc<Wall>,
    sessions: Arc<LeaseSessions>,
    fake: Arc<FakeCluster>,
    keeper: Arc<LeaseKeeper>,
}

impl Fixture {
    fn new() -> Self {
        Self::led_in(Some(1))
    }

    /// Starts a keeper on a member that leads in this term, or does not lead.
    fn led_in(term: Option<u64>) -> Self {
        let wall = Arc::default();
        let sessions = Arc::new(LeaseSessions::new(env(&wall), TIMES, Arc::default()));
        let fake = FakeCluster::new(Arc::clone(&sessions), term.map(LeadTerm));
        let keeper = LeaseKeeper::start(Arc::clone(&sessions), Arc::clone(&fake) as Arc<dyn Cluster>);
        Self { wall, sessions, fake, keeper: Arc::new(keeper) }
    }

    fn register(&self, port: u16) -> NodeAddress {
        self.register_with_ttl(port, None)
    }

    fn register_with_ttl(&self, port: u16, ttl_seconds: Option<i64>) -> NodeAddress {
        let node = address(port);
        self.fake.apply(register(&node, ttl_seconds));
        node
    }

    fn register_many(&self, count: u16) -> Vec<NodeAddress> {
        (1..=count).map(|port| self.register(port)).collect()
    }

    fn status(&self, node: &NodeAddress) -> Option<NodeStatus> {
        let state = self.fake.state.lock().unwrap();
        state.node(&node.ns, &node.host, node.port).map(|node| node.status)
    }

    fn id(&self, node: &NodeAddress) -> NodeId {
        self.fake.state.lock().unwrap().node(&node.ns, &node.host, node.port).unwrap().id
    }

    fn epoch(&self, node: &NodeAddress) -> u64 {
        self.fake.state.lock().unwrap().node(&node.ns, &node.host, node.port).unwrap().epoch
    }

    async fn heartbeat(&self, node: &NodeAddress) -> Result<HeartbeatOutcome, ReadError> {
        self.keeper.heartbeat(vec![node.clone()]).await.map(|outcomes| outcomes[0])
    }

    /// Begins a heartbeat, and lets it run until it waits.
    async fn begin_heartbeat(
        &self,
        nodes: &[NodeAddress],
    ) -> tokio::task::JoinHandle<Result<Vec<HeartbeatOutcome>, ReadError>> {
        let (keeper, nodes) = (Arc::clone(&self.keeper), nodes.to_vec());
        let under_way = tokio::spawn(async move { keeper.heartbeat(nodes).await });
        settle().await;
        under_way
    }

    async fn expect_offline_within(&self, node: &NodeAddress, from: Duration, to: Duration) {
        sleep(from - MS).await;
        assert_eq!(self.status(node), Some(NodeStatus::Online), "too early");
        sleep(to - from + 2 * MS).await;
        assert_eq!(self.status(node), Some(NodeStatus::Offline), "too late");
    }
}

fn address(port: u16) -> NodeAddress {
    NodeAddress {
        ns: "pool".parse().unwrap(),
        host: "192.0.2.1".parse().unwrap(),
        port: Port::try_from(i64::from(port)).unwrap(),
    }
}

fn register(node: &NodeAddress, ttl_seconds: Option<i64>) -> Command {
    let ttl_seconds = ttl_seconds.map(|ttl| TtlSeconds::try_from(ttl).unwrap());
    let spec = NodeSpec { ttl_seconds, ..NodeSpec::default() };
    Command::Register { key: node.clone(), node: spec, create_namespace: true, if_revision: None }
}

fn deregister(node: &NodeAddress) -> Command {
    Command::Deregister { key: node.clone(), if_revision: None }
}

/// Lets time pass while the tasks run.
async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
    settle().await;
}

/// Lets the tasks run until they wait. No time passes.
async fn settle() {
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
}

/// Lets time pass without running any task, like a stopped process.
async fn stopped(duration: Duration) {
    tokio::time::advance(duration).await;
    settle().await;
}

fn is_no_leader<T>(result: &Result<T, ReadError>) -> bool {
    matches!(result, Err(ReadError::NoLeader(_)))
}

/// Returns how many nodes each `Expire` marks offline and deletes.
fn expire_sizes(commands: &[Command]) -> Vec<(usize, usize)> {
    let sizes = commands.iter().filter_map(|command| match command {
        Command::Expire { offline, delete } => Some((offline.len(), delete.len())),
        _ => None,
    });
    sizes.collect()
}

/// Returns the nodes of each `Return`.
fn returns(commands: &[Command]) -> Vec<Vec<NodeId>> {
    let nodes = commands.iter().filter_map(|command| match command {
        Command::Return { nodes } => Some(nodes.clone()),
        _ => None,
    });
    nodes.collect()
}
