//! The HTTP/2 connections of one worker to all nodes.
//!
//! A request takes the oldest connection with room, so that surplus ones become idle. If all are full, one request opens
//! another and the others wait for it. Queueing behind the node's stream limit could mean waiting for streams that never end.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use super::connection::Connection;
use super::stream::Http2Stream;
use crate::dial::Dialer;
use crate::proxy::error::ProxyError;
use crate::proxy::upstream::key::PoolKey;
use crate::routing::{Endpoint, InFlight};

/// Maximum number of a worker's connections with one key. With the usual limit, they carry 25,600 streams.
const CONNECTIONS_PER_NODE_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Http2Pool {
    endpoints: RefCell<HashMap<PoolKey, Rc<EndpointPool>>>,
}

struct EndpointPool {
    endpoint: Arc<Endpoint>,
    connections: RefCell<Vec<Rc<Connection>>>,
    /// Held by the request that opens a connection. If that request is cancelled, the next one takes over.
    opening: Mutex<()>,
    last_failure: Cell<Option<(Instant, ProxyError)>>,
}

impl Http2Pool {
    /// Reserves a stream on an open connection, or gives `usage` back.
    pub(crate) fn take(&self, usage: InFlight, key: PoolKey) -> Result<Http2Stream, InFlight> {
        match self.endpoints.borrow().get(&key).and_then(|pool| pool.with_room()) {
            Some(connection) => Ok(Http2Stream::new(connection, usage)),
            None => Err(usage),
        }
    }

    /// Reserves a stream, and calls `open` if that needs a new connection. Returns whether it did.
    pub(crate) async fn connect(
        &self,
        usage: InFlight,
        key: PoolKey,
        open: impl AsyncFnOnce(&InFlight) -> Result<Rc<Connection>, ProxyError>,
    ) -> Result<(Http2Stream, bool), ProxyError> {
        let began = Instant::now();
        let pool = self.endpoint_pool(key, &usage.endpoint);
        let _opening = pool.opening.lock().await;
        if let Some(connection) = pool.with_room() {
            return Ok((Http2Stream::new(connection, usage), false));
        }

        pool.connections.borrow_mut().retain(|connection| connection.accepts_streams());
        let is_full = pool.connections.borrow().len() >= CONNECTIONS_PER_NODE_MAX;
        let shared_failure = pool.last_failure.get().filter(|(at, _)| *at > began).map(|(_, error)| error);
        if let Some(error) = shared_failure.or(is_full.then_some(ProxyError::ConnectFailed)) {
            usage.fail();
            return Err(error);
        }

        let connection =
            open(&usage).await.inspect_err(|error| pool.last_failure.set(Some((Instant::now(), *error))))?;
        pool.connections.borrow_mut().push(Rc::clone(&connection));
        Ok((Http2Stream::new(connection, usage), true))
    }

    /// Retires connections that are idle, dead or no longer lead to a node. They close when their streams have ended.
    pub(crate) fn sweep(&self, dialer: &Dialer, idle_timeout: Duration, now: Instant) {
        self.endpoints.borrow_mut().retain(|key, pool| {
            let endpoint = &pool.endpoint;
            if endpoint.is_named {
                dialer.refresh(&endpoint.host);
            }
            pool.connections.borrow_mut().retain(|connection| connection.sweep(idle_timeout, now));
            let is_used = || Rc::strong_count(pool) > 1 || !pool.connections.borrow().is_empty();
            endpoint.is_live() && (!key.is_private() || is_used())
        });
    }

    /// Retires the connections with this key.
    pub(crate) fn close(&self, key: PoolKey) {
        self.endpoints.borrow_mut().remove(&key);
    }

    fn endpoint_pool(&self, key: PoolKey, endpoint: &Arc<Endpoint>) -> Rc<EndpointPool> {
        Rc::clone(self.endpoints.borrow_mut().entry(key).or_insert_with(|| {
            Rc::new(EndpointPool {
                endpoint: Arc::clone(endpoint),
                connections: RefCell::default(),
                opening: Mutex::default(),
                last_failure: Cell::new(None),
            })
        }))
    }
}

impl EndpointPool {
    fn with_room(&self) -> Option<Rc<Connection>> {
        self.connections.borrow().iter().find(|connection| connection.has_room()).cloned()
    }
}
