//! Starts and stops the parts of a gateway. All addresses are bound before anything is started.

use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kenger_sdk::Client;
use kenger_types::{GatewayName, ProcessId};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::admin::{self, Admin, AdminLimits};
use crate::admin::{ListenerLabels, RegistryApi, Sources};
use crate::config::{Config, RegistryConfig};
use crate::dial::Dialer;
use crate::discovery::{self, FeedStatus, cache};
use crate::error::RunError;
use crate::health::{self, HealthCounters, SyntheticChecks};
use crate::open_files;
use crate::proxy::{Storage, WorkerCounters, WorkerSetup};
use crate::report::Reporter;
use crate::request_rate::RequestRates;
use crate::routing::Router;
use crate::sockets::{Offer, Sockets, distribute};

/// Longest wait for the registry before the first request is accepted from inherited sockets.
const REGISTRY_WAIT_MAX: Duration = Duration::from_secs(10);

/// Longest wait for the first health checks before this process replaces another one.
const CHECKS_WAIT_MAX: Duration = Duration::from_secs(10);
const CHECKS_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The reason why a gateway has ended without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It was shut down.
    Stopped,
    /// Another process has taken over its sockets.
    Replaced,
}

/// A running gateway.
#[derive(Debug)]
pub struct Gateway {
    listeners: Vec<SocketAddr>,
    admin: SocketAddr,
    /// When cancelled, the workers accept no more connections.
    stop: CancellationToken,
    /// Makes the workers close all connections when it is cancelled.
    close: CancellationToken,
    /// See [`ProxyConfig::shutdown_grace`](crate::config::ProxyConfig::shutdown_grace).
    shutdown_grace: Duration,
    /// When cancelled, the admin API ends, because another process serves it at the same address.
    stop_admin: CancellationToken,
    workers: JoinSet<()>,
    /// Discovery, health checks, cache and admin API. A task returns its name if it ends.
    tasks: JoinSet<&'static str>,
    /// Owns the listening sockets. Ends when another process has taken them over.
    offer: JoinHandle<()>,
    reporter: Arc<Reporter>,
    /// The task that writes the cache, and the token that makes it write for the last time.
    cache: Option<(AbortHandle, CancellationToken)>,
}

/// Runs a gateway until `shutdown`, or until another process replaces it: then cancels `replaced`. Then finishes its requests.
///
/// # Errors
/// The gateway cannot be started, or one of its parts has failed.
pub async fn run(
    config: Config,
    shutdown: impl Future<Output = ()>,
    replaced: CancellationToken,
) -> Result<Outcome, RunError> {
    let mut shutdown = pin!(shutdown);
    let gateway = tokio::select! {
        gateway = Gateway::start(config) => gateway?,
        () = &mut shutdown => return Ok(Outcome::Stopped),
    };
    gateway.run(shutdown, replaced).await
}

