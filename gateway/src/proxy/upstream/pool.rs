//! The connection pool of one worker.
//!
//! A connection returns to the pool when its response was read to the end. A connection that is dropped
//! earlier is closed, and the node learns in this way that the client is gone.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::connect::{connect, connect_error, handshake_timeout, http2_error};
use super::connection::UpstreamConnection;
use super::http2::{self, Http2Pool, Http2Stream};
use super::keep_alive::KeepAlive;
use crate::config::UpstreamConfig;
use crate::dial::{Dialer, HttpVersion};
use crate::proxy::error::ProxyError;
use crate::routing::{Endpoint, EndpointId, InFlight};

/// The pause between two calls of [`Pool::sweep`].
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Pool {
    pub(crate) http2: Http2Pool,
    config: UpstreamConfig,
    dialer: Arc<Dialer>,
    endpoints: RefCell<HashMap<EndpointId, EndpointPool>>,
    /// Each connection has a clone, idle or in use.
    open: Rc<()>,
}

/// The idle connections to one endpoint.
struct EndpointPool {
    endpoint: Arc<Endpoint>,
    /// The connection that was used last is at the end.
    idle: VecDeque<Box<UpstreamConnection>>,
    keep_alive: KeepAlive,
    /// If the endpoint has a name: its recent addresses. Connections to other addresses are closed.
    addresses: Option<Arc<[IpAddr]>>,
}

impl Pool {
    pub(crate) fn new(config: UpstreamConfig, dialer: Arc<Dialer>) -> Self {
        Self {
            config,
            dialer,
            http2: Http2Pool::default(),
            endpoints: RefCell::default(),
            open: Rc::default(),
        }
    }

    /// Returns the idle connection to this endpoint that was used last.
    ///
    /// If the request is not repeatable and the node may be about to close the connection, drops the connection and
    /// returns `None`. If it stayed in the pool, each such request would add another idle connection.
    pub(crate) fn take(&self, endpoint: EndpointId, is_repeatable: bool) -> Option<Box<UpstreamConnection>> {
        let mut endpoints = self.endpoints.borrow_mut();
        let pool = endpoints.get_mut(&endpoint)?;
        loop {
            let mut upstream = pool.idle.pop_back()?;
            if upstream.stream.is_known_to_be_closed() || (!is_repeatable && upstream.stream.is_closed()) {
                pool.keep_alive.record_closed(upstream.idle_until_closed(Instant::now()));
                continue;
            }
            if !is_repeatable {
                let now = Instant::now();
                if !pool.keep_alive.is_safe(upstream.idle_for(now), now) {
                    // The last one stays, to show whether the node really closes connections this early.
                    if pool.idle.is_empty() && pool.keep_alive.is_observed() {
                        pool.idle.push_back(upstream);
                    }
                    return None;
                }
            }
            upstream.set_in_use();
            return Some(upstream);
        }
    }

    /// Records the keep-alive timeout that a node announces in its first response over a connection.
    pub(crate) fn record_first_response(&self, endpoint: &Arc<Endpoint>, timeout: Option<Duration>) {
        endpoint_pool(&mut self.endpoints.borrow_mut(), endpoint).keep_alive.announce(timeout);
    }

    /// Records that a node closed a reused connection instead of responding to the request sent at `sent_at`.
    pub(crate) fn record_failed_reuse(&self, upstream: &UpstreamConnection, sent_at: Instant) {
        let mut endpoints = self.endpoints.borrow_mut();
        let pool = endpoint_pool(&mut endpoints, &upstream.usage.endpoint);
        pool.keep_alive.record_failed_reuse(upstream.idle_for(sent_at), Instant::now());
    }

    /// Keeps a connection whose response was read to the end.
    pub(crate) fn put(&self, mut upstream: Box<UpstreamConnection>, now: Instant) {
        if !upstream.usage.endpoint.is_live() {
            return;
        }
        let mut endpoints = self.endpoints.borrow_mut();
        let pool = endpoint_pool(&mut endpoints, &upstream.usage.endpoint);
        if pool.has_address(upstream.ip) {
            upstream.set_idle(now);
            pool.idle.push_back(upstream);
            if pool.idle.len() > self.config.idle_per_node_max {
                pool.idle.pop_front();
            }
        }
    }

    /// Closes idle connections to endpoints that no table contains any more.
    pub(crate) fn close_unused(&self) {
        self.endpoints.borrow_mut().retain(|_, pool| pool.endpoint.is_live());
    }

