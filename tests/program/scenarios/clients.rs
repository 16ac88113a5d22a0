//! Clients that send requests at a fixed rate, however long the responses take.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use kenger_harness::http_client;
use reqwest::redirect::Policy;
use tokio::time::MissedTickBehavior;

#[derive(Clone, Copy)]
pub(super) struct Clients {
    pub(super) per_second: u32,
    pub(super) timeout: Duration,
    /// Returns method and path of the request with this number.
    pub(super) request: fn(u32) -> &'static str,
    /// Returns the sticky user who sends it.
    pub(super) user: Option<fn(u32) -> u32>,
}

impl Clients {
    /// Sends requests until the future is dropped. Counts the GET requests with a 5xx response or none.
    pub(super) async fn run(self, gateway: SocketAddr, failed_gets: Arc<AtomicU32>) {
        let Some(interval) = Duration::from_secs(1).checked_div(self.per_second) else { return };
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let client = http_client().redirect(Policy::none()).build().unwrap();

        for number in 0..u32::MAX {
            ticks.tick().await;
            let (method, path) = (self.request)(number).split_once(' ').unwrap();
            let mut request =
                client.request(method.parse().unwrap(), format!("http://{gateway}{path}?{number}"));
            if let Some(user) = self.user {
                request = request.header("user", user(number));
            }

            let failed_gets = Arc::clone(&failed_gets);
            tokio::spawn(async move {
                let has_failed = match request.timeout(self.timeout).send().await {
                    Ok(response) => response.status().is_server_error() | response.bytes().await.is_err(),
                    Err(_) => true,
                };
                failed_gets.fetch_add(u32::from(has_failed && method == "GET"), Ordering::Relaxed);
            });
        }
    }
}