impl Gateway {
    /// Binds all addresses or takes them over from a running gateway, loads the cache, and begins to serve.
    ///
    /// Discovery, health checks and the admin API run in the current runtime; the workers have their own.
    ///
    /// # Errors
    /// An address is in use, the settings for the registry are not valid, or the system refuses a thread.
    pub async fn start(mut config: Config) -> Result<Self, RunError> {
        let started = Instant::now();
        let client = client(&config.registry)?;
        let (sockets, predecessor) = Sockets::acquire(&config).await?;
        let reserved_files = open_files::limit_connections(&mut config);
        let listeners = sockets.addresses();
        let admin_listener = sockets.admin.try_clone().map_err(RunError::Worker)?;
        let admin = admin_listener.local_addr().map_err(RunError::Worker)?;

        let sources = sources(&config, &listeners);
        let (router, feed) = (Arc::clone(&sources.router), Arc::clone(&sources.feed));
        let registry_changed = router.registry_changed();
        let own = listeners.iter().copied().chain([admin]).collect();
        let dialer = Arc::new(Dialer::new(own, config.node_networks.clone()));
        let reporter = Arc::new(Reporter {
            rates: RequestRates::default(),
            client: client.clone(),
            process: ProcessId(fastrand::u128(..)),
            name: config.name.clone().unwrap_or_else(|| default_name(admin)),
            started,
            router: Arc::clone(&router),
            feed: Arc::clone(&feed),
        });
        let mut tasks = spawn_tasks(&reporter, &sources, &dialer);
        if sockets.are_inherited && !knows_registry(&router).await {
            if predecessor.is_some() {
                return Err(RunError::NotReplaced(
                    "no member has sent the nodes, and there is no cache; the log says why",
                ));
            }
            tracing::warn!("accepting connections although the nodes are not known yet");
        }
        if predecessor.is_some() {
            wait_for_checks(&router).await;
            if dialer.is_name_server_down() {
                return Err(RunError::NotReplaced(
                    "the name server does not respond, so that nodes have no address",
                ));
            }
        }

        let (close, stop_admin) = (CancellationToken::new(), CancellationToken::new());
        let stop = close.child_token();
        let shutdown_grace = config.proxy.shutdown_grace;
        // If an error follows, the threads of the workers must not continue.
        let close_on_error = close.clone().drop_guard();
        let mut workers = JoinSet::new();
        for setup in setups(&config, &sockets, &sources, &dialer, [&stop, &close])? {
            workers.spawn(setup.start().map_err(RunError::Worker)?);
        }
        spawn_synthetic_checks(&mut tasks, &config, &router, &dialer, &stop);
        let cache_file = config.cache_file.clone();
        let shutdown = stop_admin.clone().cancelled_owned();
        let admin_listener = tokio::net::TcpListener::from_std(admin_listener).map_err(RunError::Worker)?;
        let limits = AdminLimits::new(reserved_files);
        let registry = RegistryApi::new(client, Arc::clone(&feed), admin, limits.registry_requests_max);
        let api = Arc::new(Admin { config, sources, registry, limits, stop: stop.clone() });
        spawn(&mut tasks, "the admin API", admin::serve(api, admin_listener, shutdown));
        if let Some(predecessor) = predecessor {
            predecessor.replace().await;
            tracing::info!("this process has replaced the gateway that listened here");
            if let Some(file) = &cache_file {
                discovery::load_local_stops(file.clone(), &router).await;
            }
        }
        // Not earlier, because the old gateway writes the same file until it is replaced.
        let cache = cache_file.map(|path| {
            let (router, feed) = (Arc::clone(&router), Arc::clone(&feed));
            let last_write = CancellationToken::new();
            let writing = cache::write_on_change(path, registry_changed, router, feed, last_write.clone());
            (spawn(&mut tasks, "the cache", writing), last_write)
        });
        // Not earlier either: the registry takes the first report of a process as the end of the one before.
        let (judging, reporting) = (Arc::clone(&reporter), Arc::clone(&reporter));
        spawn(&mut tasks, "the judgement of rollouts", async move { judging.judge_rollouts().await });
        spawn(&mut tasks, "the request rates", Arc::clone(&reporter).sample_rates());
        spawn(&mut tasks, "the reports", async move { reporting.run().await });
        let offer = tokio::spawn(offer(admin, sockets));
        close_on_error.disarm();
        Ok(Self {
            listeners,
            admin,
            stop,
            close,
            shutdown_grace,
            stop_admin,
            workers,
            tasks,
            offer,
            reporter,
            cache,
        })
    }

    /// Returns the addresses of the listeners, in the order of the configuration.
    pub fn listeners(&self) -> &[SocketAddr] {
        &self.listeners
    }

    /// Returns the address of the admin API.
    pub fn admin(&self) -> SocketAddr {
        self.admin
    }

