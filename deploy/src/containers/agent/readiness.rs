//! Probes each run of a container until it is ready. From then on, the gateways check its health.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kenger_sdk::Client;
use kenger_types::HealthPath;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::placement::Placement;
use super::view::{Labelled, Run, View};
use crate::containers::container::HealthStatus;
use crate::containers::labels::HealthLabel;
use crate::run::health_check::HealthCheckSource;
use crate::run::probe::Probe;

const PROBES_MAX: usize = 32;
/// The wait after the first failed probe. It doubles until [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// A container that fails its probes for this long has a problem.
const REPORT_AFTER: Duration = Duration::from_secs(15);
/// A `HEALTHCHECK` with a longer interval keeps a ready server waiting noticeably.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Within a `start_period`, engines from 27 on check every 5 seconds, whatever the interval is.
const CHECK_OVERDUE_AFTER: Duration = Duration::from_secs(7);

#[derive(Clone)]
pub(super) enum Status {
    Starting,
    /// It accepts connections, and waits for a `HEALTHCHECK` with this interval.
    AwaitsCheck(Duration),
    Failing(String),
    /// With the node's health path, unless that is the namespace's.
    Ready(Option<HealthPath>),
}

/// A run and its published address. A node keeps its previous address until the new one is ready.
type Target = (Run, Option<SocketAddr>);

fn target(container: &Labelled) -> Target {
    (container.run.clone(), container.placement.as_ref().and_then(Placement::published))
}

/// Returns the interval of the slow `HEALTHCHECK` that a container waits for.
fn slow_check(container: &Labelled) -> Option<Duration> {
    let is_waiting = container.health == HealthStatus::Starting;
    container.check_interval.filter(|interval| is_waiting && *interval > CHECK_INTERVAL_MAX)
}

struct Probing {
    placement: Placement,
    health: HealthStatus,
    status: watch::Receiver<Status>,
    _task: AbortOnDropHandle<()>,
}

pub(super) struct Readiness {
    client: Client,
    permits: Arc<Semaphore>,
    probe_ended: Arc<Notify>,
    probing: BTreeMap<Run, Probing>,
    ready: BTreeMap<Target, Option<HealthPath>>,
}

impl Readiness {
    /// `ready` has the runs that an earlier agent has registered.
    pub(super) fn new(client: Client, ready: BTreeMap<Target, Option<HealthPath>>) -> Self {
        let permits = Arc::new(Semaphore::new(PROBES_MAX));
        Self { client, permits, probe_ended: Arc::default(), probing: BTreeMap::new(), ready }
    }

    pub(super) async fn until_a_probe_ends(&self) {
        self.probe_ended.notified().await;
    }

    pub(super) fn status(&self, container: &Labelled) -> Status {
        match (self.ready.get(&target(container)), self.probing.get(&container.run)) {
            (Some(path), _) => Status::Ready(path.clone()),
            (None, Some(probing)) => probing.status.borrow().clone(),
            _ => Status::Starting,
        }
    }

    /// Starts and ends probes.
    pub(super) fn update(&mut self, view: &View) {
        let mut before = std::mem::take(&mut self.probing);
        for (run, probing) in &before {
            if let Status::Ready(path) = &*probing.status.borrow() {
                self.ready.insert((run.clone(), probing.placement.published()), path.clone());
            }
        }
        self.ready.retain(|(run, _), _| !view.has_ended(run));

        for (container, placement) in view.reachable() {
            let run = &container.run;
            let may_serve = matches!(container.health, HealthStatus::Healthy | HealthStatus::None);
            if !self.ready.contains_key(&target(container)) && (may_serve || slow_check(container).is_some())
            {
                let is_current =
                    |probing: &Probing| probing.placement == *placement && probing.health == container.health;
                let ongoing = before.remove(run).filter(is_current);
                let probing = ongoing.unwrap_or_else(|| self.start(container, placement));
                self.probing.insert(run.clone(), probing);
            }
        }
    }

    fn start(&self, container: &Labelled, placement: &Placement) -> Probing {
        let mut check = Check::new(self.client.clone(), container, placement);
        let permits = Arc::clone(&self.permits);
        let probe_ended = Arc::clone(&self.probe_ended);
        let (sender, status) = watch::channel(Status::Starting);
        let slow_check = slow_check(container);

        let task = tokio::spawn(async move {
            if let Some(interval) = slow_check {
                while check.probe.connect().await.is_err() {
                    sleep(RETRY_MAX).await;
                }
                sleep(CHECK_OVERDUE_AFTER).await;
                sender.send_replace(Status::AwaitsCheck(interval));
                return probe_ended.notify_one();
            }

            let started = Instant::now();
            let mut wait = RETRY_MIN;
            loop {
                let permit = permits.acquire().await;
                // Boxed, so that a waiting task is small.
                match Box::pin(check.run()).await {
                    Ok(path) => {
                        sender.send_replace(Status::Ready(path));
                        return probe_ended.notify_one();
                    }
                    Err(cause) if started.elapsed() >= REPORT_AFTER => {
                        sender.send_replace(Status::Failing(cause));
                    }
                    Err(_) => {}
                }
                drop(permit);
                sleep(wait).await;
                wait = (wait * 2).min(RETRY_MAX);
            }
        });
        Probing {
            placement: placement.clone(),
            health: container.health,
            status,
            _task: AbortOnDropHandle::new(task),
        }
    }
}

struct Check {
    probe: Probe,
    placement: Placement,
    source: HealthCheckSource,
    labelled_path: Option<HealthPath>,
    uses_http: bool,
}

impl Check {
    fn new(client: Client, container: &Labelled, placement: &Placement) -> Self {
        let (labelled_path, uses_http) = match &container.labels.health {
            Some(HealthLabel::Http(path)) => (Some(path.clone()), true),
            Some(HealthLabel::Tcp) => (None, false),
            // A HEALTHCHECK also passes if the port is wrong or bound to loopback, so a connection is still made.
            None => (None, container.health == HealthStatus::None),
        };
        Self {
            probe: Probe::at(placement.host.clone(), placement.probe),
            placement: placement.clone(),
            source: HealthCheckSource::new(labelled_path.clone(), client, container.labels.namespace.clone()),
            labelled_path,
            uses_http,
        }
    }

    /// Returns the health path to register.
    async fn run(&mut self) -> Result<Option<HealthPath>, String> {
        self.probe.connect().await.map_err(|cause| format!("kenger.port may be wrong: {cause}"))?;
        if let Some(address) = self.placement.published() {
            Probe::at(self.placement.host.clone(), address).connect().await.map_err(|_| {
                format!("this machine's containers do not reach its published port at {address}; check KENGER_ADDRESS and the firewall")
            })?;
        }

        let mut check = self.source.get().await?;
        let mut path = self.labelled_path.clone();
        // Few images have the default path, and its 404 would let a broken one pass.
        if path.is_none() && check.path == HealthPath::default() {
            check.path = "/".parse()?;
            path = Some(check.path.clone());
        }
        if self.uses_http {
            self.probe.check_remote(&check).await?;
        }
        Ok(path)
    }
}
