//! Clients that send requests without a pause, and count the failures.

use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::program::Program;
use super::websocket;
use crate::harness::{http_client, within};

const GET_CLIENTS: usize = 3;
const POST_CLIENTS: usize = 2;
const WEBSOCKETS: usize = 2;
/// Between two requests of a client.
const PAUSE_MS: std::ops::Range<u64> = 0..10;
/// A request that takes longer has failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The body of a POST request. A program answers with the same.
const BODY: &str = "a=1&b=2";
/// Failures that are described one by one.
const FAILURES_MAX: usize = 5;
const FIRST_ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// Identifies a request in a program's request log.
const ID_HEADER: &str = "x-test-id";

#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) requests: u64,
    pub(super) failed: u64,
    pub(super) failures: Vec<String>,
    pub(super) slowest: Duration,
}

pub(super) struct Load {
    clients: JoinSet<()>,
    stop: CancellationToken,
    totals: Arc<Mutex<Totals>>,
}

/// Waits until a request succeeds.
pub(super) async fn until_served(url: &str) -> Result<(), String> {
    let http = client();
    let served = within(FIRST_ANSWER_LIMIT, async || get(&http, url).await.ok()).await;
    served.ok_or_else(|| format!("{url} does not answer within {FIRST_ANSWER_LIMIT:?}"))
}

impl Load {
    pub(super) fn start(program: Program, url: &str) -> Self {
        let (stop, totals) = (CancellationToken::new(), Arc::default());
        let mut load = Self { clients: JoinSet::new(), stop, totals };
        for _ in 0..GET_CLIENTS {
            let (http, url) = (client(), url.to_owned());
            load.add(async move || get(&http, &url).await);
        }
        for _ in (0..POST_CLIENTS).filter(|_| program.takes_posts()) {
            let (http, url) = (client(), url.to_owned());
            load.add(async move || post(&http, &url).await);
        }
        for _ in (0..WEBSOCKETS).filter(|_| program.takes_websockets()) {
            let url = format!("{url}ws");
            load.add(async move || websocket::talk(&url).await);
        }
        load
    }

    /// Starts a client that repeats a request until the end.
    fn add(&mut self, request: impl AsyncFn() -> Result<(), String> + 'static + Send) {
        let (stop, totals) = (self.stop.clone(), Arc::clone(&self.totals));
        let mut random = fastrand::Rng::new();
        self.clients.spawn_local(async move {
            while !stop.is_cancelled() {
                let began = Instant::now();
                let outcome = request().await;
                let took = began.elapsed();
                {
                    let mut totals = totals.lock().unwrap();
                    totals.requests += 1;
                    totals.slowest = totals.slowest.max(took);
                    if let Err(why) = outcome {
                        totals.failed += 1;
                        if totals.failures.len() < FAILURES_MAX {
                            totals.failures.push(format!("{why} after {took:.0?}"));
                        }
                    }
                }
                sleep(Duration::from_millis(random.u64(PAUSE_MS))).await;
            }
        });
    }

    /// Ends the clients after their present requests.
    pub(super) async fn stop(mut self) -> Totals {
        self.stop.cancel();
        while self.clients.join_next().await.is_some() {}
        std::mem::take(&mut *self.totals.lock().unwrap())
    }
}

/// Describes an error with its causes, which reqwest leaves out.
fn failed(method: &str, error: &reqwest::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| (*cause).source());
    format!("{method}: {}", causes.map(ToString::to_string).collect::<Vec<_>>().join(": "))
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

fn next_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

fn client() -> reqwest::Client {
    http_client().timeout(REQUEST_TIMEOUT).build().unwrap()
}

async fn get(http: &reqwest::Client, url: &str) -> Result<(), String> {
    let response =
        http.get(url).header(ID_HEADER, next_id()).send().await.map_err(|error| failed("GET", &error))?;
    let status = response.status();
    let body = response.text().await.map_err(|error| failed("GET", &error))?;
    if status.is_success() { Ok(()) } else { Err(format!("GET: {status} {}", first_line(&body))) }
}

async fn post(http: &reqwest::Client, url: &str) -> Result<(), String> {
    let response = http
        .post(url)
        .header(ID_HEADER, next_id())
        .body(BODY)
        .send()
        .await
        .map_err(|error| failed("POST", &error))?;
    let status = response.status();
    let body = response.text().await.map_err(|error| failed("POST", &error))?;
    if status.is_success() && body == BODY {
        Ok(())
    } else {
        Err(format!("POST: {status} {}", first_line(&body)))
    }
}
