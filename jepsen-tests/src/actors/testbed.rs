//! The cluster of a run with its network, as nemeses change it.

use std::path::PathBuf;

use tokio::task::JoinHandle;

use super::ctl::Ctl;
use super::recorder::{Recorder, member_process};
use crate::harness::{Cluster, MemberId, Network, ServiceLinks, Settings};
use crate::history::ProcessEvent;

/// The preparations of a run. Workloads and nemeses may change them before the cluster starts.
#[derive(Debug)]
pub struct Setup {
    pub settings: Settings,
    /// The directory of the run. Files in it are kept after the run.
    pub directory: PathBuf,
    pub network: Box<dyn Network>,
    /// Set by a nemesis that needs [`Testbed::service_links`].
    pub needs_service_links: bool,
}

/// The running cluster with its network. One nemesis at a time has access to it, and nothing else starts or
/// stops members.
#[derive(Debug)]
pub struct Testbed {
    /// Start and end members by the methods of [`Testbed`], which also note it in the history.
    pub cluster: Cluster,
    pub network: Box<dyn Network>,
    pub service_links: Option<ServiceLinks>,
    pub recorder: Recorder,
    /// Random numbers for the nemeses, from the seed of the run.
    pub rng: fastrand::Rng,
    /// Members that may exit because of a fault in force, such as a full disk. Other members that exit are
    /// started again, and the history says that their exit was unexpected.
    pub may_exit: Vec<MemberId>,
    /// Members without power. They must not be started.
    pub without_power: Vec<MemberId>,
    /// Members that half work. They may be unable to stop or to start, so faults of single members choose others.
    pub sick: Vec<MemberId>,
    /// A fault has begun a new cluster, which may not be complete yet.
    pub is_founding: bool,
    /// Members whose store was corrupted. Each may refuse to start, now or later.
    pub corrupted: Vec<MemberId>,
    /// Members that got an empty data directory. They lack data until they have caught up.
    pub emptied: Vec<MemberId>,
    /// Tasks that bring members with an empty data directory back into the cluster.
    pub replacements: Vec<(Vec<MemberId>, JoinHandle<()>)>,
    /// Members that refused their corrupted store. They stay down for the rest of the run.
    pub given_up: Vec<MemberId>,
    unexpected_exits: u32,
}

/// Restarts of members that exited unexpectedly, in one run.
const RESTARTS_MAX: u32 = 6;
/// Lines of its log that are noted when a member exits.
const LOG_LINES: usize = 12;

impl Testbed {
    pub fn new(
        cluster: Cluster,
        network: Box<dyn Network>,
        service_links: Option<ServiceLinks>,
        recorder: Recorder,
        rng: fastrand::Rng,
    ) -> Self {
        Self {
            cluster,
            network,
            service_links,
            recorder,
            rng,
            may_exit: Vec::new(),
            without_power: Vec::new(),
            sick: Vec::new(),
            is_founding: false,
            corrupted: Vec::new(),
            emptied: Vec::new(),
            replacements: Vec::new(),
            given_up: Vec::new(),
            unexpected_exits: 0,
        }
    }

    pub fn ids(&self) -> Vec<MemberId> {
        self.cluster.ids()
    }

    /// Returns all members except these.
    pub fn others(&self, ids: &[MemberId]) -> Vec<MemberId> {
        self.ids().into_iter().filter(|id| !ids.contains(id)).collect()
    }

    pub fn ctl(&self) -> Ctl {
        Ctl::new(&self.cluster.apis(), &self.cluster.pinned_token())
    }

    /// Returns how many members can fail while the others have a quorum.
    pub fn minority(&self) -> usize {
        (self.ids().len() - 1) / 2
    }

    /// Returns whether a fault may make this member lose data: in one run, only a minority may.
    pub fn may_lose_data(&self, id: MemberId) -> bool {
        let mut members = [&self.corrupted[..], &self.emptied].concat();
        members.sort_unstable();
        members.dedup();
        members.contains(&id) || members.len() < self.minority()
    }

    /// Returns up to `count` of `ids`, in random order.
    pub fn choose(&mut self, ids: &[MemberId], count: usize) -> Vec<MemberId> {
        let mut ids = ids.to_vec();
        self.rng.shuffle(&mut ids);
        ids.truncate(count);
        ids
    }

    /// Starts a member that does not run.
    pub fn start(&mut self, id: MemberId) {
        self.cluster.start_member(id);
        self.recorder.note_process(&member_process(id), ProcessEvent::Started);
    }

    /// Kills a member that runs (SIGKILL).
    pub fn kill(&mut self, id: MemberId) {
        self.cluster.kill(id);
        self.recorder.note_process(&member_process(id), ProcessEvent::Killed);
    }

    /// Stops a member that runs (SIGTERM), and waits until it has ended.
    ///
    /// # Panics
    /// It does not end in time, or reports an error.
    pub async fn stop(&mut self, id: MemberId) {
        self.cluster.stop(id).await;
        self.note_expected_exit(id, "stopped by SIGTERM");
    }

    /// Notes members that have exited by themselves, and starts those again that had no reason to.
    pub(crate) fn check_members(&mut self) {
        for id in self.ids() {
            let Some((status, log)) = self.cluster.take_exited(id) else { continue };
            let is_corrupted = self.corrupted.contains(&id);
            let is_expected = is_corrupted || self.may_exit.contains(&id);
            let first = log.lines().count().saturating_sub(LOG_LINES);
            let lines: Vec<_> = log.lines().skip(first).collect();
            let how = format!("{status}; {}", lines.join("\n"));
            self.recorder.note_process(&member_process(id), ProcessEvent::Exited { how, is_expected });
            if is_corrupted {
                self.given_up.push(id);
            }
            if !is_expected && self.unexpected_exits < RESTARTS_MAX {
                self.unexpected_exits += 1;
                self.start(id);
            }
        }
    }

    /// Starts all members that do not run, after the last fault. After too many unexpected exits it starts
    /// none.
    pub(crate) fn start_all(&mut self) {
        self.may_exit.clear();
        let running = self.cluster.running();
        for id in self.ids() {
            if !running.contains(&id) && !self.given_up.contains(&id) && self.unexpected_exits < RESTARTS_MAX
            {
                self.start(id);
            }
        }
    }

    /// Notes that a member exited as it should.
    pub(crate) fn note_expected_exit(&self, id: MemberId, how: &str) {
        let how = how.to_owned();
        self.recorder.note_process(&member_process(id), ProcessEvent::Exited { how, is_expected: true });
    }
}
