//! Endpoints that accept connections and never answer, as a stopped process does. In simulated time.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "this is test code: a panic is a failed test")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{HeaderMap, Request, StatusCode};
use kenger_sdk::{
    BoxFuture, Chunks, Client, Consistency, Error, Transport, TransportError, TransportResponse,
};
use kenger_types::api::{NodeAddress, NodeWeight};
use kenger_types::trust::Pin;
use serde_json::json;
use tokio::time::{Instant, sleep};

const SOON: Duration = Duration::from_secs(1);
/// The time that the member `slow` takes for all answers except to probes.
const SLOW: Duration = Duration::from_secs(3);
/// The round-trip time to the member `far`. A request over a new TLS connection takes three.
const ROUND_TRIP: Duration = Duration::from_millis(120);

/// A network with members called `hung`, `hung-2`, `slow`, `far` and `fine`.
#[derive(Default)]
struct Network {
    /// The members that received a request, except for probes.
    requests: Mutex<Vec<String>>,
}

struct Body(Option<String>);

impl Chunks for Body {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<bytes::Bytes>, TransportError>> {
        Box::pin(async { Ok(self.0.take().map(Into::into)) })
    }
}

impl Transport for Network {
    fn send(
        &self,
        request: Request<bytes::Bytes>,
    ) -> BoxFuture<'_, Result<TransportResponse, TransportError>> {
        Box::pin(async move {
            let (member, path) = (request.uri().host().unwrap(), request.uri().path());
            let is_probe = path == "/healthz";
            if !is_probe {
                self.requests.lock().unwrap().push(member.to_owned());
            }
            match member {
                "hung" | "hung-2" => std::future::pending().await,
                "slow" | "far" if !is_probe => sleep(SLOW).await,
                "far" => sleep(3 * ROUND_TRIP).await,
                _ => {}
            }
            let data = match path {
                "/api/upstream/heartbeat" => json!({"status": "online", "ttl_seconds": 30}),
                "/api/upstream/node/weight" => json!({
                    "id": 1, "ns": "web", "host": "192.0.2.1", "port": 80, "weight": 5, "registered_weight": 100,
                    "health_path": null, "status": "online", "metadata": {}, "mod_revision": 7,
                    "created_at": "2026-01-02T03:04:05.678Z", "updated_at": "2026-01-02T03:04:05.678Z"
                }),
                _ => json!([]),
            };
            let body = json!({"code": 0, "message": "ok", "data": data}).to_string();
            Ok(TransportResponse {
                status: StatusCode::OK,
                headers: HeaderMap::new(),
                body: Box::new(Body(Some(body))),
            })
        })
    }
}

fn client(members: &[&str]) -> (Client, Arc<Network>) {
    let network = Arc::new(Network::default());
    let endpoints = members.iter().map(|member| format!("http://{member}:5000"));
    let client = Client::builder().endpoints(endpoints).transport(Arc::<Network>::clone(&network));
    (client.build().unwrap(), network)
}

fn node() -> NodeAddress {
    serde_json::from_value(json!({"ns": "web", "host": "192.0.2.1", "port": 80})).unwrap()
}

fn weight() -> NodeWeight {
    serde_json::from_value(json!({"ns": "web", "host": "192.0.2.1", "port": 80, "weight": 5})).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_write_is_sent_once_and_not_to_an_endpoint_that_hangs() {
    let (client, network) = client(&["hung", "fine"]);
    let begin = Instant::now();
    client.set_weight(&weight()).await.unwrap();
    assert!(begin.elapsed() < SOON, "{:?}", begin.elapsed());
    assert_eq!(*network.requests.lock().unwrap(), ["fine"]);
}

#[tokio::test(start_paused = true)]
async fn reads_and_heartbeats_avoid_an_endpoint_that_hangs() {
    let (client, network) = client(&["hung", "fine"]);
    let begin = Instant::now();
    client.heartbeat(&node()).await.unwrap();
    client.namespaces(Consistency::Linearizable).await.unwrap();
    assert!(begin.elapsed() < SOON, "{:?}", begin.elapsed());
    assert_eq!(*network.requests.lock().unwrap(), ["hung", "fine", "fine"]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_member_is_given_time_to_answer() {
    let (client, network) = client(&["slow", "fine"]);
    client.namespaces(Consistency::Linearizable).await.unwrap();
    client.heartbeat(&node()).await.unwrap();
    client.set_weight(&weight()).await.unwrap();
    assert_eq!(*network.requests.lock().unwrap(), ["slow"; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_write_is_not_sent_if_all_endpoints_hang() {
    let (client, network) = client(&["hung", "hung-2"]);
    let error = client.set_weight(&weight()).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
    assert!(error.to_string().contains("hung:5000") && error.to_string().contains("hung-2:5000"), "{error}");
    assert_eq!(*network.requests.lock().unwrap(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn the_client_can_prefer_the_first_endpoint_that_answers() {
    let (client, _) = client(&["hung", "hung-2", "fine"]);
    client.prefer_responsive().await.unwrap();
    assert_eq!(client.preferred().to_string(), "http://fine:5000");
}

#[tokio::test(start_paused = true)]
async fn a_probe_has_time_for_a_tls_handshake() {
    let network = Arc::new(Network::default());
    let builder =
        Client::builder().endpoints(["hung:5000", "far:5000", "fine:5000"]).pins([Pin::of(b"a CA")]);
    let client = builder.transport(Arc::<Network>::clone(&network)).build().unwrap();
    client.heartbeat(&node()).await.unwrap();
    assert_eq!(*network.requests.lock().unwrap(), ["hung", "far"]);
}
