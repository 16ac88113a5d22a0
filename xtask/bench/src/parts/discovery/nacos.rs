//! Measures one member with many Nacos clients: its memory, and how soon subscribers get a change.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use kenger_grpc::{Channel, frame, request};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{WithAdapters, grpc_address};
use crate::Plan;
use crate::clock::now;
use crate::cluster::Cluster;
use crate::lab::{Lab, TOKEN};
use crate::load::{median, quantile};
use crate::protobuf::field;
use crate::saturation::cpu_ns;
use crate::table::Row;
use crate::usage::resident_mb;

/// Each client registers one instance, and subscribes to one service of this size.
const SERVICE_SIZE: usize = 100;
/// The service that all clients subscribe to, in the second measurement.
const SHARED_SERVICE: &str = "shared";
const SHARED_CHANGES: usize = 10;
const SETUP_CONCURRENCY: usize = 64;
/// As the Java client.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const PUSH_LIMIT: Duration = Duration::from_secs(30);

/// A push, with the time of its arrival.
type Push = (Instant, Vec<u8>);
type Error = Box<dyn std::error::Error + Send + Sync>;

pub(crate) fn run(lab: &Lab, plan: &Plan) -> Result<Vec<Row>, String> {
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE).map_err(|error| error.to_string())?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max).map_err(|error| error.to_string())?;
    let lab = lab.nested("nacos", &lab.kenger)?;
    let members = Cluster::<WithAdapters>::start(&lab)?;
    let follower = (members.leader().ok_or("no leader")? + 1) % members.pids().len();

    let member = |place: usize| (grpc_address(members.servers()[place].address), members.pids()[place]);
    let mut rows = block_on(measure(member(follower), plan))?;
    rows.push(block_on(empty_connections(member((follower + 1) % members.pids().len()), plan))?);
    Ok(rows)
}

/// Makes a load for [`crate::training`]: all clients subscribe to one service, and a few of them keep changing it.
pub(crate) fn train(address: SocketAddr) -> Result<(), String> {
    block_on(async {
        let (sender, mut pushes) = mpsc::unbounded_channel();
        let clients = concurrently(400, |number| Client::connect(address, number, sender.clone())).await?;
        for client in &clients {
            client.subscribe(SHARED_SERVICE).await?;
        }
        for (change, client) in clients[..15].iter().cycle().take(60).enumerate() {
            client.change(SHARED_SERVICE, change, clients.len(), &mut pushes).await?;
            concurrently(clients.len(), |number| clients[number].clone().check_health()).await?;
        }
        Ok(())
    })
}

/// The clients end with their runtime.
fn block_on<T>(measuring: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    runtime()?.block_on(measuring).map_err(|error| error.to_string())
}

fn runtime() -> Result<Runtime, String> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())
}

/// Measures the memory of connections and their sessions, without instances or subscriptions.
async fn empty_connections((address, pid): (SocketAddr, u32), plan: &Plan) -> Result<Row, Error> {
    let count = plan.idle_connections;
    let before_mb = resident_mb(pid)?;
    let connect = |number| async move {
        let client = Client::open(address, number).await?;
        client.call("ServerCheckRequest", json!({})).await.map(|()| client)
    };
    let _clients = concurrently(count, connect).await?;

    let row = Row::new("Nacos, memory with empty connections", format!("{:.0} MB", resident_mb(pid)?));
    Ok(row.conditions(format!(
        "{count} connections to the other follower, each after one call; {before_mb:.0} MB before"
    )))
}

async fn measure((address, pid): (SocketAddr, u32), plan: &Plan) -> Result<Vec<Row>, Error> {
    let count = plan.idle_connections;
    let (sender, mut pushes) = mpsc::unbounded_channel();
    let clients = concurrently(count, |number| {
        let pushes = sender.clone();
        async move {
            let client = Client::connect(address, number, pushes).await?;
            client.register(&client.service(), "none").await.map(|()| client)
        }
    });
    let clients = clients.await?;
    let subscribe = |service: fn(&Client) -> String| {
        let clients = &clients;
        concurrently(count, move |number| {
            let client = clients[number].clone();
            async move { client.subscribe(&service(&client)).await }
        })
    };
    subscribe(Client::service).await?;

    let before_ns = cpu_ns(pid)?;
    sleep(HEALTH_CHECK_INTERVAL).await;
    let idle_cores = cpu_ns(pid)?.saturating_sub(before_ns) as f64 / HEALTH_CHECK_INTERVAL.as_nanos() as f64;

    let mut latencies = Vec::new();
    for change in 0..plan.route_changes as usize {
        let client = &clients[change * SERVICE_SIZE % count];
        latencies.extend(client.change(&client.service(), change, SERVICE_SIZE, &mut pushes).await?);
    }
    subscribe(|_| SHARED_SERVICE.to_owned()).await?;
    let mut shared = Vec::new();
    for change in 0..SHARED_CHANGES {
        shared.extend(clients[0].change(SHARED_SERVICE, change, count, &mut pushes).await?);
    }

    let describe = |ms: &[f64]| {
        format!("p50 {:.0} ms, p99 {:.0} ms", median(ms.iter().copied()), quantile(ms.iter().copied(), 0.99))
    };
    let conditions =
        format!("{count} gRPC connections to one follower, each with one instance and health checks");
    Ok(vec![
        Row::new("Nacos, memory of the member", format!("{:.0} MB", resident_mb(pid)?))
            .cpu(format!("{idle_cores:.2} cores without changes"))
            .conditions(format!("{conditions}; after all changes")),
        Row::new("Nacos, request to push", describe(&latencies)).conditions(format!(
            "{} changes of services with {SERVICE_SIZE} instances and subscribers",
            plan.route_changes
        )),
        Row::new("Nacos, request to push, all subscribe", describe(&shared)).conditions(format!(
            "{SHARED_CHANGES} changes of a service with one instance and {count} subscribers"
        )),
    ])
}

