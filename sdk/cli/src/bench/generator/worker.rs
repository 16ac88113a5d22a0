//! Runs many connections at the same time, for a duration or a number of operations.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use indicatif::{ProgressBar, ProgressStyle};
use kenger_sdk::{Client, Endpoint};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::connection::{Connection, Protocol};
use super::exchange::{Outcome, PreparedRequest};
use crate::error::CommandError;

/// The upper limit of measured latencies in microseconds.
const LATENCY_MAX_US: u64 = 60_000_000;
const SIGNIFICANT_DIGITS: u8 = 3;
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Latencies in microseconds.
pub(crate) type Latencies = Histogram<u32>;

/// Creates an empty histogram.
pub(crate) fn latencies() -> Result<Latencies, CommandError> {
    Histogram::new_with_bounds(1, LATENCY_MAX_US, SIGNIFICANT_DIGITS)
        .map_err(|error| CommandError::Other(error.to_string()))
}

/// The work of one connection.
pub(crate) struct Worker {
    pub(crate) endpoint: Endpoint,
    /// The requests in order. The worker ends after the last one.
    pub(crate) requests: Box<dyn Iterator<Item = PreparedRequest>>,
    pub(crate) protocol: Protocol,
    pub(crate) pace: Pace,
}

impl Worker {
    /// Returns a worker that sends HTTP/1 requests as fast as possible.
    pub(crate) fn new(
        endpoint: &Endpoint,
        requests: impl Iterator<Item = PreparedRequest> + 'static,
    ) -> Self {
        let endpoint = endpoint.clone();
        Self { endpoint, requests: Box::new(requests), protocol: Protocol::Http1, pace: Pace::Unlimited }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Pace {
    Unlimited,
    /// The time from the start of one request to the start of the next.
    Interval(Duration),
    /// The time from a response to the next request: `min`, plus a random part of `jitter`.
    Pause {
        min: Duration,
        jitter: Duration,
    },
}

/// The end of a run, and the texts of its progress bar.
pub(crate) struct Limits {
    pub(crate) duration: Option<Duration>,
    /// The number of operations, if it is limited.
    pub(crate) operations: Option<u64>,
    /// The number of operations in each request.
    pub(crate) per_request: u64,
    pub(crate) show_progress: bool,
    pub(crate) title: &'static str,
}

impl Limits {
    /// Returns the limits of a run that ends after a time, with one operation in each request.
    pub(crate) fn timed(title: &'static str, duration: Duration, show_progress: bool) -> Self {
        Self { duration: Some(duration), operations: None, per_request: 1, show_progress, title }
    }
}

/// The results of a run.
pub(crate) struct Totals {
    pub(super) latencies: Latencies,
    /// The number of successful requests.
    pub(super) succeeded: u64,
    /// The number of failed requests by reason.
    pub(super) failed: BTreeMap<String, u64>,
    pub(super) elapsed: Duration,
}

/// Opens all connections, then starts all workers at once.
pub(crate) async fn run(
    client: &Client,
    workers: Vec<Worker>,
    limits: &Limits,
) -> Result<Totals, CommandError> {
    let done = Arc::new(AtomicU64::new(0));
    let mut opened = Vec::with_capacity(workers.len());
    for worker in workers {
        let mut connection = Connection::new(client, &worker.endpoint, worker.protocol);
        if let Err(error) = connection.open().await {
            return Err(CommandError::Unavailable(format!("cannot connect to {}: {error}", worker.endpoint)));
        }
        opened.push((connection, worker));
    }
    let began = Instant::now();
    let deadline = limits.duration.map(|duration| began + duration);
    let local = tokio::task::LocalSet::new();
    let mut tasks = JoinSet::new();
    for (connection, worker) in opened {
        tasks.spawn_local_on(work(connection, worker, deadline, Arc::clone(&done)), &local);
    }
    let mut totals = Totals::new()?;
    let collect = async {
        while let Some(part) = tasks.join_next().await {
            totals.add(part.map_err(|error| CommandError::Other(error.to_string()))??)?;
        }
        Ok::<_, CommandError>(began.elapsed())
    };
    let elapsed = tokio::select! {
        elapsed = local.run_until(collect) => elapsed?,
        never = draw_progress(limits, began, &done), if limits.show_progress => match never {},
    };
    Ok(Totals { elapsed, ..totals })
}

impl Totals {
    fn new() -> Result<Self, CommandError> {
        Ok(Self { latencies: latencies()?, succeeded: 0, failed: BTreeMap::new(), elapsed: Duration::ZERO })
    }

    /// Checks that this many registrations have succeeded.
    pub(crate) fn all_registered(&self, expected: u64) -> Result<(), CommandError> {
        if self.succeeded == expected {
            return Ok(());
        }
        let reasons: Vec<&str> = self.failed.keys().map(String::as_str).collect();
        Err(CommandError::Other(format!("some nodes could not be registered: {}", reasons.join(", "))))
    }

    fn add(&mut self, part: Self) -> Result<(), CommandError> {
        self.latencies.add(part.latencies).map_err(|error| CommandError::Other(error.to_string()))?;
        self.succeeded += part.succeeded;
        for (reason, count) in part.failed {
            *self.failed.entry(reason).or_default() += count;
        }
        Ok(())
    }
}

async fn work(
    mut connection: Connection,
    worker: Worker,
    deadline: Option<Instant>,
    done: Arc<AtomicU64>,
) -> Result<Totals, CommandError> {
    let mut totals = Totals::new()?;
    let mut due = Instant::now();
    for request in worker.requests {
        match worker.pace {
            Pace::Unlimited => {}
            Pace::Interval(interval) => {
                tokio::time::sleep_until(due).await;
                due += interval;
            }
            Pace::Pause { min, jitter } => tokio::time::sleep(min + jitter.mul_f64(fastrand::f64())).await,
        }
        let began = Instant::now();
        if deadline.is_some_and(|deadline| began >= deadline) {
            break;
        }
        match connection.send(request).await {
            Outcome::Answered(200..300) | Outcome::Grpc(0) => {
                totals
                    .latencies
                    .saturating_record(u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX));
                totals.succeeded += 1;
                done.fetch_add(1, Ordering::Relaxed);
            }
            failed => {
                // A pause after every failure would hide most failures of a proxy.
                let is_unreachable = failed == Outcome::NOT_CONNECTED;
                let reason = match failed {
                    Outcome::Answered(status) => format!("HTTP {status}"),
                    Outcome::Grpc(status) => format!("gRPC status {status}"),
                    Outcome::Broken(reason) => reason.to_owned(),
                };
                *totals.failed.entry(reason).or_default() += 1;
                if is_unreachable {
                    tokio::time::sleep(RECONNECT_PAUSE).await;
                }
            }
        }
    }
    Ok(totals)
}

/// Redraws a progress bar on standard error until the future is dropped, which clears the bar.
async fn draw_progress(limits: &Limits, began: Instant, done: &AtomicU64) -> Infallible {
    let total = limits.operations.unwrap_or(limits.duration.unwrap_or_default().as_millis() as u64);
    let bar = ProgressBar::new(total);
    let style = ProgressStyle::with_template("{prefix} [{bar:30}] {msg}");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> "));
    bar.set_prefix(limits.title);
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let done = done.load(Ordering::Relaxed) * limits.per_request;
        let elapsed = began.elapsed();
        bar.set_position(if limits.operations.is_some() { done } else { elapsed.as_millis() as u64 });
        bar.set_message(format!("{done} done, {:.0}/s", done as f64 / elapsed.as_secs_f64()));
    }
}
