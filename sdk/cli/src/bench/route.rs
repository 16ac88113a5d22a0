//! Measures the time from the acknowledgement of a change until gateways route by it.
//!
//! This process runs two services. The weight of `old` alternates between 10000 and 0, that of `new` is
//! always 1. So when `old` answers a request after its weight was set to 0, the gateway still used the
//! previous routing table. Each gateway gets requests over one connection without pauses, but only during a
//! change.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::{join_all, try_join};
use http_body_util::Empty;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use kenger_sdk::Endpoint;
use kenger_types::api::{NodeAddress, NodeRegister, NodeWeight};
use kenger_types::{Host, Invalid, Weight};
use tokio::net::TcpListener;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::Instant;

use super::context::Bench;
use super::generator::{
    Connection, Latencies, Members, Outcome, PreparedRequest, Protocol, Report, anonymous_client, latencies,
    plain,
};
use super::load::{self, FILL_CLIENTS};
use super::workload;
use crate::args::RouteBenchArgs;
use crate::error::CommandError;

/// The path at which the two services answer with different statuses. At other paths, such as that of the
/// health check, both answer 200.
const WHO_PATH: &str = "/who";
const OLD: u16 = 200;
const NEW: u16 = 202;

const OLD_WEIGHT: i64 = 10_000;
const NEW_WEIGHT: i64 = 1;
/// Long, because the nodes get no heartbeats.
const TTL_SECONDS: i64 = 86_400;
/// After this many answers of `new` in a row, the gateway has applied the change. By chance this would happen
/// with a probability of 10000 to the power of -20.
const ANSWERS_TO_SETTLE: u32 = 20;
/// The time limit for a gateway to learn of the services, and to apply a change.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The pause after an answer that neither service gave.
const PAUSE: Duration = Duration::from_millis(20);

pub(super) async fn run(
    bench: &Bench<'_>,
    members: &Members<'_>,
    load: RouteBenchArgs,
) -> Result<Report, CommandError> {
    LocalSet::new().run_until(measure(bench, members, load)).await
}

async fn measure(
    bench: &Bench<'_>,
    members: &Members<'_>,
    load: RouteBenchArgs,
) -> Result<Report, CommandError> {
    // Dropping the set stops the services.
    let mut services = JoinSet::new();
    let old = register(bench, serve(OLD, &mut services).await?, OLD_WEIGHT).await?;
    register(bench, serve(NEW, &mut services).await?, NEW_WEIGHT).await?;
    fill(bench, load.nodes).await?;

    let mut probes: Vec<GatewayProbe> =
        load.gateways.iter().flatten().map(GatewayProbe::new).collect::<Result<_, _>>()?;
    // Gateways are still busy with the nodes that were just registered, so the first change counts
    // separately.
    let mut burst = Results::new()?;
    change_and_restore(bench, &old, &mut probes, &mut burst).await?;

    let before = members.usage().await;
    let began = Instant::now();
    let mut results = Results { failed: burst.failed, ..Results::new()? };
    for _ in 0..load.changes {
        change_and_restore(bench, &old, &mut probes, &mut results).await?;
    }
    let elapsed = began.elapsed();
    let usage = members.usage().await.since(&before);
    let mut report = Report::new(
        "route",
        u64::from(load.changes),
        elapsed,
        "from the acknowledgement to the last request by the old weights",
        &results.latencies,
        &usage,
        results.failed,
    );
    report.setting = BTreeMap::from([
        ("gateways", probes.len() as u64),
        ("nodes", u64::from(load.nodes) + 2),
        ("changes", u64::from(load.changes)),
    ]);
    report.also = BTreeMap::from([
        ("ms_of_the_slowest_gateway_just_after_all_nodes_came", burst.latencies.max() as f64 / 1_000.0),
        ("requests", results.requests as f64),
        ("routed_anew_before_the_acknowledgement", results.at_once as f64),
    ]);
    Ok(report)
}

/// The results of all changes.
struct Results {
    latencies: Latencies,
    /// The number of times that a gateway applied a change before its acknowledgement.
    at_once: u64,
    requests: u64,
    failed: BTreeMap<String, u64>,
}

impl Results {
    fn new() -> Result<Self, CommandError> {
        Ok(Self { latencies: latencies()?, at_once: 0, requests: 0, failed: BTreeMap::new() })
    }
}

/// Sets the weight of `old` to 0 while all gateways get requests, then restores the weight.
async fn change_and_restore(
    bench: &Bench<'_>,
    old: &NodeAddress,
    probes: &mut [GatewayProbe],
    results: &mut Results,
) -> Result<(), CommandError> {
    for probe in &mut *probes {
        probe.wait_for_old_service().await?;
    }

    let is_acknowledged = Cell::new(false);
    let change = async {
        set_weight(bench, old, 0).await?;
        is_acknowledged.set(true);
        Ok::<_, CommandError>(Instant::now())
    };
    let asking = join_all(probes.iter_mut().map(|probe| probe.ask(&is_acknowledged)));
    let (at, by_gateway) = try_join(change, async { Ok(asking.await) }).await?;

    for answers in by_gateway {
        let late = answers.last_by_old.map_or(Duration::ZERO, |sent| sent.saturating_duration_since(at));
        results.requests += answers.requests;
        results.at_once += u64::from(late.is_zero());
        results.latencies.saturating_record(u64::try_from(late.as_micros()).unwrap_or(u64::MAX));
        for reason in answers.failed {
            *results.failed.entry(reason).or_default() += 1;
        }
    }
    set_weight(bench, old, OLD_WEIGHT).await
}