/// Runs a task for each number, and returns the results in that order.
async fn concurrently<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
    count: usize,
    task: impl Fn(usize) -> F,
) -> Result<Vec<T>, Error> {
    let mut results = Vec::new();
    for first in (0..count).step_by(SETUP_CONCURRENCY) {
        let mut tasks = JoinSet::new();
        for number in first..count.min(first + SETUP_CONCURRENCY) {
            let running = task(number);
            tasks.spawn(async move { (number, running.await) });
        }
        results.extend(tasks.join_all().await);
    }
    results.sort_by_key(|(number, _)| *number);
    results.into_iter().map(|(_, result)| result).collect()
}

/// One connection, for callers without a runtime.
pub(crate) struct BlockingClient {
    client: Client,
    runtime: Runtime,
}

impl BlockingClient {
    pub(crate) fn connect(address: SocketAddr) -> Result<Self, String> {
        let runtime = runtime()?;
        let client = runtime.block_on(Client::connect(address, 0, mpsc::unbounded_channel().0));
        Ok(Self { client: client.map_err(|error| error.to_string())?, runtime })
    }

    pub(crate) fn call(&self, kind: &str, body: Value) -> Result<(), String> {
        self.runtime.block_on(self.client.call(kind, body)).map_err(|error| format!("{kind}: {error}"))
    }
}

#[derive(Clone)]
struct Client {
    channel: Channel,
    origin: String,
    number: usize,
}

impl Client {
    async fn open(address: SocketAddr, number: usize) -> Result<Self, Error> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { channel: Channel::open(stream).await?, origin: format!("http://{address}"), number })
    }

    async fn connect(
        address: SocketAddr,
        number: usize,
        pushes: mpsc::UnboundedSender<Push>,
    ) -> Result<Self, Error> {
        let client = Self::open(address, number).await?;

        let setup = payload("ConnectionSetupRequest", &json!({}));
        let mut call = client
            .channel
            .stream(request(&client.origin, "BiRequestStream/requestBiStream", &setup)?)
            .await?;
        let acknowledgement = frame(&payload("NotifySubscriberResponse", &json!({"resultCode": 200})));
        tokio::spawn(async move {
            let mut push = Vec::new();
            while call.receive(|piece| push.extend_from_slice(piece)).await.is_ok()
                && pushes.send((now(), std::mem::take(&mut push))).is_ok()
                && call.send(acknowledgement.clone()).is_ok()
            {}
        });

        let checking = client.clone();
        tokio::spawn(async move {
            sleep(HEALTH_CHECK_INTERVAL.mul_f64((number % 97) as f64 / 97.0)).await;
            while checking.clone().check_health().await.is_ok() {
                sleep(HEALTH_CHECK_INTERVAL).await;
            }
        });
        Ok(client)
    }

    fn service(&self) -> String {
        format!("s{}", self.number / SERVICE_SIZE)
    }

    async fn call(&self, kind: &str, body: Value) -> Result<(), Error> {
        let request = request(&self.origin, "Request/request", &payload(kind, &body))?;
        let mut response = Vec::new();
        self.channel.unary(request, |piece| response.extend_from_slice(piece)).await?;
        match contains(&response, r#""resultCode":200"#) {
            true => Ok(()),
            false => Err(String::from_utf8_lossy(&response).into()),
        }
    }

    async fn check_health(self) -> Result<(), Error> {
        self.call("HealthCheckRequest", json!({})).await
    }

    async fn subscribe(&self, service: &str) -> Result<(), Error> {
        self.call("SubscribeServiceRequest", json!({"serviceName": service, "subscribe": true})).await
    }

    async fn register(&self, service: &str, mark: &str) -> Result<(), Error> {
        let instance =
            json!({"ip": "127.1.0.1", "port": 1 + self.number, "metadata": {"version": "v1", "mark": mark}});
        self.call(
            "InstanceRequest",
            json!({"serviceName": service, "type": "registerInstance", "instance": instance}),
        )
        .await
    }

    /// Changes this client's instance. Returns the milliseconds from the request until each subscriber has the change.
    async fn change(
        &self,
        service: &str,
        change: usize,
        subscribers: usize,
        pushes: &mut mpsc::UnboundedReceiver<Push>,
    ) -> Result<Vec<f64>, Error> {
        let mark = format!("{service}-change-{change}-");
        let sent = now();
        self.register(service, &mark).await?;

        let mut latencies = Vec::new();
        while latencies.len() < subscribers {
            let (arrived, push) =
                timeout(PUSH_LIMIT, pushes.recv()).await?.ok_or("all clients have ended")?;
            latencies.extend(contains(&push, &mark).then(|| (arrived - sent).as_secs_f64() * 1_000.0));
        }
        Ok(latencies)
    }
}

fn payload(kind: &str, body: &Value) -> Vec<u8> {
    let token = [field(1, "accessToken"), field(2, TOKEN)].concat();
    let metadata = [field(3, kind), field(7, token)].concat();
    [field(2, metadata), field(3, field(2, body.to_string()))].concat()
}

fn contains(message: &[u8], text: &str) -> bool {
    memchr::memmem::find(message, text.as_bytes()).is_some()
}
