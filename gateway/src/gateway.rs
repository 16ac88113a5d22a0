//! Starts and stops the parts of a gateway. All addresses are bound before anything is started.

mod setup;

use std::future::Future;
use std::net::{SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kenger_sdk::Client;
use kenger_types::{GatewayName, ProcessId};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::access_log::AccessLog;
use crate::admin::{self, Admin, RegistryApi, Sources};
use crate::cache_file::is_unfit_for_cache;
use crate::certificates::{self, fetch_keys, wait_for_keys};
use crate::config::{Config, RegistryConfig};
use crate::dial::Dialer;
use crate::discovery::{self, cache};
use crate::error::RunError;
use crate::health::{self, run_synthetic_checks};
use crate::history_file;
use crate::open_files;
use crate::outage;
use crate::registry_copy::RegistryCopy;
use crate::report::{self, Reporter};
use crate::request_rate::RequestRates;
use crate::sockets::{Offer, SocketStore, Sockets};

/// Longest wait for the registry before the first request is accepted from inherited sockets.
const REGISTRY_WAIT_MAX: Duration = Duration::from_secs(10);

/// Longest wait for the first health checks before this process replaces another one.
const CHECKS_WAIT_MAX: Duration = Duration::from_secs(10);
const CHECKS_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Requests that began during a shutdown with stored sockets get the rest of the grace period, and at least this. New connections
/// wait meanwhile.
const LATE_REQUESTS_GRACE: Duration = Duration::from_secs(3);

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
    store: Option<Arc<dyn SocketStore>>,
    /// Cancelled with `stop`, or earlier if the sockets are stored: then the workers continue to accept connections.
    leaving: CancellationToken,
    /// Counts the workers that have requests from before `leaving`.
    earlier_requests: TaskTracker,
    /// When cancelled, the workers accept no more connections.
    stop: CancellationToken,
    /// Makes the workers close all connections when it is cancelled.
    close: CancellationToken,
    /// See [`ProxyConfig::shutdown_grace`](crate::config::ProxyConfig::shutdown_grace).
    shutdown_grace: Duration,
    /// When cancelled, the admin API and the cache of keys end, because another process has taken them over.
    stop_admin: CancellationToken,
    workers: JoinSet<()>,
    /// Discovery, health checks, cache and admin API. A task returns its name if it ends.
    tasks: JoinSet<&'static str>,
    /// Owns the listening sockets. Ends when another process has taken them over.
    offer: JoinHandle<()>,
    reporter: Arc<Reporter>,
    access_log: Option<AccessLog>,
    /// The task that writes the cache, and the token that makes it write for the last time.
    cache: Option<(AbortHandle, CancellationToken)>,
    /// The task that stores the history of requests. It ends after `stop`.
    history: Option<JoinHandle<()>>,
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
    pub async fn start(config: Config) -> Result<Self, RunError> {
        Self::start_with(config, None).await
    }

    /// As [`Gateway::start`], and keeps the listening sockets in a store.
    pub fn start_with(
        config: Config,
        store: Option<Arc<dyn SocketStore>>,
    ) -> BoxFuture<'static, Result<Self, RunError>> {
        Box::pin(Self::launch(config, store))
    }

    async fn launch(mut config: Config, store: Option<Arc<dyn SocketStore>>) -> Result<Self, RunError> {
        let started = Instant::now();
        config.cache_file.take_if(|file| is_unfit_for_cache(file));
        let client = client(&config.registry)?;
        let access_log = config.access_log.as_ref().map(AccessLog::open).transpose()?;
        let log_sender = access_log.as_ref().map(|log| &log.sender);
        let (sockets, predecessor) = Sockets::acquire(&config, store.as_deref()).await?;
        let reserved_files = open_files::limit_connections(&mut config);
        let listeners = sockets.addresses();
        let admin_listener = sockets.admin.try_clone().map_err(RunError::Worker)?;
        let admin = admin_listener.local_addr().map_err(RunError::Worker)?;

        let sources = setup::sources(&config, &listeners, log_sender);
        let (router, feed) = (Arc::clone(&sources.router), Arc::clone(&sources.feed));
        let registry_changed = router.registry_changed();
        let own = listeners.iter().copied().chain([admin]).collect();
        let dialer = setup::dialer(&config, own, Arc::clone(&router));
        let reporter = Arc::new(Reporter {
            rates: RequestRates::default(),
            lookups: Arc::default(),
            client: client.clone(),
            process: ProcessId(fastrand::u128(..)),
            name: config.name.clone().unwrap_or_else(|| default_name(admin)),
            admin,
            started,
            router: Arc::clone(&router),
            feed: Arc::clone(&feed),
            dialer: Arc::clone(&dialer),
            ingress: report::ingress(&config),
            certificates: sources.certificates.clone(),
        });
        let mut tasks = spawn_tasks(&reporter, &sources, &dialer);
        discovery::catch_up(&client, &router, &feed).await;
        if predecessor.is_some() {
            check_successor(&sources, &dialer).await.map_err(RunError::NotReplaced)?;
        } else if sockets.are_inherited
            && let Err(reason) = wait_for_registry(&sources).await
        {
            tracing::warn!(reason, "accepting connections although requests will fail");
        }

        let (close, stop_admin) = (CancellationToken::new(), CancellationToken::new());
        let stop = close.child_token();
        let leaving = stop.child_token();
        let earlier_requests = TaskTracker::new();
        let shutdown_grace = config.proxy.shutdown_grace;
        // If an error follows, the threads of the workers must not continue.
        let close_on_error = close.clone().drop_guard();
        let mut workers = JoinSet::new();
        for setup in setup::workers(
            &config,
            &sockets,
            &sources,
            &dialer,
            log_sender,
            [&leaving, &stop, &close],
            &earlier_requests,
        )? {
            workers.spawn(setup.start().map_err(RunError::Worker)?);
        }
        // A replaced process may live on for hours, and would double the rate of the checks.
        let checks = run_synthetic_checks(Arc::clone(&router), dialer, config.proxy.clone());
        spawn_until(&mut tasks, "the synthetic checks", &stop, checks);
        let cache_file = config.cache_file.clone();
        let shutdown = stop_admin.clone().cancelled_owned();
        let admin_listener = tokio::net::TcpListener::from_std(admin_listener).map_err(RunError::Worker)?;
        let registry = RegistryApi::new(client, Arc::clone(&feed), &config, reserved_files);
        let api = Arc::new(Admin { config, sources, registry, reserved_files, stop: leaving.clone() });
        spawn(&mut tasks, "the admin API", admin::serve(api, admin_listener, shutdown));
        let has_predecessor = predecessor.is_some();
        if let Some(predecessor) = predecessor {
            predecessor.replace().await;
            tracing::info!("this process has replaced the gateway that listened here");
            if let Some(file) = &cache_file {
                discovery::load_local_stops(file.clone(), &router).await;
            }
        }
        // Not earlier, because the old gateway writes the same file until it is replaced.
        let cache = cache_file.clone().map(|path| {
            let (router, feed) = (Arc::clone(&router), Arc::clone(&feed));
            let last_write = CancellationToken::new();
            let writing = cache::write_on_change(path, registry_changed, router, feed, last_write.clone());
            (spawn(&mut tasks, "the cache", writing), last_write)
        });
        let history = cache_file
            .clone()
            .map(|path| tokio::spawn(history_file::maintain(path, router, has_predecessor, stop.clone())));
        let outages = outage::report(reporter.client.clone(), reporter.name.clone(), cache_file.clone());
        spawn_until(&mut tasks, "the reports of outages", &stop_admin, outages);
        if let Some((path, store)) = cache_file.zip(reporter.certificates.clone()) {
            spawn_until(
                &mut tasks,
                "the cache of keys",
                &stop_admin,
                certificates::cache::write_on_change(path, store),
            );
        }
        // Not earlier either: the registry takes the first report of a process as the end of the one before.
        let (judging, reporting) = (Arc::clone(&reporter), Arc::clone(&reporter));
        spawn(&mut tasks, "the judgement of rollouts", async move { judging.judge_rollouts().await });
        spawn(&mut tasks, "the request rates", Arc::clone(&reporter).sample_rates());
        spawn(&mut tasks, "the reports", async move { reporting.run().await });
        let sockets = sockets.into_all();
        if let Some(store) = &store {
            store.replace(&sockets);
        }
        let offer = tokio::spawn(offer(admin, sockets));
        close_on_error.disarm();
        Ok(Self {
            listeners,
            admin,
            store,
            leaving,
            earlier_requests,
            stop,
            close,
            shutdown_grace,
            stop_admin,
            workers,
            tasks,
            offer,
            reporter,
            access_log,
            cache,
            history,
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

    pub fn registry(&self) -> RegistryCopy {
        RegistryCopy {
            router: Arc::clone(&self.reporter.router),
            lookups: Arc::clone(&self.reporter.lookups),
        }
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
            if outcome.is_ok() && self.store.as_ref().is_some_and(|store| store.has_sockets()) {
                self.finish_earlier_requests().await;
            }
            self.shutdown().await;
        }
        outcome
    }

    /// Continues to serve during the grace period. The next process starts only after this one, so one open stream would otherwise
    /// keep all new connections waiting.
    async fn finish_earlier_requests(&mut self) {
        tracing::info!("stopping: accepting connections until the requests in flight have finished");
        let began = Instant::now();
        self.leaving.cancel();
        self.earlier_requests.close();
        self.earlier_requests.wait().await;

        let rest = self.shutdown_grace.saturating_sub(began.elapsed());
        self.shutdown_grace = rest.max(LATE_REQUESTS_GRACE.min(self.shutdown_grace));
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
        let shutdown = shutdown.shared();
        let limit = async {
            shutdown.clone().await;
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
        if let Some(history) = self.history.take() {
            let _ = history.await;
        }
        self.tasks.shutdown().await;
        self.reporter.stopped(shutdown).await;
        if let Some(log) = self.access_log.take() {
            log.close().await;
        }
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
    tasks.spawn(task.map(move |()| name).boxed())
}

/// Spawns a task that runs until `end`.
fn spawn_until(
    tasks: &mut JoinSet<&'static str>,
    name: &'static str,
    end: &CancellationToken,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let running = end.clone().run_until_cancelled_owned(task);
    spawn(tasks, name, async move {
        if running.await.is_none() {
            std::future::pending::<()>().await;
        }
    });
}

fn default_name(admin: SocketAddr) -> GatewayName {
    let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    GatewayName::lossy(&format!("{}:{}", host.as_deref().unwrap_or("gateway"), admin.port()))
}

fn client(registry: &RegistryConfig) -> Result<Client, RunError> {
    let mut builder = Client::builder().endpoints(registry.endpoints.iter().cloned());
    if let Some(path) = &registry.members_file {
        builder = builder.members_file(path);
    }
    Ok(builder.credentials(registry.credentials.clone()).build()?)
}

/// Offers the sockets to a new gateway. Returns when it has taken them over.
async fn offer(admin: SocketAddr, sockets: Vec<TcpListener>) {
    match Offer::new(admin) {
        Ok(offer) => offer.hand_over(sockets).await,
        Err(error) => {
            tracing::warn!(%error, "another process cannot take over the sockets; a restart may refuse connections");
            drop(sockets);
            std::future::pending::<()>().await;
        }
    }
}

/// Waits until nodes, routes and keys are known. Until then, requests would fail.
async fn wait_for_registry(sources: &Sources) -> Result<(), &'static str> {
    let mut changes = sources.router.registry_changed();
    let known = async { while !sources.router.is_ready() && changes.changed().await.is_ok() {} };
    if tokio::time::timeout(REGISTRY_WAIT_MAX, known).await.is_err() {
        return Err("no member has sent the nodes, and there is no cache; the log says why");
    }

    match &sources.certificates {
        Some(store) if !wait_for_keys(store).await => {
            Err("no member has sent the keys of the certificates, and they are not cached; the log says why")
        }
        _ => Ok(()),
    }
}

/// Waits until this process can serve as well as the one that it replaces.
async fn check_successor(sources: &Sources, dialer: &Dialer) -> Result<(), &'static str> {
    wait_for_registry(sources).await?;

    let deadline = Instant::now() + CHECKS_WAIT_MAX;
    while !sources.router.is_assessed() && Instant::now() < deadline {
        tokio::time::sleep(CHECKS_POLL_INTERVAL).await;
    }
    if dialer.is_name_server_down() {
        return Err("the name server does not respond, so that nodes have no address");
    }
    Ok(())
}

fn spawn_tasks(reporter: &Reporter, sources: &Sources, dialer: &Arc<Dialer>) -> JoinSet<&'static str> {
    let mut tasks = JoinSet::new();
    let (router, counters) = (Arc::clone(&sources.router), Arc::clone(&sources.health));
    spawn(&mut tasks, "the health checks", health::run(Arc::clone(dialer), router, counters));
    let (router, feed) = (Arc::clone(&sources.router), Arc::clone(&sources.feed));
    spawn(
        &mut tasks,
        "the questions about nodes",
        discovery::confirm_nodes(reporter.client.clone(), Arc::clone(&router), Arc::clone(&feed)),
    );
    let (client, identity) = (reporter.client.clone(), (reporter.process, reporter.name.clone()));
    spawn(&mut tasks, "discovery", async move {
        if let Err(error) = discovery::follow(client, identity, router, feed).await {
            tracing::error!(%error, "the feed of the registry cannot be followed");
        }
    });

    if let Some(store) = sources.certificates.clone() {
        let feed = Arc::clone(&sources.feed);
        let report = move || feed.report_wanted.notify_one();
        spawn(&mut tasks, "the fetching of keys", fetch_keys(store, reporter.client.clone(), report));
    }
    tasks
}
