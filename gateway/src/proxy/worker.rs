//! A worker: one thread with its own runtime, listening sockets, connections and counters. Workers share only
//! the routing tables and the dialer.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::LocalSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::client::{Acceptor, OpenConnections};
use super::counters::WorkerCounters;
use super::dispatch::Listener;
use super::exchange::WorkerContext;
use super::spool::Storage;
use super::upstream::SWEEP_INTERVAL;
use crate::config::{ListenerConfig, ProxyConfig};
use crate::dial::Dialer;
use crate::routing::SharedTable;

/// The pause between two searches for idle connections while the gateway stops.
const STOP_INTERVAL: Duration = Duration::from_millis(50);

/// The parameters of a worker.
pub(crate) struct WorkerSetup {
    pub(crate) index: usize,
    pub(crate) config: Arc<ProxyConfig>,
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) storage: Arc<Storage>,
    /// For each listener, its table and the sockets that this worker accepts from.
    pub(crate) listeners: Vec<(ListenerConfig, Option<SharedTable>, Vec<std::net::TcpListener>)>,
    /// Notified when an endpoint is in no table any more.
    pub(crate) endpoint_removed: watch::Receiver<()>,
    pub(crate) counters: Arc<WorkerCounters>,
    /// When cancelled, the worker accepts no more connections, finishes its requests and ends.
    pub(crate) stop: CancellationToken,
    /// Makes the worker end without waiting for its requests when it is cancelled.
    pub(crate) close: CancellationToken,
}

impl WorkerSetup {
    /// Starts the thread of the worker. The future ends when the worker has stopped.
    ///
    /// # Errors
    /// The system refuses the thread or its runtime.
    pub(crate) fn start(self) -> io::Result<impl Future<Output = ()> + Send + use<>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (done_sender, done) = oneshot::channel();
        let thread = std::thread::Builder::new().name(format!("worker-{}", self.index)).spawn(move || {
            let tasks = LocalSet::new();
            tasks.block_on(&runtime, run(self));
            // Closes the connections that are still busy.
            drop(tasks);
            runtime.shutdown_background();
            let _ = done_sender.send(());
        })?;
        Ok(async {
            // An error means that the thread has panicked, which it has already reported.
            let _ = done.await;
            let _ = thread.join();
        })
    }
}

async fn run(setup: WorkerSetup) {
    let WorkerSetup { index, config, dialer, storage, listeners, endpoint_removed, counters, stop, close } =
        setup;
    let worker = Rc::new(WorkerContext::new(index, config, dialer, storage, counters));
    let (connections, tasks) = (Rc::new(OpenConnections::default()), TaskTracker::new());
    let stopping =
        tokio::task::spawn_local(stop_connections(stop.clone(), Rc::clone(&worker), Rc::clone(&connections)));
    let permits = Arc::new(Semaphore::new(worker.config.client.connections_per_worker_max));
    let mut accepting = Vec::new();
    for (index, (config, table, sockets)) in listeners.into_iter().enumerate() {
        let port =
            sockets.first().and_then(|socket| socket.local_addr().ok()).map_or(0, |address| address.port());
        let acceptor = Acceptor {
            worker: Rc::clone(&worker),
            listener: Rc::new(Listener::new(index, port, config, table, worker.config.buffer.on_listen)),
            tls: None,
            permits: Arc::clone(&permits),
            connections: Rc::clone(&connections),
            tasks: tasks.clone(),
            stop: stop.clone(),
        };
        for socket in sockets {
            match TcpListener::from_std(socket) {
                Ok(socket) => accepting.push(tokio::task::spawn_local(acceptor.clone().run(socket))),
                Err(error) => tracing::error!(%error, "a listening socket cannot be used"),
            }
        }
    }
    let upkeep = tokio::task::spawn_local(maintain_pool(Rc::clone(&worker), endpoint_removed));
    for task in accepting {
        if let Err(error) = task.await {
            tracing::error!(%error, "a listener has panicked");
        }
    }
    tasks.close();
    tokio::select! {
        biased;
        () = tasks.wait() => {}
        () = close.cancelled() => {
            tracing::warn!(worker = index, open = tasks.len(), "closing connections that are still busy");
        }
    }
    worker.pool.clear();
    upkeep.abort();
    stopping.abort();
}

/// Closes idle connections that are no longer useful.
async fn maintain_pool(worker: Rc<WorkerContext>, mut endpoint_removed: watch::Receiver<()>) {
    let mut ticks = tokio::time::interval(SWEEP_INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => worker.pool.sweep(),
            removed = endpoint_removed.changed() => {
                if removed.is_err() {
                    return;
                }
                worker.pool.close_unused();
            }
        }
    }
}

/// Waits until the gateway stops. Then closes each connection after its next response, or when it has been idle for a while: the next request of
/// a busy client may already be on its way, and would be lost.
async fn stop_connections(
    stop: CancellationToken,
    worker: Rc<WorkerContext>,
    connections: Rc<OpenConnections>,
) {
    stop.cancelled().await;
    worker.is_stopping.set(true);
    worker.client_streams.stopping.notify_waiters();
    let mut ticks = tokio::time::interval(STOP_INTERVAL);
    loop {
        ticks.tick().await;
        connections.close_idle();
    }
}
