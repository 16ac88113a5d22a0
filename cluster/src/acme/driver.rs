//! Starts the jobs that are due while this member leads, at most one for each host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kenger_state::Typed;
use kenger_types::Revision;
use kenger_types::log::THROTTLED;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::context::Context;
use super::failure::Failure;
use super::task::Task;
use crate::certificates::host::{Host, Job};
use crate::certificates::inventory::Inventory;
use crate::certificates::record::AcmeConfig;
use crate::certificates::sharing::Sharing;
use crate::leader::LeadTerm;

const TICK: Duration = Duration::from_millis(500);
/// Maximum number of concurrent jobs. With [`TICK`], it also bounds the rate of requests to the CA.
const JOBS_MAX: usize = 4;
/// A job whose command has failed has recorded no backoff, so it keeps its slot for this time.
const INTERRUPTION_PAUSE: Duration = Duration::from_secs(5);

/// Runs until `stop` is cancelled.
pub(crate) async fn run(context: Context, lead: Receiver<Option<LeadTerm>>, stop: CancellationToken) {
    let context = Arc::new(context);
    let mut driver: Option<Driver> = None;

    while stop.run_until_cancelled(sleep(TICK)).await.is_some() {
        let term = *lead.borrow();
        driver.take_if(|driver| Some(driver.term) != term);
        if let Some(term) = term {
            driver.get_or_insert_with(|| Driver::new(&context, term)).tick().await;
        }
    }
}

/// Lasts for one term. Dropping it aborts all jobs.
struct Driver {
    context: Arc<Context>,
    term: LeadTerm,
    inventory: Inventory,
    /// By their hosts. Each returns the time until their next check.
    running: BTreeMap<Vec<String>, AbortOnDropHandle<Duration>>,
    /// The earliest time of each host's next probe or ARI request. A new leader checks all hosts again.
    next_checks: BTreeMap<String, Instant>,
}

impl Driver {
    fn new(context: &Arc<Context>, term: LeadTerm) -> Self {
        Self {
            context: Arc::clone(context),
            term,
            inventory: Inventory::default(),
            running: BTreeMap::new(),
            next_checks: BTreeMap::new(),
        }
    }

    async fn tick(&mut self) {
        // Before the state is read, which then has the commands of these jobs.
        let finished: Vec<_> = self.running.extract_if(.., |_, job| job.is_finished()).collect();
        for (hosts, job) in finished {
            let interval = job.await.unwrap_or(INTERRUPTION_PAUSE);
            self.next_checks.extend(hosts.into_iter().map(|host| (host, self.context.env.now() + interval)));
        }
        self.refresh();

        for (job, hosts) in self.fill_slots(self.due().await) {
            let names = hosts.iter().map(|host| host.name.clone()).collect();
            let work =
                perform(Arc::clone(&self.context), self.term, self.inventory.config.clone(), hosts, job);
            self.running.insert(names, AbortOnDropHandle::new(tokio::spawn(work)));
        }
    }

    /// Reads the state, and aborts the jobs that it has made obsolete.
    fn refresh(&mut self) {
        let now = self.context.now();
        let previous_config = self.config_revision();
        self.inventory.refresh(&self.context.state.load(), now);
        if self.config_revision() != previous_config {
            self.running.clear();
        }

        let hosts = &self.inventory.hosts;
        let is_wanted = |name: &String| hosts.get(name).is_some_and(|host| host.is_wanted(now));
        self.running.retain(|names, _| names.iter().all(is_wanted));
        let instant = self.context.env.now();
        self.next_checks.retain(|_, time| instant < *time);
    }

    fn config_revision(&self) -> Option<Revision> {
        self.inventory.config.as_ref().map(|config| config.record.mod_revision)
    }

    /// Returns the jobs by urgency. Hosts that keep failing come last, so that they delay no others.
    async fn due(&self) -> Vec<(Job, &Host)> {
        let now = self.context.now();
        let mut due: Vec<_> = self
            .inventory
            .hosts
            .values()
            .filter_map(|host| Some((host.job(self.inventory.config.as_ref(), now)?, host)))
            .collect();
        due.retain(|(job, host)| {
            !matches!(job, Job::CheckRenewal | Job::Probe) || !self.next_checks.contains_key(&host.name)
        });

        if due.iter().any(|(job, _)| *job == Job::Order) {
            let gateways = self.context.gateways.list().await.unwrap_or_default();
            due.retain(|(job, host)| *job != Job::Order || host.has_gateway(&gateways));
        }

        due.sort_by_cached_key(|(job, host)| {
            let is_failing = host.record.backoff.is_some();
            // Ties are broken at random, or slow probes of the first hosts would starve the rest.
            (
                *job,
                is_failing,
                host.record.order.is_none(),
                host.certificate.is_none(),
                self.context.env.random_u64(),
            )
        });
        due
    }

    /// Returns a job with its hosts for each free slot.
    fn fill_slots(&self, due: Vec<(Job, &Host)>) -> Vec<(Job, Vec<Host>)> {
        let sharing = (self.inventory.config.as_ref())
            .filter(|_| due.iter().any(|(job, _)| *job == Job::Order))
            .map(|config| Sharing::new(config, self.inventory.hosts.values(), self.context.now()));

        let mut busy: BTreeSet<&String> = self.running.keys().flatten().collect();
        let jobs = due.into_iter().filter_map(|(job, first)| {
            let hosts = match &sharing {
                _ if busy.contains(&first.name) => return None,
                Some(sharing) if job == Job::Order => {
                    sharing.order(first, |host| !busy.contains(&host.name))?
                }
                _ => vec![first],
            };
            busy.extend(hosts.iter().map(|host| &host.name));
            Some((job, hosts.into_iter().cloned().collect()))
        });
        jobs.take(JOBS_MAX - self.running.len()).collect()
    }
}

async fn perform(
    context: Arc<Context>,
    term: LeadTerm,
    config: Option<Typed<AcmeConfig>>,
    hosts: Vec<Host>,
    job: Job,
) -> Duration {
    let task = |config| Task::new(&context, term, config, hosts.clone());
    let outcome = match (job, config) {
        (Job::Order, Some(config)) => Box::pin(task(config).order()).await,
        (Job::CheckRenewal, Some(config)) => Box::pin(task(config).check_renewal()).await,
        (Job::Probe, Some(config)) => Box::pin(task(config).probe_again()).await,
        _ => clean_up(&context, term, &hosts[0], job).await,
    };

    if let Err(failure) = &outcome {
        tracing::info!(target: THROTTLED, host = hosts[0].name, "an ACME step was interrupted and will be retried: {failure}");
        sleep(INTERRUPTION_PAUSE).await;
    }
    outcome.unwrap_or_default()
}

async fn clean_up(context: &Context, term: LeadTerm, host: &Host, job: Job) -> Result<Duration, Failure> {
    let writes = if job == Job::Remove { host.remove()? } else { host.put(&host.idle_record())? };
    context.commit(term, writes).await?;
    Ok(Duration::ZERO)
}
