//! Services and subscribers that use the real Rust SDK over the simulated network.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use jepsen_tests::actors::Clients;
use jepsen_tests::harness;
use jepsen_tests::history::{Replica, StateRecord};
use kenger_sdk::{
    BoxFuture, Chunks, Client, KeepOptions, Registration, RegistrationPhase, RegistrationStatus, Transport,
    TransportError, TransportResponse, WatchEvent, WatchOptions,
};
use kenger_types::api::NodeRegister;
use kenger_types::{Node, NodeStatus};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::recording::RecordingTransport;
use crate::cluster;

const SUBSCRIBERS: u64 = 2;
const NAMESPACE: &str = "sdk";
/// Services that stay registered until the end.
const STAYING: u16 = 2;
/// Services that deregister before the final states are read.
const LEAVING: u16 = 1;
/// Each service must be registered within this time after all members are ready. The SDK needs it to retry and to find a
/// member that answers.
const REGISTERED_LIMIT: Duration = Duration::from_secs(20);
/// Each subscriber must have the final state within this time. It may have to give up a silent stream first.
const FOLLOW_LIMIT: Duration = Duration::from_secs(40);
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The timeout of a call, including all members that it tries. The SDK's default of 10 s is longer than the time to
/// live of nodes here.
const CALL_LIMIT: Duration = Duration::from_millis(1_500);

/// The transport of subscribers.
struct SimTransport;

impl Transport for SimTransport {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<TransportResponse, TransportError>> {
        Box::pin(async {
            let arriving = cluster::send(request).await.map_err(|failed| match failed {
                harness::TransportError::NotConnected => {
                    TransportError::NotConnected("no connection".to_owned())
                }
                harness::TransportError::Lost(reason) => TransportError::Lost(reason),
            })?;
            let status = StatusCode::from_u16(arriving.status).expect("hyper has read a status");
            Ok(TransportResponse { status, headers: arriving.headers, body: Box::new(Body(arriving.body)) })
        })
    }
}

struct Body(Box<dyn harness::Chunks>);

impl Chunks for Body {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        Box::pin(async { self.0.next().await.transpose().map_err(TransportError::Lost) })
    }
}

pub(super) struct SdkUsers {
    subscribers: Vec<(Arc<Mutex<Subscriber>>, JoinHandle<()>)>,
    services: Vec<Service>,
}

/// A service whose node the SDK keeps registered.
struct Service {
    port: u16,
    is_leaving: bool,
    registration: Registration,
    ttl: Duration,
}

/// The state that a subscriber has built from the feed.
#[derive(Default)]
struct Subscriber {
    replica: Replica,
    /// The first event that does not fit.
    problem: Option<String>,
}

impl SdkUsers {
    /// Starts all clients, each with the members in another order.
    pub(super) fn start(clients: &Clients, rng: &mut fastrand::Rng) -> Self {
        let addresses: Vec<_> = clients.apis.iter().map(|api| api.url.clone()).collect();
        let mut client = |transport: Arc<dyn Transport>| {
            let mut addresses = addresses.clone();
            rng.shuffle(&mut addresses);
            let client = Client::builder().endpoints(addresses).timeout(CALL_LIMIT);
            let client = client.transport(transport).build();
            (client.expect("addresses of members"), rng.u64(..))
        };
        let subscribers = (0..SUBSCRIBERS).map(|_| {
            let (client, seed) = client(Arc::new(SimTransport));
            let subscriber: Arc<Mutex<Subscriber>> = Arc::default();
            let task = tokio::spawn(follow(client, seed, Arc::clone(&subscriber)));
            (subscriber, task)
        });
        let subscribers = subscribers.collect();
        let services = (1..=STAYING + LEAVING).map(|port| {
            let (client, seed) = client(RecordingTransport::new(clients));
            // The checkers do not know draining nodes.
            let drain_timeout = Duration::ZERO;
            let options = KeepOptions { seed: Some(seed), drain_timeout, ..KeepOptions::default() };
            let registration = client.register_and_keep(node(port), options);
            let ttl = Duration::from_micros(clients.timers.node_ttl);
            Service { port, is_leaving: port > STAYING, registration, ttl }
        });
        let services = services.collect();
        Self { subscribers, services }
    }

