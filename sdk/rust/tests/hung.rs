//! Endpoints that accept connections and never answer, as a stopped process does. In simulated time.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "this is test code: a panic is a failed test")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{HeaderMap, Request, StatusCode};
use kenger_sdk::{
    BoxFuture, Chunks, Client, ClientBuilder, Consistency, Error, KeepOptions, Transport, TransportError,
    TransportResponse,
};
use kenger_types::ErrorCode;
use kenger_types::api::{NodeAddress, NodeRegister, NodeWeight};
use kenger_types::trust::Pin;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

const SOON: Duration = Duration::from_secs(1);
/// The time that the member `slow` takes for all answers except to probes.
const SLOW: Duration = Duration::from_secs(3);
/// The round-trip time to the member `far`. A request over a new TLS connection takes three.
const ROUND_TRIP: Duration = Duration::from_millis(120);

/// A network with members called `hung`, `hung-2`, `stuck`, `stuck-2`, `stuck-once`, `slow`, `far` and `fine`.
///
/// The stuck ones respond to probes. `stuck-once` also responds to all requests but the second.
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
            let is_second = self.requests.lock().unwrap().len() == 2;
            match member {
                "hung" | "hung-2" => std::future::pending().await,
                "stuck" | "stuck-2" if !is_probe => std::future::pending().await,
                "stuck-once" if !is_probe && is_second => std::future::pending().await,
                "slow" | "far" if !is_probe => sleep(SLOW).await,
                "far" => sleep(3 * ROUND_TRIP).await,
                _ => {}
            }
            let data = match path {
                "/api/upstream/heartbeat" => json!({"status": "online", "ttl_seconds": 1}),
                "/api/upstream/node/weight" | "/api/upstream/node/register" => json!({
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
    client_with(Client::builder(), members)
}

fn client_with(builder: ClientBuilder, members: &[&str]) -> (Client, Arc<Network>) {
    let network = Arc::new(Network::default());
    let endpoints = members.iter().map(|member| format!("http://{member}:5000"));
    let client = builder.endpoints(endpoints).transport(Arc::<Network>::clone(&network));
    (client.build().unwrap(), network)
}

fn node() -> NodeAddress {
    serde_json::from_value(json!({"ns": "web", "host": "192.0.2.1", "port": 80})).unwrap()
}

fn short_lived_node() -> NodeRegister {
    serde_json::from_value(json!({"ns": "web", "host": "192.0.2.1", "port": 80, "ttl_seconds": 1})).unwrap()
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
    let builder = Client::builder().endpoints(["far:5000", "fine:5000"]).pins([Pin::of(b"a CA")]);
    let client = builder.transport(Arc::<Network>::clone(&network)).build().unwrap();
    client.heartbeat(&node()).await.unwrap();
    assert_eq!(*network.requests.lock().unwrap(), ["far"]);
}

#[tokio::test(start_paused = true)]
async fn a_write_without_a_response_is_not_sent_again() {
    let (client, network) = client(&["stuck", "fine"]);
    let error = client.set_weight(&weight()).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { repeatable: false, .. }), "{error}");
    assert_eq!(error.code(), Some(ErrorCode::OutcomeUnknown));
    assert!(!error.is_retryable());
    assert_eq!(*network.requests.lock().unwrap(), ["stuck"]);
}

#[tokio::test(start_paused = true)]
async fn reads_and_idempotent_writes_without_a_response_fail_over() {
    let (writer, network) = client(&["stuck", "fine"]);
    writer.register(&short_lived_node()).await.unwrap();
    assert_eq!(*network.requests.lock().unwrap(), ["stuck", "fine"]);

    let (reader, network) = client(&["stuck", "fine"]);
    reader.namespaces(Consistency::Linearizable).await.unwrap();
    assert_eq!(*network.requests.lock().unwrap(), ["stuck", "fine"]);
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_at_its_timeout_if_all_endpoints_hang() {
    let builder =
        Client::builder().timeout(Duration::from_millis(900)).attempt_timeout(Duration::from_millis(500));
    let (client, network) = client_with(builder, &["stuck", "stuck-2"]);
    let begin = Instant::now();
    let error = client.namespaces(Consistency::Linearizable).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
    assert!((890..1_000).contains(&begin.elapsed().as_millis()), "{:?}", begin.elapsed());
    assert_eq!(*network.requests.lock().unwrap(), ["stuck", "stuck-2"]);
}

#[tokio::test(start_paused = true)]
async fn the_next_call_avoids_an_endpoint_that_hung() {
    let builder = Client::builder().timeout(SOON).attempt_timeout(10 * SOON);
    let (client, network) = client_with(builder, &["stuck", "fine"]);
    client.heartbeat(&node()).await.unwrap_err();
    assert_eq!(*network.requests.lock().unwrap(), ["stuck"]);
    client.set_weight(&weight()).await.unwrap();
    assert_eq!(*network.requests.lock().unwrap(), ["stuck", "fine"]);
}

#[tokio::test(start_paused = true)]
async fn heartbeats_avoid_a_member_that_hangs_in_time() {
    let (client, network) = client(&["stuck", "fine"]);
    let begin = Instant::now();
    let registration = client.register_and_keep(short_lived_node(), KeepOptions::default());
    registration.registered().await.unwrap();
    // A third of the time to live, halved.
    assert!(begin.elapsed() < Duration::from_millis(200), "{:?}", begin.elapsed());
    assert_eq!(*network.requests.lock().unwrap(), ["stuck", "fine"]);
}

#[tokio::test(start_paused = true)]
async fn heartbeats_are_retried_in_time_if_the_only_member_hangs_once() {
    let (client, network) = client(&["stuck-once"]);
    let registration = client.register_and_keep(short_lived_node(), KeepOptions::default());
    registration.registered().await.unwrap();

    let mut status = registration.status();
    let first = status.borrow().confirmed_at;
    let again = status.wait_for(|status| status.confirmed_at > first);
    timeout(Duration::from_secs(1), again).await.expect("a heartbeat within the time to live").unwrap();
    assert_eq!(*network.requests.lock().unwrap(), ["stuck-once"; 3]);
}
