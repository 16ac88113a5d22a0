//! One member's machine: a disk, a wall clock, and the member's process.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use kenger_api::{Api, ApiConfig};
use kenger_cluster::config::{Compaction, Founding, LeaseTimes, StaticMember, Timing};
use kenger_cluster::env::{Entropy, WallClock, Workers};
use kenger_cluster::{Env, Member, MemberChange, MemberConfig, MembershipError, StoreKind};
use kenger_types::MemberId;
use kenger_types::cluster::MemberProgress;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::disk::ModelDisk;
use super::links::Links;
use super::net::{API_PORT, Connector, PEER_PORT, SimListener, host};

/// The Unix time in milliseconds at which all wall clocks start.
const EPOCH_MS: u64 = 1_790_000_000_000;
pub(crate) const DATA_DIR: &str = "/data";
const SECRET: &[u8] = b"the peer secret of the simulation";

/// The configuration of all members.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// Members at the start.
    pub(crate) members: u64,
    /// Machines that can be added as members later.
    pub(crate) spares: u64,
    pub(crate) lease: LeaseTimes,
    pub(crate) compaction: Compaction,
    pub(crate) feed_ring_revisions: usize,
}

/// Clones are the same machine.
#[derive(Clone)]
pub(crate) struct Machine(Arc<Inner>);

struct Inner {
    id: u64,
    settings: Settings,
    disk: ModelDisk,
    links: Links,
    simulated_ms: Arc<AtomicU64>,
    /// The error of this machine's wall clock.
    wall_offset_ms: AtomicI64,
    seed: u64,
    starts: AtomicU64,
    /// The error with which the process exited by itself.
    ended: Mutex<Option<String>>,
    requests: Mutex<Option<mpsc::UnboundedSender<Request>>>,
    /// The process may exit, because the cluster was asked to remove this member.
    may_exit: AtomicBool,
}

impl Machine {
    pub(crate) fn new(
        id: u64,
        settings: &Settings,
        rng: &mut fastrand::Rng,
        simulated_ms: &Arc<AtomicU64>,
        links: Links,
    ) -> Self {
        Self(Arc::new(Inner {
            id,
            settings: settings.clone(),
            disk: ModelDisk::new(rng.fork()),
            links,
            simulated_ms: Arc::clone(simulated_ms),
            wall_offset_ms: AtomicI64::new(0),
            seed: rng.u64(..),
            starts: AtomicU64::new(0),
            ended: Mutex::new(None),
            requests: Mutex::new(None),
            may_exit: AtomicBool::new(false),
        }))
    }

    pub(crate) fn id(&self) -> u64 {
        self.0.id
    }

    pub(crate) fn disk(&self) -> &ModelDisk {
        &self.0.disk
    }

    #[cfg(test)]
    pub(crate) fn set_uplink(&self, uplink: super::links::Uplink) {
        self.0.links.set(self.0.id, uplink);
    }

    pub(crate) fn step_wall_clock(&self, ms: i64) {
        self.0.wall_offset_ms.fetch_add(ms, Ordering::Relaxed);
    }

    /// Lets the process's monotonic clock jump ahead, as after a pause. Returns whether the process runs.
    pub(crate) fn jump(&self, time: Duration) -> bool {
        self.request(Request::Jump(time))
    }

    /// Asks this member for the next step of a change of the membership. If the machine is switched off meanwhile, the outcome is unknown.
    pub(crate) async fn change(&self, change: MemberChange) -> Result<MemberProgress, MembershipError> {
        let off = || MembershipError::Unknown("the machine was switched off".to_owned());
        let (reply, answer) = oneshot::channel();
        if !self.request(Request::Change(change, reply)) {
            return Err(MembershipError::NotLeader(None));
        }
        answer.await.unwrap_or_else(|_| Err(off()))
    }

    fn request(&self, request: Request) -> bool {
        self.0.requests.lock().as_ref().is_some_and(|requests| requests.send(request).is_ok())
    }

    pub(crate) fn static_member(&self) -> StaticMember {
        static_member(self.0.id)
    }

    pub(crate) fn let_exit(&self) {
        self.0.may_exit.store(true, Ordering::Relaxed);
    }

    pub(crate) fn may_exit(&self) -> bool {
        self.0.may_exit.load(Ordering::Relaxed)
    }

