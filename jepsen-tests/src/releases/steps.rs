//! Releases a good version, and then changes the split many times, while clients send requests as fast as they can.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kenger_types::api::{RolloutRequest, SplitSet, path};
use kenger_types::rollout::{Rollout, RolloutState, Steps};
use kenger_types::{Namespace, NamespaceName, Share, Shares};
use tokio::time::{Instant, sleep};

use super::{Gateway, START_LIMIT, client, register, rollout, until_served};
use crate::harness::{ANSWERED_BY, Api, Cluster, Service, Settings, kenger, within};

const STEP_SECONDS: u32 = 3;
const POLL: Duration = Duration::from_millis(50);
/// The time after a step was first seen, and before it was last seen, in which requests may belong to another one.
const MARGIN: Duration = Duration::from_millis(200);
/// Between two changes of the split.
const PAUSE: Duration = Duration::from_millis(200);
const LIMIT: Duration = Duration::from_secs(120);

/// A step of the rollout, as its requests show it.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    /// The share that the new version shall have.
    pub share: Share,
    pub requests: u64,
    /// The requests that the new version got.
    pub to_new: u64,
}

impl Step {
    /// Returns the difference from the planned share, in standard deviations. At 100%, each request counts as one.
    pub fn deviation(&self) -> f64 {
        let (share, requests) =
            (f64::from(self.share.get()) / f64::from(Share::ALL.get()), self.requests as f64);
        (self.to_new as f64 - share * requests) / (share * (1.0 - share) * requests).sqrt().max(1.0)
    }
}

#[derive(Debug)]
pub struct Report {
    pub steps: Vec<Step>,
    /// For each change of the split from one version to the other: the time from the answer of the registry to the last response
    /// of the version that had lost its share, in ascending order.
    pub delays: Vec<Duration>,
    pub requests: usize,
    pub failed: usize,
}

/// A response: its time, and whether it came from the new version. `None` if the request failed.
type Answer = (Instant, Option<bool>);

/// Makes one release, and then this many changes of the split, while clients send one request after another.
///
/// # Errors
/// The gateway does not serve, the registry refuses a change, or the release does not end with the new version.
pub async fn measure(changes: u32, clients: usize) -> Result<Report, String> {
    let cluster = Cluster::start(Settings::default()).await;
    let (api, ns) = (cluster.api(1), "web".parse::<NamespaceName>().unwrap());
    let gateway = Gateway::start(&kenger(), &cluster, std::slice::from_ref(&ns));
    let url = gateway.urls().next().unwrap_or_default();
    let (old, new) = (Service::start().await?, Service::start().await?);
    register(&api, &ns, &old, "v1").await;
    until_served(&client()?, &url).await?;

    let (answers, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
    let load: Vec<_> = (0..clients)
        .map(|_| {
            Ok(tokio::spawn(send(
                client()?,
                url.clone(),
                new.port(),
                Arc::clone(&answers),
                Arc::clone(&stop),
            )))
        })
        .collect::<Result<_, String>>()?;
    let steps = release(&api, &ns, &new).await?;
    let mut changed = Vec::new();
    for number in 0..changes {
        let winner = if number % 2 == 0 { "v1" } else { "v2" };
        let body = SplitSet::new(ns.clone(), all_to(winner));
        api.post::<Namespace>(path::SPLIT_SET, &body).await.acknowledged();
        changed.push((Instant::now(), winner == "v2"));
        sleep(PAUSE).await;
    }
    stop.store(true, Ordering::Relaxed);
    for client in load {
        client.await.map_err(|error| error.to_string())?;
    }
    let answers = std::mem::take(&mut *answers.lock().unwrap());
    let mut delays: Vec<_> = changed.iter().map(|(at, is_new)| delay(&answers, *at, *is_new)).collect();
    delays.sort_unstable();
    let failed = answers.iter().filter(|(_, is_new)| is_new.is_none()).count();
    let steps = steps.into_iter().map(|seen| count(&answers, &seen)).collect();
    Ok(Report { steps, delays, requests: answers.len(), failed })
}

fn all_to(version: &str) -> Shares {
    std::collections::BTreeMap::from([(version.parse().unwrap(), Share::ALL)]).try_into().unwrap()
}

async fn send(
    http: reqwest::Client,
    url: String,
    new_port: u16,
    answers: Arc<Mutex<Vec<Answer>>>,
    stop: Arc<AtomicBool>,
) {
    let new = format!("127.0.0.1:{new_port}");
    while !stop.load(Ordering::Relaxed) {
        let response = http.get(&url).send().await.ok().filter(|response| response.status() == 200);
        let by = response.as_ref().and_then(|response| response.headers().get(ANSWERED_BY));
        answers.lock().unwrap().push((Instant::now(), by.map(|by| by.as_bytes() == new.as_bytes())));
    }
}

/// A share with the times at which it was first and last seen.
struct SeenStep {
    share: Share,
    first: Instant,
    last: Instant,
}

async fn release(api: &Api, ns: &NamespaceName, new: &Service) -> Result<Vec<SeenStep>, String> {
    let mut start = RolloutRequest::new(ns.clone(), "v2".parse().unwrap());
    start.steps = Some(Steps::default());
    start.step_seconds = Some(STEP_SECONDS);
    // Half of it is the stage at 100%.
    start.bake_seconds = Some(2 * STEP_SECONDS);
    start.quiet_ok = Some(true);

    let started = within(START_LIMIT, async || {
        api.post::<Rollout>(path::ROLLOUT_START, &start).await.is_acknowledged().then_some(())
    });
    started.await.ok_or("the rollout cannot start")?;
    register(api, ns, new, "v2").await;
    let (began, mut steps) = (Instant::now(), Vec::<SeenStep>::new());
    while began.elapsed() < LIMIT {
        let before = Instant::now();
        let Some(Rollout { step, share, state, reason, .. }) = rollout(api, ns).await else { continue };
        match steps.last_mut() {
            _ if state == RolloutState::Done => return Ok(steps),
            _ if !state.is_active() => return Err(format!("the new version was {state}: {reason}")),
            Some(last) if last.share == share => last.last = before,
            _ if step > 0 => {
                steps.push(SeenStep { share, first: Instant::now(), last: before });
            }
            _ => {}
        }
        sleep(POLL).await;
    }
    Err("the release does not end".to_owned())
}

fn count(answers: &[Answer], seen: &SeenStep) -> Step {
    let is_within = |(at, _): &&Answer| (seen.first + MARGIN..seen.last).contains(at);
    let (mut requests, mut to_new) = (0, 0);
    for (_, is_new) in answers.iter().filter(is_within) {
        requests += 1;
        to_new += u64::from(*is_new == Some(true));
    }
    Step { share: seen.share, requests, to_new }
}

/// Returns the time from a change to the last response of the other version.
fn delay(answers: &[Answer], changed: Instant, is_new: bool) -> Duration {
    let is_late = |(at, by): &&Answer| (changed..changed + PAUSE).contains(at) && *by == Some(!is_new);
    answers.iter().filter(is_late).map(|(at, _)| *at - changed).max().unwrap_or_default()
}