/// The connection to one gateway.
struct GatewayProbe {
    gateway: Endpoint,
    connection: Connection,
    request: PreparedRequest,
}

/// The answers of one gateway during one change.
#[derive(Default)]
struct GatewayAnswers {
    /// The time when the last request was sent that `old` answered.
    last_by_old: Option<Instant>,
    requests: u64,
    failed: Vec<String>,
}

impl GatewayProbe {
    fn new(gateway: &Endpoint) -> Result<Self, CommandError> {
        let request = plain(gateway, WHO_PATH, None)?;
        let connection =
            Connection::new(&anonymous_client(std::slice::from_ref(gateway))?, gateway, Protocol::Http1);
        Ok(Self { gateway: gateway.clone(), connection, request })
    }

    /// Waits until the gateway routes to `old`.
    async fn wait_for_old_service(&mut self) -> Result<(), CommandError> {
        let asking = async {
            while self.connection.send(self.request.clone()).await != Outcome::Answered(OLD) {
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::time::timeout(TIMEOUT, asking).await.map_err(|_| {
            CommandError::Unavailable(format!(
                "{} does not route to the nodes of the benchmark; it must serve the namespace given by --ns",
                self.gateway
            ))
        })
    }

    /// Sends requests until the gateway has applied the change.
    async fn ask(&mut self, is_acknowledged: &Cell<bool>) -> GatewayAnswers {
        let mut answers = GatewayAnswers::default();
        let asking = async {
            let mut in_a_row = 0;
            while in_a_row < ANSWERS_TO_SETTLE {
                let sent = Instant::now();
                let outcome = self.connection.send(self.request.clone()).await;
                answers.requests += 1;
                match outcome {
                    Outcome::Answered(OLD) => {
                        answers.last_by_old = Some(sent);
                        in_a_row = 0;
                    }
                    Outcome::Answered(NEW) => in_a_row += u32::from(is_acknowledged.get()),
                    Outcome::Answered(status) => {
                        answers.failed.push(format!("HTTP {status} from a gateway"));
                    }
                    Outcome::Grpc(status) => {
                        answers.failed.push(format!("a gateway: gRPC status {status}"));
                    }
                    Outcome::Broken(reason) => answers.failed.push(format!("a gateway: {reason}")),
                }
                if matches!(outcome, Outcome::Broken(_) | Outcome::Answered(400..)) {
                    tokio::time::sleep(PAUSE).await;
                }
            }
        };
        let settled = tokio::time::timeout(TIMEOUT, asking).await;
        if settled.is_err() {
            answers.failed.push(format!("a gateway did not apply the change within {} s", TIMEOUT.as_secs()));
        }
        answers
    }
}

/// Starts a service that identifies itself by the status of its answers, and returns its port.
async fn serve(who: u16, services: &mut JoinSet<()>) -> Result<u16, CommandError> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let answer = move |request: Request<Incoming>| async move {
        let mut response = Response::new(Empty::<Bytes>::new());
        if request.uri().path() == WHO_PATH
            && let Ok(status) = who.try_into()
        {
            *response.status_mut() = status;
        }
        Ok::<_, Infallible>(response)
    };
    services.spawn_local(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = stream.set_nodelay(true);
            let http = hyper::server::conn::http1::Builder::new();
            let connection = http.serve_connection(TokioIo::new(stream), service_fn(answer));
            tokio::task::spawn_local(async move {
                // Gateways may close connections at any time.
                let _ = connection.await;
            });
        }
    });
    Ok(port)
}

async fn register(bench: &Bench<'_>, port: u16, weight: i64) -> Result<NodeAddress, CommandError> {
    let invalid = |Invalid(why)| CommandError::Other(why);
    let host: Host = "127.0.0.1".parse().map_err(invalid)?;
    let address =
        NodeAddress { ns: bench.ns.clone(), host, port: i64::from(port).try_into().map_err(invalid)? };
    bench.client.register(&registration(address.clone(), weight)?).await?;
    Ok(address)
}

fn registration(address: NodeAddress, weight: i64) -> Result<NodeRegister, CommandError> {
    let invalid = |Invalid(why)| CommandError::Other(why);
    let NodeAddress { ns, host, port } = address;
    Ok(NodeRegister {
        weight: Weight::try_from(weight).map_err(invalid)?,
        ttl_seconds: Some(TTL_SECONDS.try_into().map_err(invalid)?),
        ..NodeRegister::new(ns, host, port)
    })
}

/// Registers nodes that get no requests.
async fn fill(bench: &Bench<'_>, nodes: u32) -> Result<(), CommandError> {
    let ns = bench.ns.clone();
    let registration = move |n| registration(workload::refusing_address(&ns, n)?, 0);
    load::fill(bench, nodes, FILL_CLIENTS, registration).await?.all_registered(u64::from(nodes))
}

async fn set_weight(bench: &Bench<'_>, node: &NodeAddress, weight: i64) -> Result<(), CommandError> {
    let weight = weight.try_into().map_err(|Invalid(why)| CommandError::Other(why))?;
    let NodeAddress { ns, host, port } = node.clone();
    bench.client.set_weight(&NodeWeight::new(ns, host, port, Some(weight))).await?;
    Ok(())
}
