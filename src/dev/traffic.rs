//! Demo traffic, so that the dashboard and rollouts have something to measure.

use std::time::Duration;

use kenger_deploy::process::http::plaintext_client;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::layout::Ports;

/// 20 requests a second.
const INTERVAL: Duration = Duration::from_millis(50);
/// Also bounds the requests in flight.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Sends requests to the gateway until it is dropped. Their results show in the dashboard.
pub(super) async fn send(ports: Ports) {
    let client = match plaintext_client().timeout(TIMEOUT).build() {
        Ok(client) => client,
        Err(error) => return eprintln!("warning: there is no demo traffic: {error}"),
    };
    let url = format!("http://{}/", ports.gateway());

    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut requests = JoinSet::new();
    loop {
        ticks.tick().await;
        while requests.try_join_next().is_some() {}
        let request = client.get(&url);
        requests.spawn(async move { request.send().await?.bytes().await });
    }
}