    /// Waits until each service is registered, and stops the leaving ones. Returns the problems.
    pub(super) async fn settle(&mut self) -> Vec<String> {
        let mut problems = Vec::new();
        for service in &self.services {
            let mut status = service.registration.status();
            if timeout(REGISTERED_LIMIT, status.wait_for(|status| service.is_registered(status)))
                .await
                .is_err()
            {
                let status = status.borrow().clone();
                problems.push(format!(
                    "{REGISTERED_LIMIT:?} after all members were ready service {} was not registered: {status:?}",
                    service.port
                ));
            }
        }
        let (leaving, staying) = std::mem::take(&mut self.services).into_iter().partition(|it| it.is_leaving);
        self.services = staying;
        for Service { port, registration, .. } in leaving as Vec<_> {
            let left = registration.stop().await;
            problems.extend(left.err().map(|error| format!("service {port} could not deregister: {error}")));
        }
        problems
    }

    /// Compares all clients with the final state of the members, and stops them. Returns the problems.
    pub(super) async fn end(self, last: &StateRecord) -> Vec<String> {
        let mut problems: Vec<_> = self.services.iter().filter_map(|service| service.problem(last)).collect();
        let expected = Replica::of(last.revision, &last.namespaces, &last.nodes);
        for (number, (subscriber, task)) in self.subscribers.into_iter().enumerate() {
            let up_to_date = async {
                while !has_revision(&subscriber, last.revision) {
                    sleep(POLL_EVERY).await;
                }
            };
            let in_time = timeout(FOLLOW_LIMIT, up_to_date).await.is_ok();
            task.abort();
            let subscriber = subscriber.lock();
            let problem = subscriber.problem.clone().or_else(|| {
                // A subscriber may already have a change that came after the final state.
                let is_ahead = subscriber.replica.revision > last.revision;
                let differs = subscriber.replica.difference(&expected);
                if in_time {
                    differs.filter(|_| !is_ahead)
                } else {
                    Some("it did not receive the final state in time".to_owned())
                }
            });
            problems.extend(problem.map(|problem| format!("subscriber {number}: {problem}")));
        }
        problems
    }
}

impl Service {
    /// Returns whether the registry confirmed the node within its time to live.
    fn is_registered(&self, status: &RegistrationStatus) -> bool {
        let is_recent = |at: Instant| at.elapsed() < self.ttl;
        status.phase == RegistrationPhase::Registered && status.confirmed_at.is_some_and(is_recent)
    }

    /// At the end the node must be online, because the service has run without a fault for a while.
    fn problem(&self, last: &StateRecord) -> Option<String> {
        let is_it = |node: &&Node| node.ns.as_str() == NAMESPACE && node.port.get() == self.port;
        match last.nodes.iter().find(is_it) {
            Some(node) if node.status == NodeStatus::Online => None,
            other => Some(format!("at the end service {} is running, and its node is {other:?}", self.port)),
        }
    }
}

fn node(port: u16) -> NodeRegister {
    NodeRegister::new(
        NAMESPACE.parse().expect("a name"),
        "service".parse().expect("a host"),
        i64::from(port).try_into().expect("a port"),
    )
}

fn has_revision(subscriber: &Mutex<Subscriber>, revision: u64) -> bool {
    let subscriber = subscriber.lock();
    subscriber.problem.is_some() || subscriber.replica.revision >= revision
}

/// Applies the leader's feed, like a gateway.
async fn follow(client: Client, seed: u64, subscriber: Arc<Mutex<Subscriber>>) {
    let options =
        WatchOptions { from_leader: true, stale: true, seed: Some(seed), ..WatchOptions::default() };
    let mut watch = client.watch(options).expect("no filter is too long");
    loop {
        let event = watch.next().await;
        let mut subscriber = subscriber.lock();
        match event {
            WatchEvent::Snapshot(snapshot) => {
                if snapshot.revision.0 < subscriber.replica.revision {
                    let (then, now) = (subscriber.replica.revision, snapshot.revision);
                    subscriber
                        .problem
                        .get_or_insert(format!("a snapshot went back from revision {then} to {now}"));
                }
                subscriber.replica.replace(snapshot);
            }
            WatchEvent::Change(change) => {
                if let Err(problem) = subscriber.replica.apply(change) {
                    subscriber.problem.get_or_insert(problem);
                }
            }
            WatchEvent::Connected(_)
            | WatchEvent::ClusterReplaced { .. }
            | WatchEvent::Bookmark(_)
            | WatchEvent::Disconnected(_) => {}
        }
    }
}
