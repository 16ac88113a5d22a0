//! A simulated cluster: turmoil's hosts and links, with a [`Machine`] for each member.

mod disk;
mod links;
mod machine;
mod net;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use turmoil::Sim;

pub(crate) use machine::{DATA_DIR, Machine, Settings};
pub(crate) use net::{API_PORT, Requests, host, send};

/// The host of the clients and watchers.
pub(crate) const CLIENTS: &str = "outside";

/// Length of a simulation step. Messages take at least as long, so that cause and effect are never in the same
/// step, whatever the order in which hosts run.
const STEP: Duration = Duration::from_millis(1);
pub(crate) const LATENCY_MIN: Duration = Duration::from_millis(1);
/// The longest latency without a fault.
pub(crate) const LATENCY_MAX: Duration = Duration::from_millis(12);
/// Unread segments of a connection. Further ones wait at the sender.
const TCP_SEGMENTS_MAX: usize = 1_024;

/// A [change](Cluster::change) is in force after this time.
pub(crate) const CHANGE_TAKES: Duration = Duration::from_millis(2);

type Change = Box<dyn FnOnce(&mut Sim<'_>) + Send>;

/// A handle for the scenario: the machines, and changes to the simulation. Clones are the same cluster.
#[derive(Clone)]
pub(crate) struct Cluster {
    /// By id, including spares that are not members yet.
    pub(crate) machines: Vec<Machine>,
    members: Arc<Mutex<BTreeSet<u64>>>,
    /// Applied between two steps.
    changes: Arc<Mutex<VecDeque<Change>>>,
}

impl Cluster {
    /// Returns the ids of the current members.
    pub(crate) fn members(&self) -> Vec<u64> {
        self.members.lock().iter().copied().collect()
    }

    /// Records that the cluster has accepted this member.
    pub(crate) fn record_added(&self, id: u64) {
        self.members.lock().insert(id);
    }

    /// Records that the cluster has removed this member.
    pub(crate) fn record_removed(&self, id: u64) {
        self.members.lock().remove(&id);
    }

    pub(crate) fn machine(&self, id: u64) -> &Machine {
        self.machines
            .iter()
            .find(|machine| machine.id() == id)
            .expect("the cluster should have a machine with this id")
    }

    /// Changes hosts or links at the end of the current step.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Sim<'_>) + Send + 'static) {
        self.changes.lock().push_back(Box::new(change));
    }

    /// Ends the member's process. Its files stay as they are.
    pub(crate) fn kill(&self, id: u64) {
        let machine = self.machine(id).clone();
        self.change(move |sim| {
            machine.disk().end_session();
            sim.crash(host(id));
            machine.drop_process_state();
        });
    }

    /// Ends the member's process. Writes that were not synced are lost, or a random part of them.
    pub(crate) fn cut_power(&self, id: u64) {
        let machine = self.machine(id).clone();
        self.change(move |sim| {
            machine.disk().cut_power();
            sim.crash(host(id));
            machine.drop_process_state();
        });
    }

    pub(crate) fn start(&self, id: u64) {
        self.change(move |sim| sim.bounce(host(id)));
    }
}

/// Simulates a cluster until `scenario` has ended. Fails if that takes longer than `limit` in simulated time.
pub(crate) fn run<F>(
    seed: u64,
    settings: &Settings,
    limit: Duration,
    scenario: impl FnOnce(Cluster) -> F,
) -> Result<(), String>
where
    F: Future<Output = turmoil::Result> + 'static,
{
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut sim = turmoil::Builder::new()
        .rng_seed(rng.u64(..))
        .epoch(UNIX_EPOCH)
        .simulation_duration(limit)
        .tick_duration(STEP)
        .min_message_latency(LATENCY_MIN)
        .max_message_latency(LATENCY_MAX)
        .tcp_capacity(TCP_SEGMENTS_MAX)
        .enable_random_order()
        .build();
    let simulated_ms = Arc::new(AtomicU64::new(0));
    let links = links::Links::default();
    let machines: Vec<_> = (1..=settings.members + settings.spares)
        .map(|id| Machine::new(id, settings, &mut rng, &simulated_ms, links.clone()))
        .collect();
    for machine in &machines {
        let machine = machine.clone();
        sim.host(host(machine.id()), move || machine.clone().run());
    }
    let members = Arc::new(Mutex::new((1..=settings.members).collect()));
    let cluster = Cluster { machines, members, changes: Arc::default() };
    sim.client(CLIENTS, scenario(cluster.clone()));
    let ended = loop {
        simulated_ms.store(u64::try_from(sim.elapsed().as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
        match sim.step() {
            Ok(true) => break Ok(()),
            Ok(false) => {}
            Err(error) => break Err(error.to_string()),
        }
        let changes = std::mem::take(&mut *cluster.changes.lock());
        changes.into_iter().for_each(|change| change(&mut sim));
    };
    drop(sim);
    cluster.machines.iter().for_each(Machine::drop_process_state);
    ended
}