    /// Runs until `shutdown`, or until another process replaces this one. Then finishes its requests.
    ///
    /// # Errors
    /// A part has failed.
    pub async fn run(
        mut self,
        shutdown: impl Future<Output = ()>,
        replaced: CancellationToken,
    ) -> Result<Outcome, RunError> {
        let mut shutdown = pin!(shutdown);
        let outcome = tokio::select! {
            () = &mut shutdown => Ok(Outcome::Stopped),
            _ = &mut self.offer => Ok(Outcome::Replaced),
            Some(_) = self.workers.join_next() => Err(RunError::Ended("a worker")),
            Some(ended) = self.tasks.join_next() => {
                Err(RunError::Ended(ended.unwrap_or("a task that panicked")))
            }
        };
        if matches!(outcome, Ok(Outcome::Replaced)) {
            tracing::info!("another process now accepts the connections; finishing the remaining requests");
            replaced.cancel();
            self.stop_admin.cancel();
            // The registry learns that this process is still there, with its last requests.
            self.reporter.feed.report_wanted.notify_one();
            self.finish(shutdown).await;
        } else {
            self.shutdown().await;
        }
        outcome
    }

    /// Stops listening, gives the requests in progress the configured time to finish, and closes all
    /// connections. Writes the cache, unless another process has taken over.
    pub async fn shutdown(self) {
        self.finish(std::future::ready(())).await;
    }

    /// As [`Gateway::shutdown`], but the time begins with `shutdown`. Before that, the requests take as long as they need.
    async fn finish(mut self, shutdown: impl Future<Output = ()>) {
        if self.offer.is_finished() {
            // Another process has taken over, and now writes the same cache file.
            if let Some((writing, _)) = self.cache.take() {
                writing.abort();
            }
        } else {
            // This closes the sockets. Otherwise new connections would wait in their queues.
            self.offer.abort();
            let _ = (&mut self.offer).await;
        }
        self.stop.cancel();
        let finished = async { while self.workers.join_next().await.is_some() {} };
        let limit = async {
            shutdown.await;
            tokio::time::sleep(self.shutdown_grace).await;
            self.close.cancel();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = finished => {}
            () = limit => {}
        }
        if let Some((writing, last_write)) = &self.cache {
            last_write.cancel();
            while !writing.is_finished() && self.tasks.join_next().await.is_some() {}
        }
        self.tasks.shutdown().await;
        self.reporter.stopped().await;
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.offer.abort();
        self.close.cancel();
    }
}

/// Spawns a task that runs as long as the gateway.
fn spawn(
    tasks: &mut JoinSet<&'static str>,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) -> AbortHandle {
    tasks.spawn(async move {
        task.await;
        name
    })
}

fn default_name(admin: SocketAddr) -> GatewayName {
    let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    GatewayName::lossy(&format!("{}:{}", host.as_deref().unwrap_or("gateway"), admin.port()))
}

fn client(registry: &RegistryConfig) -> Result<Client, RunError> {
    let builder = Client::builder().endpoints(registry.endpoints.iter().cloned());
    Ok(builder.credentials(registry.credentials.clone()).build()?)
}

/// Offers the sockets to a new gateway. Returns when it has taken them over.
async fn offer(admin: SocketAddr, sockets: Sockets) {
    match Offer::new(admin) {
        Ok(offer) => offer.hand_over(sockets.into_all()).await,
        Err(error) => {
            tracing::warn!(%error, "another process cannot take over the sockets; a restart may refuse connections");
            drop(sockets);
            std::future::pending::<()>().await;
        }
    }
}

/// Creates the router, with the state from the cache if there is one, and the counters.
fn sources(config: &Config, listeners: &[SocketAddr]) -> Sources {
    let namespaces = config.listeners.iter().filter_map(|listener| listener.kind.namespace().cloned());
    let router = Arc::new(Router::new(namespaces, config.workers, config.health.clone()));
    let feed = Arc::new(FeedStatus::default());
    if let Some(file) = &config.cache_file {
        let files: Vec<&Path> =
            std::iter::once(file).chain(&config.cache_file_before).map(PathBuf::as_path).collect();
        discovery::load_cache(&files, &router, &feed);
    }
    let labels = listeners.iter().zip(&config.listeners).map(|(address, listener)| ListenerLabels {
        address: address.to_string(),
        namespace: listener.kind.namespace().cloned(),
    });
    Sources {
        listeners: labels.collect(),
        workers: (0..config.workers).map(|_| Arc::new(WorkerCounters::new(listeners.len()))).collect(),
        router,
        feed,
        health: Arc::new(HealthCounters::default()),
        storage: Arc::new(Storage::new(&config.proxy.buffer)),
    }
}

