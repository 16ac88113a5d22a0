//! The connection pool of one worker.
//!
//! A connection returns to the pool when its response was read to the end. A connection that is dropped
//! earlier is closed, and the node learns in this way that the client is gone.
//!
//! Connections are kept by [`PoolKey`], so that those with a [login](super::logins) are apart from the shared ones.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::connect::{connect, connect_error, handshake_timeout, http2_error};
use super::connection::{UNACKNOWLEDGED_MAX, UpstreamConnection};
use super::http2::{self, Http2Pool, Http2Stream};
use super::keep_alive::KeepAlive;
use super::key::PoolKey;
use crate::config::UpstreamConfig;
use crate::dial::{Dialer, HttpVersion};
use crate::proxy::error::ProxyError;
use crate::routing::{Endpoint, InFlight};

/// The pause between two calls of [`Pool::sweep`].
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of idle connections that the concurrent streams of one logged-in client leave at a node.
const PRIVATE_IDLE_MAX: usize = 8;

pub(crate) struct Pool {
    pub(crate) http2: Http2Pool,
    config: UpstreamConfig,
    dialer: Arc<Dialer>,
    endpoints: RefCell<HashMap<PoolKey, EndpointPool>>,
    /// Each connection has a clone, idle or in use.
    open: Rc<()>,
    last_owner: Cell<u64>,
}

/// The idle connections with one key.
struct EndpointPool {
    endpoint: Arc<Endpoint>,
    /// The connection that was used last is at the end.
    idle: VecDeque<Box<UpstreamConnection>>,
    keep_alive: KeepAlive,
}

impl Pool {
    pub(crate) fn new(config: UpstreamConfig, dialer: Arc<Dialer>) -> Self {
        Self {
            config,
            dialer,
            http2: Http2Pool::default(),
            endpoints: RefCell::default(),
            open: Rc::default(),
            last_owner: Cell::new(PoolKey::SHARED),
        }
    }

    pub(super) fn new_owner(&self) -> u64 {
        self.last_owner.update(|owner| owner + 1);
        self.last_owner.get()
    }