    /// Closes connections that have been idle for too long, that the node has closed, or to addresses that a name no longer has.
    pub(crate) fn sweep(&self) {
        let now = Instant::now();
        self.http2.sweep(&self.dialer, self.config.idle_timeout, now);
        self.endpoints.borrow_mut().retain(|_, pool| {
            let is_name = pool.endpoint.address.is_none();
            if is_name {
                pool.addresses = self.dialer.recent_addresses(&pool.endpoint.host);
            }
            pool.sweep(self.config.idle_timeout, now);
            let must_remember = is_name || !pool.keep_alive.is_default(now);
            pool.endpoint.is_live() && (must_remember || !pool.idle.is_empty())
        });
    }

    /// Closes all idle connections.
    pub(crate) fn clear(&self) {
        self.endpoints.borrow_mut().clear();
    }

    /// Closes the connection that has been idle for the longest time.
    fn make_room(&self) {
        let mut endpoints = self.endpoints.borrow_mut();
        let now = Instant::now();
        let idle_for = |pool: &&mut EndpointPool| pool.idle.front().map(|upstream| upstream.idle_for(now));
        if let Some(pool) = endpoints.values_mut().max_by_key(idle_for) {
            pool.idle.pop_front();
        }
    }

    /// Reserves an HTTP/2 stream. Returns whether a connection was opened for it.
    pub(crate) async fn connect_http2(
        &self,
        usage: InFlight,
        timeout: Duration,
    ) -> Result<(Http2Stream, bool), ProxyError> {
        let open = async |usage: &InFlight| {
            let stream =
                connect(&self.dialer, &self.config, usage, Some(HttpVersion::Http2), timeout).await?;
            let timeout = handshake_timeout(&self.config, timeout);
            let handshake = tokio::time::timeout(timeout, http2::Connection::handshake(stream, &self.config));
            handshake
                .await
                .unwrap_or_else(|elapsed| Err(elapsed.into()))
                .map_err(|error| http2_error(usage, &error))
        };
        self.http2.connect(usage, open).await
    }

    /// Opens an HTTP/1.1 connection, even if there are idle ones.
    pub(crate) async fn connect(
        &self,
        usage: InFlight,
        timeout: Duration,
    ) -> Result<Box<UpstreamConnection>, ProxyError> {
        self.open(usage, Some(HttpVersion::Http1), timeout).await
    }

    /// Opens a connection for a TCP listener. It must not enter the pool.
    pub(crate) async fn connect_raw(
        &self,
        usage: InFlight,
        timeout: Duration,
    ) -> Result<Box<UpstreamConnection>, ProxyError> {
        self.open(usage, None, timeout).await
    }

    /// At the limit of open connections, closes an idle one first; if none is idle, exceeds the limit.
    async fn open(
        &self,
        usage: InFlight,
        version: Option<HttpVersion>,
        timeout: Duration,
    ) -> Result<Box<UpstreamConnection>, ProxyError> {
        if Rc::strong_count(&self.open) > self.config.connections_per_worker_max {
            self.make_room();
        }

        let stream = connect(&self.dialer, &self.config, &usage, version, timeout).await?;
        let ip = UpstreamConnection::prepare(stream.socket())
            .map_err(|error| connect_error(&usage, &error.into()))?;
        Ok(Box::new(UpstreamConnection::new(usage, stream, ip, Rc::clone(&self.open))))
    }
}

/// Returns the pool of an endpoint. Clones the `Arc` only for a new pool, because all
/// workers write to its reference count and would slow each other down.
fn endpoint_pool<'a>(
    endpoints: &'a mut HashMap<EndpointId, EndpointPool>,
    endpoint: &Arc<Endpoint>,
) -> &'a mut EndpointPool {
    endpoints.entry(endpoint.id).or_insert_with(|| EndpointPool {
        endpoint: Arc::clone(endpoint),
        idle: VecDeque::new(),
        keep_alive: KeepAlive::default(),
        addresses: None,
    })
}

impl EndpointPool {
    /// Updates the estimate of the keep-alive timeout, and drops the connections that are no longer usable.
    fn sweep(&mut self, idle_timeout: Duration, now: Instant) {
        let mut connections = std::mem::take(&mut self.idle);
        connections.retain_mut(|upstream| {
            if upstream.stream.is_known_to_be_closed() {
                self.keep_alive.record_closed(upstream.idle_until_closed(now));
                return false;
            }

            let idle = upstream.idle_for(now);
            self.keep_alive.record_open(idle);
            // A connection that was used since the previous sweep is still in demand.
            let is_retired =
                self.keep_alive.retire_after().is_some_and(|after| idle >= after.max(SWEEP_INTERVAL));
            !is_retired && idle < idle_timeout && self.has_address(upstream.ip)
        });
        self.idle = connections;
    }

    /// Returns whether connections to this address may be kept.
    fn has_address(&self, ip: IpAddr) -> bool {
        self.addresses.as_ref().is_none_or(|addresses| addresses.contains(&ip))
    }
}
