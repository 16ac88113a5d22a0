//! Releases versions behind real gateways, and measures the time until the verdict and the failures that clients see.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use kenger_types::NamespaceName;
use kenger_types::rollout::Rollout;
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::{Gateway, START_LIMIT, client, register, rollout, until_served};
use crate::harness::{Cluster, Service, Settings, command_of, kenger, within};

/// Requests a second of all releases that run at the same time. More would measure this machine.
const RATE_MAX: u32 = 1_000;
/// After a stall of this process, a larger burst would overflow the listen queue of the service.
const IN_FLIGHT_MAX: usize = 32;
/// Between two bursts of requests.
const TICK: Duration = Duration::from_millis(10);
const POLL: Duration = Duration::from_millis(500);

/// What all releases of a measurement share.
#[derive(Debug, Clone)]
pub struct Setup {
    /// The `kenger` of the members, which also starts the rollouts.
    pub members: PathBuf,
    /// The `kenger` of each gateway. They get requests in turn.
    pub gateways: Vec<PathBuf>,
    /// Flags for `rollout start`.
    pub flags: Vec<String>,
    /// How long requests are sent before the rollout starts.
    pub lead_time: Duration,
    /// The longest wait for the end of a rollout.
    pub timeout: Duration,
}

impl Setup {
    /// Uses this build for the members and one gateway.
    pub fn new(flags: &[impl AsRef<str>], timeout: Duration) -> Self {
        let flags = flags.iter().map(|flag| flag.as_ref().to_owned()).collect();
        Self { members: kenger(), gateways: vec![kenger()], flags, lead_time: Duration::ZERO, timeout }
    }
}

/// A release of a new version. The old one never fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release {
    /// GET requests per second, to both versions together.
    pub rate: u32,
    /// The percentage of requests to which the new version responds with status 500.
    pub failing: u32,
}

/// How a release went.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// Still active if the timeout has expired.
    pub rollout: Rollout,
    /// From the first share of the new version to the end of the rollout; infinite after a timeout.
    pub seconds: f64,
    /// As the clients saw them.
    pub failed_requests: u32,
}

/// Makes all releases, several at the same time. Calls `progress` after each.
///
/// # Errors
/// A gateway does not serve, or the registry rejects a rollout.
pub async fn measure(
    setup: &Setup,
    releases: &[Release],
    progress: impl Fn(&Release, &Outcome),
) -> Result<Vec<Outcome>, String> {
    let cluster =
        Cluster::start(Settings { program: Some(setup.members.clone()), ..Settings::default() }).await;
    let namespaces: Vec<_> =
        (0..releases.len()).map(|number| format!("release-{number}").parse().unwrap()).collect();
    let gateways: Vec<_> =
        setup.gateways.iter().map(|program| Gateway::start(program, &cluster, &namespaces)).collect();

    let capacity = Semaphore::new(RATE_MAX as usize);
    let outcomes = releases.iter().enumerate().map(async |(number, release)| {
        let permits = capacity.acquire_many(release.rate.min(RATE_MAX)).await;
        let _permits = permits.map_err(|error| error.to_string())?;
        let urls = gateways.iter().filter_map(|gateway| gateway.urls().nth(number)).collect();
        let outcome = make(setup, *release, &namespaces[number], urls, &cluster).await?;
        progress(release, &outcome);
        Ok(outcome)
    });
    try_join_all(outcomes).await
}

async fn make(
    setup: &Setup,
    release: Release,
    ns: &NamespaceName,
    urls: Vec<String>,
    cluster: &Cluster,
) -> Result<Outcome, String> {
    let api = &cluster.api(1);
    let old = Service::start().await?;
    register(api, ns, &old, "v1").await;
    let http = client()?;
    for url in &urls {
        until_served(&http, url).await?;
    }
    let failed = Arc::new(AtomicU32::new(0));
    let load = send_requests(http, urls, release.rate, Arc::clone(&failed));
    sleep(setup.lead_time).await;

    start_rollout(&setup.members, ns, &setup.flags, cluster).await?;
    let new = Service::start().await?;
    new.fail(release.failing * 10);
    register(api, ns, &new, "v2").await;
    let first_step = within(START_LIMIT, async || rollout(api, ns).await.filter(|it| it.step > 0)).await;
    let mut last = first_step.ok_or_else(|| format!("the first step in {ns} does not begin"))?;

    let began = last.changed_at;
    let deadline = Instant::now() + setup.timeout;
    while last.state.is_active() && Instant::now() < deadline {
        sleep(POLL).await;
        last = rollout(api, ns).await.unwrap_or(last);
    }
    load.abort();

    let seconds = match last.state.is_active() {
        true => f64::INFINITY,
        false => (last.changed_at.unix_ms() - began.unix_ms()) as f64 / 1_000.0,
    };
    Ok(Outcome { rollout: last, seconds, failed_requests: failed.load(Ordering::Relaxed) })
}

/// Uses the command line, so that the defaults are those that users get. Retries until the gateways have reported.
async fn start_rollout(
    program: &Path,
    ns: &NamespaceName,
    flags: &[String],
    cluster: &Cluster,
) -> Result<(), String> {
    let mut command = Command::from(command_of(program));
    command.args(["ctl", "rollout", "start", ns.as_str(), "--to", "v2"]).args(flags).kill_on_drop(true);
    command.env("KENGER_ENDPOINTS", cluster.api_address(1)).env("KENGER_TOKEN", cluster.pinned_token());

    let deadline = Instant::now() + START_LIMIT;
    loop {
        let output = command.output().await.map_err(|error| error.to_string())?;
        if output.status.success() {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!(
                "the rollout in {ns} cannot start: {}",
                String::from_utf8_lossy(&output.stderr)
            ));
        }
        sleep(POLL).await;
    }
}

/// Sends requests at this rate, catching up after delays, and counts the failures.
fn send_requests(
    http: reqwest::Client,
    urls: Vec<String>,
    rate: u32,
    failed: Arc<AtomicU32>,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let (mut requests, mut due) = (JoinSet::new(), 0.0);
        let mut urls = urls.iter().cycle();
        loop {
            ticks.tick().await;
            due += f64::from(rate) * TICK.as_secs_f64();
            while due >= 1.0
                && requests.len() < IN_FLIGHT_MAX
                && let Some(url) = urls.next()
            {
                due -= 1.0;
                let (request, failed) = (http.get(url), Arc::clone(&failed));
                requests.spawn(async move {
                    if !request.send().await.is_ok_and(|response| response.status().is_success()) {
                        failed.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
            while requests.try_join_next().is_some() {}
        }
    })
}