    /// Returns the idle connection with this key that was used last.
    ///
    /// If the request is not repeatable and the node may be about to close the connection, drops the connection and
    /// returns `None`. If it stayed in the pool, each such request would add another idle connection. A private
    /// connection is used nevertheless, because its login would be lost.
    pub(crate) fn take(&self, key: PoolKey, is_repeatable: bool) -> Option<Box<UpstreamConnection>> {
        let mut endpoints = self.endpoints.borrow_mut();
        let pool = endpoints.get_mut(&key)?;
        loop {
            let mut upstream = pool.idle.pop_back()?;
            if upstream.stream.is_known_to_be_closed() || (!is_repeatable && upstream.stream.is_closed()) {
                pool.endpoint.record_closed();
                pool.keep_alive.record_closed(upstream.idle_until_closed(Instant::now()));
                continue;
            }
            if !is_repeatable && !key.is_private() {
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
        let key = PoolKey::shared(endpoint.id);
        endpoint_pool(&mut self.endpoints.borrow_mut(), key, endpoint).keep_alive.announce(timeout);
    }

    /// Records that a node closed a reused connection instead of responding to the request sent at `sent_at`.
    pub(crate) fn record_failed_reuse(&self, upstream: &UpstreamConnection, sent_at: Instant) {
        let mut endpoints = self.endpoints.borrow_mut();
        let pool = endpoint_pool(&mut endpoints, upstream.key, &upstream.usage.endpoint);
        pool.keep_alive.record_failed_reuse(upstream.idle_for(sent_at), Instant::now());

        // Later, the kernel may have given up on a broken network.
        if sent_at.elapsed() < UNACKNOWLEDGED_MAX {
            pool.endpoint.record_closed();
        }
    }

    /// Keeps a connection whose response was read to the end.
    pub(crate) fn put(&self, mut upstream: Box<UpstreamConnection>, now: Instant) {
        if !upstream.usage.endpoint.is_live() {
            return;
        }
        let mut endpoints = self.endpoints.borrow_mut();
        let pool = endpoint_pool(&mut endpoints, upstream.key, &upstream.usage.endpoint);
        let idle_max =
            if upstream.key.is_private() { PRIVATE_IDLE_MAX } else { self.config.idle_per_node_max };
        upstream.set_idle(now);
        pool.idle.push_back(upstream);
        if pool.idle.len() > idle_max {
            pool.idle.pop_front();
        }
    }

    /// Closes the idle connections with this key.
    pub(super) fn close(&self, key: PoolKey) {
        self.endpoints.borrow_mut().remove(&key);
        self.http2.close(key);
    }

    /// Closes idle connections to endpoints that no table contains any more.
    pub(crate) fn close_unused(&self) {
        self.endpoints.borrow_mut().retain(|_, pool| pool.endpoint.is_live());
    }

    /// Closes connections that have been idle for too long, that the node has closed, or whose endpoint is in no table.
    pub(crate) fn sweep(&self) {
        let now = Instant::now();
        self.http2.sweep(&self.dialer, self.config.idle_timeout, now);
        self.endpoints.borrow_mut().retain(|key, pool| {
            let is_name = pool.endpoint.is_named;
            if is_name {
                self.dialer.refresh(&pool.endpoint.host);
            }
            pool.sweep(self.config.idle_timeout, now);
            let must_remember = !key.is_private() && (is_name || !pool.keep_alive.is_default(now));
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
        key: PoolKey,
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
        self.http2.connect(usage, key, open).await
    }

    /// Opens an HTTP/1.1 connection, even if there are idle ones.
    pub(crate) async fn connect(
        &self,
        usage: InFlight,
        key: PoolKey,
        timeout: Duration,
    ) -> Result<Box<UpstreamConnection>, ProxyError> {
        self.open(usage, key, Some(HttpVersion::Http1), timeout).await
    }

    /// Opens a connection for a TCP listener. It must not enter the pool.
    pub(crate) async fn connect_raw(
        &self,
        usage: InFlight,
        timeout: Duration,
    ) -> Result<Box<UpstreamConnection>, ProxyError> {
        let key = PoolKey::shared(usage.endpoint.id);
        self.open(usage, key, None, timeout).await
    }

    /// At the limit of open connections, closes an idle one first; if none is idle, exceeds the limit.
    async fn open(
        &self,
        usage: InFlight,
        key: PoolKey,
        version: Option<HttpVersion>,
        timeout: Duration,
    ) -> Result<Box<UpstreamConnection>, ProxyError> {
        if Rc::strong_count(&self.open) > self.config.connections_per_worker_max {
            self.make_room();
        }

        let stream = connect(&self.dialer, &self.config, &usage, version, timeout).await?;
        UpstreamConnection::prepare(stream.socket()).map_err(|error| connect_error(&usage, &error.into()))?;
        Ok(Box::new(UpstreamConnection::new(usage, key, stream, Rc::clone(&self.open))))
    }
}

/// Returns the pool of an endpoint. Clones the `Arc` only for a new pool, because all
/// workers write to its reference count and would slow each other down.
fn endpoint_pool<'a>(
    endpoints: &'a mut HashMap<PoolKey, EndpointPool>,
    key: PoolKey,
    endpoint: &Arc<Endpoint>,
) -> &'a mut EndpointPool {
    endpoints.entry(key).or_insert_with(|| EndpointPool {
        endpoint: Arc::clone(endpoint),
        idle: VecDeque::new(),
        keep_alive: KeepAlive::default(),
    })
}

impl EndpointPool {
    /// Updates the estimate of the keep-alive timeout, and drops the connections that are no longer usable.
    fn sweep(&mut self, idle_timeout: Duration, now: Instant) {
        let mut connections = std::mem::take(&mut self.idle);
        connections.retain_mut(|upstream| {
            if upstream.stream.is_known_to_be_closed() {
                self.endpoint.record_closed();
                self.keep_alive.record_closed(upstream.idle_until_closed(now));
                return false;
            }

            let idle = upstream.idle_for(now);
            self.keep_alive.record_open(idle);
            // A connection that was used since the previous sweep is still in demand.
            let is_retired =
                self.keep_alive.retire_after().is_some_and(|after| idle >= after.max(SWEEP_INTERVAL));
            !is_retired && idle < idle_timeout
        });
        self.idle = connections;
    }
}
