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
use crate::machine::compose::container::HealthStatus;
use crate::machine::compose::labels::HealthLabel;
use crate::machine::run::health_check::HealthCheckSource;
use crate::machine::run::probe::Probe;

const PROBES_MAX: usize = 32;
/// The wait after the first failed probe. It doubles until [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// A container that fails its probes for this long has a problem.
const REPORT_AFTER: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub(super) enum Status {
    Starting,
    Failing(String),
    /// With the node's health path, unless that is the namespace's.
    Ready(Option<HealthPath>),
}

/// A run and its published address. A node keeps its previous address until the new one is ready.
type Target = (Run, Option<SocketAddr>);

fn target(container: &Labelled) -> Target {
    (container.run.clone(), container.placement.as_ref().and_then(Placement::published))
}

struct Probing {
    placement: Placement,
    status: watch::Receiver<Status>,
    _task: AbortOnDropHandle<()>,
}

pub(super) struct Readiness {
    client: Client,
    permits: Arc<Semaphore>,
    became_ready: Arc<Notify>,
    probing: BTreeMap<Run, Probing>,
    ready: BTreeMap<Target, Option<HealthPath>>,
}

impl Readiness {
    /// `ready` has the runs that an earlier agent has registered.
    pub(super) fn new(client: Client, ready: BTreeMap<Target, Option<HealthPath>>) -> Self {
        let permits = Arc::new(Semaphore::new(PROBES_MAX));
        Self { client, permits, became_ready: Arc::default(), probing: BTreeMap::new(), ready }
    }

    pub(super) async fn until_one_is_ready(&self) {
        self.became_ready.notified().await;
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
            if !self.ready.contains_key(&target(container))
                && matches!(container.health, HealthStatus::Healthy | HealthStatus::None)
            {
                let ongoing = before.remove(run).filter(|probing| probing.placement == *placement);
                let probing = ongoing.unwrap_or_else(|| self.start(container, placement));
                self.probing.insert(run.clone(), probing);
            }
        }
    }

    fn start(&self, container: &Labelled, placement: &Placement) -> Probing {
        let mut check = Check::new(self.client.clone(), container, placement);
        let permits = Arc::clone(&self.permits);
        let became_ready = Arc::clone(&self.became_ready);
        let (sender, status) = watch::channel(Status::Starting);

        let task = tokio::spawn(async move {
            let started = Instant::now();
            let mut wait = RETRY_MIN;
            loop {
                let permit = permits.acquire().await;
                // Boxed, so that a waiting task is small.
                match Box::pin(check.run()).await {
                    Ok(path) => {
                        sender.send_replace(Status::Ready(path));
                        return became_ready.notify_one();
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
        Probing { placement: placement.clone(), status, _task: AbortOnDropHandle::new(task) }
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
