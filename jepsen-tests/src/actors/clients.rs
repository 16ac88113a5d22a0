//! Creates the clients and the watchers of a run.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::client::Client;
use super::recorder::Recorder;
use super::watcher::{Switch, Watcher};
use crate::harness::{Api, within};
use crate::history::{TEMPORARY_WATCHERS_FROM, Timers};

/// The first number of the watchers that stay with one member. That member may be down at the end of the run.
const PINNED_WATCHERS_FROM: u32 = 2 * TEMPORARY_WATCHERS_FROM;

/// Everything that a workload needs to use the cluster. Clones share it, except for the random numbers.
#[derive(Debug, Clone)]
pub struct Clients {
    /// A client of each member, in the order of their ids. Its requests are not noted in the history.
    pub apis: Vec<Api>,
    /// As `apis`, over the connections of services, which a nemesis can cut.
    pub service_apis: Vec<Api>,
    pub recorder: Recorder,
    /// Cancelled when the workloads must stop.
    pub stop: CancellationToken,
    pub token: String,
    pub timers: Timers,
    /// The directory of the run.
    pub directory: PathBuf,
    rng: fastrand::Rng,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    next_process: AtomicU32,
    next_watcher: AtomicU32,
    next_value: AtomicU64,
    watchers: Mutex<Vec<(Watcher, JoinHandle<()>)>>,
    /// Watchers stop later than the workloads, so that they receive the last changes.
    stop_watchers: CancellationToken,
}

impl Clients {
    pub fn new(
        apis: Vec<Api>,
        token: String,
        recorder: Recorder,
        timers: Timers,
        directory: PathBuf,
        rng: fastrand::Rng,
    ) -> Self {
        let (stop, service_apis) = (CancellationToken::new(), apis.clone());
        Self { apis, service_apis, token, recorder, stop, timers, directory, rng, shared: Arc::default() }
    }

    pub fn client(&mut self) -> Client {
        Client::new(self.next_process(), &self.apis, self.recorder.clone(), self.rng.fork())
    }

    /// Creates a client that uses only this member.
    pub fn client_of(&mut self, member: &Api) -> Client {
        Client::new(self.next_process(), std::slice::from_ref(member), self.recorder.clone(), self.rng.fork())
    }

    /// Returns a task that watches a namespace at this member only, until the workloads stop.
    pub fn watcher_of(&mut self, member: &Api, namespace: &str) -> impl Future<Output = ()> + use<> {
        let watcher = Watcher::new(
            PINNED_WATCHERS_FROM + self.shared.next_watcher.fetch_add(1, Ordering::Relaxed),
            std::slice::from_ref(member),
            vec![namespace.to_owned()],
            self.recorder.clone(),
            self.rng.fork(),
            Switch::OnFailure { first_member: 0 },
            self.stop.clone(),
        );
        watcher.run()
    }

    /// Creates a client for a service, which registers itself and sends heartbeats.
    pub fn service(&mut self) -> Client {
        Client::new(self.next_process(), &self.service_apis, self.recorder.clone(), self.rng.fork())
    }

    /// Returns a number under which the requests of one more client can be noted.
    pub fn next_process(&self) -> u32 {
        self.shared.next_process.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns a value that no other registration of this run has.
    pub fn next_value(&self) -> u64 {
        self.shared.next_value.fetch_add(1, Ordering::Relaxed)
    }

    pub fn fork_rng(&mut self) -> fastrand::Rng {
        self.rng.fork()
    }

    /// Starts a watcher of these namespaces (none given: of all), which regularly switches to another member.
    /// It runs until the end of the run.
    pub fn watch(&mut self, namespaces: &[&str]) {
        self.start_watcher(Switch::Regularly, namespaces);
    }

    /// Starts a watcher of all namespaces at each member. Together they miss few changes, whichever members
    /// fail. Checkers find out from their events whether a request with an unknown outcome took effect;
    /// without that, the search for a linearizable order takes much longer.
    pub(crate) fn watch_all_members(&mut self) {
        for first_member in 0..self.apis.len() {
            self.start_watcher(Switch::OnFailure { first_member }, &[]);
        }
    }

    fn start_watcher(&mut self, switch: Switch, namespaces: &[&str]) {
        let number = self.shared.next_watcher.fetch_add(1, Ordering::Relaxed);
        let watcher = Watcher::new(
            number,
            &self.apis,
            namespaces.iter().map(|name| (*name).to_owned()).collect(),
            self.recorder.clone(),
            self.rng.fork(),
            switch,
            self.shared.stop_watchers.clone(),
        );
        let task = tokio::spawn(watcher.clone().run());
        self.shared.watchers.lock().unwrap().push((watcher, task));
    }

    /// Waits until every watcher has received an event, so that none misses the first changes.
    ///
    /// # Errors
    /// A watcher has not received an event within `limit`.
    pub(crate) async fn wait_for_watchers(&self, limit: Duration) -> Result<(), String> {
        let watchers: Vec<_> =
            self.shared.watchers.lock().unwrap().iter().map(|(watcher, _)| watcher.clone()).collect();
        let all_have = async || watchers.iter().all(|watcher| watcher.revision().is_some()).then_some(());
        within(limit, all_have).await.ok_or_else(|| format!("a watcher received no event within {limit:?}"))
    }

    /// Waits until every watcher has received `revision`, and stops them all.
    ///
    /// # Errors
    /// Some watchers have not received it within `limit`.
    pub async fn stop_watchers(&self, revision: u64, limit: Duration) -> Result<(), String> {
        let watchers = std::mem::take(&mut *self.shared.watchers.lock().unwrap());
        let late = || watchers.iter().filter(|(watcher, _)| watcher.revision() < Some(revision));
        let in_time = within(limit, async || late().next().is_none().then_some(())).await;
        let numbers: Vec<_> = late().map(|(watcher, _)| watcher.number.to_string()).collect();
        self.shared.stop_watchers.cancel();
        for (watcher, task) in watchers {
            task.await.unwrap_or_else(|error| panic!("watcher {} failed: {error}", watcher.number));
        }
        in_time.ok_or_else(|| {
            let numbers = numbers.join(", ");
            format!("watchers that did not receive revision {revision} within {limit:?}: {numbers}")
        })
    }
}