    /// Returns the error with which the process exited by itself; returned once.
    pub(crate) fn take_exit(&self) -> Option<String> {
        self.0.ended.lock().take()
    }

    /// Drops everything that belongs to the process. Must be called when the host was crashed.
    pub(crate) fn drop_process_state(&self) {
        *self.0.requests.lock() = None;
    }

    /// Runs the member's process until it ends.
    pub(crate) async fn run(self) -> turmoil::Result {
        if let Err(how) = self.serve().await {
            *self.0.ended.lock() = Some(how);
        }
        self.drop_process_state();
        Ok(())
    }

    /// Returns the environment of a new process on this machine.
    pub(crate) fn environment(&self) -> Env {
        let start = self.0.starts.fetch_add(1, Ordering::Relaxed);
        let entropy =
            SeededEntropy(Mutex::new(fastrand::Rng::with_seed(self.0.seed ^ start.rotate_left(40))));
        let connector = Connector { member: self.0.id, links: self.0.links.clone() };
        Env::new(Arc::new(connector), Arc::new(SimWallClock(self.clone())), Arc::new(entropy))
            .with_disk(self.0.disk.session(), Workers::Inline)
            .without_tls()
    }

    async fn serve(&self) -> Result<(), String> {
        let env = self.environment();
        let (sender, mut requests) = mpsc::unbounded_channel();
        *self.0.requests.lock() = Some(sender);
        let peers = SimListener::open(PEER_PORT).await.map_err(|error| error.to_string())?;
        let clients = SimListener::open(API_PORT).await.map_err(|error| error.to_string())?;
        let member = Member::start(self.config(), env, Box::new(peers)).await;
        let member = member.map_err(|error| format!("cannot start: {error}"))?;
        let config = ApiConfig { metrics_without_token: true, ..ApiConfig::default() };
        tokio::spawn(kenger_api::serve(clients, Api::new(member.clone(), config, CancellationToken::new())));
        loop {
            tokio::select! {
                biased;
                reason = member.failed() => return Err(format!("fatal error: {reason}")),
                request = requests.recv() => match request {
                    Some(Request::Jump(time)) => tokio::time::advance(time).await,
                    Some(Request::Change(change, reply)) => {
                        let member = member.clone();
                        tokio::spawn(async move {
                            // The caller may have given up.
                            let _ = reply.send(member.change_members(change).await);
                        });
                    }
                    None => return Ok(()),
                },
            }
        }
    }

    pub(crate) fn config(&self) -> MemberConfig {
        let settings = &self.0.settings;
        // Spares also know each other.
        let is_spare = self.0.id > settings.members;
        let listed = if is_spare { settings.members + settings.spares } else { settings.members };
        let members = (1..=listed).map(static_member);
        MemberConfig {
            id: MemberId(self.0.id),
            members: members.collect(),
            joins: false,
            founding: Founding::Immediately,
            bound_api: None,
            data_dir: PathBuf::from(DATA_DIR),
            store: StoreKind::Redb,
            peer_secret: kenger_cluster::PeerSecret::new(SECRET),
            previous_peer_secret: None,
            timing: Timing::default(),
            compaction: settings.compaction,
            lease: settings.lease,
            feed_ring_revisions: settings.feed_ring_revisions,
        }
    }
}

fn static_member(id: u64) -> StaticMember {
    StaticMember {
        id: MemberId(id),
        peer: format!("{}:{PEER_PORT}", host(id)),
        api: format!("{}:{API_PORT}", host(id)),
    }
}

/// A request from the scenario to the member's process.
enum Request {
    Jump(Duration),
    Change(MemberChange, oneshot::Sender<Result<MemberProgress, MembershipError>>),
}

struct SimWallClock(Machine);

impl WallClock for SimWallClock {
    fn unix_ms(&self) -> u64 {
        let machine = &self.0.0;
        let now = EPOCH_MS + machine.simulated_ms.load(Ordering::Relaxed);
        now.saturating_add_signed(machine.wall_offset_ms.load(Ordering::Relaxed))
    }
}

struct SeededEntropy(Mutex<fastrand::Rng>);

impl Entropy for SeededEntropy {
    fn next_u64(&self) -> u64 {
        self.0.lock().u64(..)
    }
}
