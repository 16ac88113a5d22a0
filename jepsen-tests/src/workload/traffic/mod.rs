//! Real services behind a real gateway, and clients that send requests through it.

mod gateway;

use std::ops::Range;
use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

pub(super) use self::gateway::GatewayProcess;
use super::interface::pause;
use crate::actors::{Client, Clients};
use crate::harness::{ANSWERED_BY, FailureLog, REQUEST_ID, Service, http_client};
use crate::history::{Answer, Key, Outcome, Proxied, Record};

pub(super) const HEARTBEAT_INTERVAL_MS: Range<u64> = 700..1_000;
/// A deregistered service answers for this time. The gateway may learn of the change late, because it waits
/// for a new leader, and requests may be in flight.
pub(super) const STOP_AFTER_DEREGISTRATION: Duration = Duration::from_secs(8);
/// A request through the gateway that takes longer has failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_MS: Range<u64> = 50..200;
/// None is the declared weight, which would end the override.
const WEIGHTS: [u32; 6] = [0, 0, 1, 50, 99, 300];

/// Returns the node of a service.
pub(super) fn key(namespace: &str, service: &Service) -> Key {
    Key { ns: namespace.to_owned(), host: "127.0.0.1".to_owned(), port: service.port() }
}

/// Registers a service and sends its heartbeats until `leave`. It may also change its weight now and then.
pub(super) async fn keep_registered(
    client: &mut Client,
    key: &Key,
    clients: &Clients,
    leave: &CancellationToken,
    changes_weight: bool,
) {
    let mut is_registered = false;
    while !clients.stop.is_cancelled() && !leave.is_cancelled() {
        let outcome = if !is_registered {
            client.register(key, 100, clients.next_value(), None, None).await
        } else if changes_weight && client.rng().u32(..3) == 0 {
            let weight = WEIGHTS[client.rng().usize(..WEIGHTS.len())];
            client.set_weight(key, Some(weight), None).await
        } else {
            client.heartbeat(key).await
        };
        let interval = match outcome {
            Outcome::Done(_) => {
                is_registered = true;
                HEARTBEAT_INTERVAL_MS
            }
            Outcome::Rejected(Answer::Absent) => {
                is_registered = false;
                continue;
            }
            _ => RETRY_MS,
        };
        leave.run_until_cancelled(pause(client.rng(), interval, clients)).await;
    }
}

/// Deregisters a service.
pub(super) async fn deregister(client: &mut Client, key: &Key, clients: &Clients) {
    while !clients.stop.is_cancelled() {
        match client.deregister(key, None).await {
            Outcome::Done(_) | Outcome::Rejected(_) => return,
            _ => pause(client.rng(), RETRY_MS, clients).await,
        }
    }
}

/// Sends requests through a gateway, and notes the responses.
pub(super) async fn send_requests(
    gateway: u32,
    url: String,
    interval_ms: Range<u64>,
    failures: FailureLog,
    mut rng: fastrand::Rng,
    clients: Clients,
) -> Result<(), String> {
    let http = http_client().build().map_err(|error| error.to_string())?;
    while !clients.stop.is_cancelled() {
        let id = rng.u64(..).to_string();
        let called = clients.recorder.now();
        let response = timeout(REQUEST_TIMEOUT, http.get(&url).header(REQUEST_ID, &id).send()).await;
        let returned = clients.recorder.now();
        let (status, node, error) = match response {
            Err(_) => (None, None, Some(format!("no response within {REQUEST_TIMEOUT:?}"))),
            Ok(Err(error)) => (None, None, Some(error.to_string())),
            Ok(Ok(response)) => {
                let node = response.headers().get(ANSWERED_BY);
                let node = node.and_then(|node| node.to_str().ok()).map(str::to_owned);
                let status = response.status().as_u16();
                let error = if node.is_none() { response.text().await.ok() } else { None };
                (Some(status), node, error)
            }
        };
        let failed_on = failures.take(&id).filter(|failed| Some(failed) != node.as_ref());
        clients.recorder.note(Record::Proxied(Proxied {
            called,
            returned,
            gateway,
            status,
            node,
            failed_on,
            error,
        }));
        pause(&mut rng, interval_ms.clone(), &clients).await;
    }
    Ok(())
}