/// Waits until the nodes are known. Until then, requests would fail, and the old gateway can serve them.
async fn knows_registry(router: &Router) -> bool {
    let mut changes = router.registry_changed();
    let known = async { while router.position().is_none() && changes.changed().await.is_ok() {} };
    tokio::time::timeout(REGISTRY_WAIT_MAX, known).await.is_ok()
}

/// Waits until it is known which nodes can serve. Until then, the old gateway knows more.
async fn wait_for_checks(router: &Router) {
    let deadline = Instant::now() + CHECKS_WAIT_MAX;
    while !router.is_assessed() && Instant::now() < deadline {
        tokio::time::sleep(CHECKS_POLL_INTERVAL).await;
    }
}

fn setups(
    config: &Config,
    sockets: &Sockets,
    sources: &Sources,
    dialer: &Arc<Dialer>,
    [stop, close]: [&CancellationToken; 2],
) -> Result<Vec<WorkerSetup>, RunError> {
    let proxy = Arc::new(config.proxy.clone());
    let mut by_worker: Vec<Vec<_>> = sources.workers.iter().map(|_| Vec::new()).collect();
    for (listener, sockets) in config.listeners.iter().zip(&sockets.listeners) {
        let table = listener.kind.namespace().and_then(|namespace| sources.router.table(namespace));
        let sockets = distribute(sockets, config.workers).map_err(RunError::Worker)?;
        for (of_worker, sockets) in by_worker.iter_mut().zip(sockets) {
            of_worker.push((listener.clone(), table.cloned(), sockets));
        }
    }
    let setup = |(index, (listeners, counters)): (usize, (_, &Arc<WorkerCounters>))| WorkerSetup {
        index,
        config: Arc::clone(&proxy),
        dialer: Arc::clone(dialer),
        storage: Arc::clone(&sources.storage),
        listeners,
        endpoint_removed: sources.router.endpoint_removed(),
        counters: Arc::clone(counters),
        stop: stop.clone(),
        close: close.clone(),
    };
    Ok(by_worker.into_iter().zip(&*sources.workers).enumerate().map(setup).collect())
}

/// The checks end at `stop`: a replaced process may live on for hours, and would double their rate.
fn spawn_synthetic_checks(
    tasks: &mut JoinSet<&'static str>,
    config: &Config,
    router: &Router,
    dialer: &Arc<Dialer>,
    stop: &CancellationToken,
) {
    for table in router.namespaces().filter_map(|namespace| router.table(namespace)) {
        let checks = SyntheticChecks::new(Arc::clone(table), Arc::clone(dialer), config.proxy.clone());
        let running = stop.clone().run_until_cancelled_owned(checks.run(router.registry_changed()));
        spawn(tasks, "the synthetic checks", async move {
            running.await;
            std::future::pending::<()>().await;
        });
    }
}

fn spawn_tasks(reporter: &Reporter, sources: &Sources, dialer: &Arc<Dialer>) -> JoinSet<&'static str> {
    let mut tasks = JoinSet::new();
    let (router, counters) = (Arc::clone(&sources.router), Arc::clone(&sources.health));
    spawn(&mut tasks, "the health checks", health::run(Arc::clone(dialer), router, counters));
    let (router, feed) = (Arc::clone(&sources.router), Arc::clone(&sources.feed));
    let (client, identity) = (reporter.client.clone(), (reporter.process, reporter.name.clone()));
    spawn(&mut tasks, "discovery", async move {
        if let Err(error) = discovery::follow(client, identity, router, feed).await {
            tracing::error!(%error, "the feed of the registry cannot be followed");
        }
    });
    tasks
}
