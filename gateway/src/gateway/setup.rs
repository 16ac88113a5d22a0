//! Builds the state that the parts of a gateway share, and the parameters of its workers.

use std::iter;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::access_log;
use crate::admin::Sources;
use crate::certificates::{self, CertificateStore};
use crate::config::{Config, ListenerConfig, ListenerKind};
use crate::dial::Dialer;
use crate::discovery::{self, FeedStatus};
use crate::error::RunError;
use crate::health::HealthCounters;
use crate::proxy::{ListenerSetup, SharedRoutes, Storage, WorkerCounters, WorkerSetup};
use crate::routing::Router;
use crate::sockets::{Sockets, distribute};

/// Creates the router and the certificate store, with the state from the caches if there is one, and the counters.
pub(super) fn sources(
    config: &Config,
    listeners: &[SocketAddr],
    access_log: Option<&access_log::Sender>,
) -> Sources {
    let namespaces = config.listeners.iter().filter_map(|listener| listener.kind.namespace().cloned());
    let mut router = Router::new(namespaces, config.workers, config.health.clone())
        .with_tcp_namespaces(config.tcp_namespaces());
    if config.follows_all_namespaces {
        router = router.with_all_namespaces();
    }
    if config.has_routes() {
        router = router.with_routes(config.group.clone());
    }

    let feed = Arc::new(FeedStatus::default());
    if let Some(file) = &config.cache_file {
        let files: Vec<&Path> =
            iter::once(file).chain(&config.cache_file_before).map(PathBuf::as_path).collect();
        discovery::load_cache(&files, &router, &feed);
    }
    let certificates = https_port(config, listeners).map(|_| {
        let cached = config.cache_file.as_deref().map(certificates::cache::load).unwrap_or_default();
        Arc::new(CertificateStore::new(router.certificates(), cached))
    });

    let bound = iter::zip(listeners, config.listeners.clone());
    Sources {
        listeners: bound.map(|(&address, listener)| ListenerConfig { address, ..listener }).collect(),
        workers: (0..config.workers).map(|_| Arc::new(WorkerCounters::new(listeners.len()))).collect(),
        router: Arc::new(router),
        feed,
        health: Arc::new(HealthCounters::default()),
        storage: Arc::new(Storage::new(&config.proxy.buffer)),
        certificates,
        dropped_log_lines: access_log.map(|sender| Arc::clone(&sender.dropped)),
    }
}

pub(super) fn workers(
    config: &Config,
    sockets: &Sockets,
    sources: &Sources,
    dialer: &Arc<Dialer>,
    access_log: Option<&access_log::Sender>,
    [leaving, stop, close]: [&CancellationToken; 3],
    earlier_requests: &TaskTracker,
) -> Result<Vec<WorkerSetup>, RunError> {
    let addresses = sockets.addresses();
    let mut by_worker: Vec<Vec<_>> = sources.workers.iter().map(|_| Vec::new()).collect();
    for ((listener, sockets), address) in config.listeners.iter().zip(&sockets.listeners).zip(&addresses) {
        let table = listener.kind.namespace().and_then(|namespace| sources.router.table(namespace));
        let sockets = distribute(sockets, config.workers).map_err(RunError::Worker)?;
        for (of_worker, sockets) in by_worker.iter_mut().zip(sockets) {
            of_worker.push(ListenerSetup {
                config: listener.clone(),
                port: address.port(),
                table: table.clone(),
                sockets,
            });
        }
    }

    let proxy = Arc::new(config.proxy.clone());
    let https_port = https_port(config, &addresses);
    let certificates = sources.certificates.clone().filter(|_| !config.may_be_behind_tls_proxy());
    let routes = (sources.router.routes())
        .map(|current| Arc::new(SharedRoutes::new(Arc::clone(current), https_port, certificates)));
    let tls = sources.certificates.clone().map(certificates::server_config).transpose();
    let tls = tls.map_err(|error| RunError::Tls(error.to_string()))?;

    let setup = |(index, (listeners, counters)): (usize, (_, &Arc<WorkerCounters>))| WorkerSetup {
        index,
        config: Arc::clone(&proxy),
        dialer: Arc::clone(dialer),
        storage: Arc::clone(&sources.storage),
        listeners,
        routes: routes.clone(),
        tls: tls.clone(),
        access_log: access_log.cloned(),
        endpoint_removed: sources.router.endpoint_removed(),
        counters: Arc::clone(counters),
        leaving: leaving.clone(),
        earlier_requests: earlier_requests.token(),
        stop: stop.clone(),
        close: close.clone(),
    };
    Ok(by_worker.into_iter().zip(&*sources.workers).enumerate().map(setup).collect())
}

/// Returns the port of the first HTTPS listener.
fn https_port(config: &Config, addresses: &[SocketAddr]) -> Option<u16> {
    let position = config.listeners.iter().position(|listener| listener.kind == ListenerKind::Https)?;
    Some(addresses[position].port())
}

/// Returns a dialer that tells the router the addresses of host names.
pub(super) fn dialer(config: &Config, own: Vec<SocketAddr>, router: Arc<Router>) -> Arc<Dialer> {
    let networks = config.node_networks.clone();
    Arc::new(Dialer::new(own, networks, Box::new(move |host, ips| router.set_addresses(host, ips))))
}
