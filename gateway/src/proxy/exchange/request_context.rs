//! The state of one request, from its head to its end.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use kenger_types::policy::TimeoutPolicy;
use tokio::time::Instant;

use super::context::ClientContext;
use crate::access_log::{Entry, WorkerLog};
use crate::config::ListenerKind;
use crate::proxy::dispatch::{Destination, Dispatched, ResponseTimeout};
use crate::proxy::error::ProxyError;
use crate::proxy::message::{LocalResponse, Request, host_name};
use crate::proxy::stall_timer::{Awaited, StallTimer};
use crate::routing::{Backend, Endpoint};

/// Stands for [`ResponseTimeout::Off`]. `Duration::MAX` would overflow an `Instant`.
const NO_TIMEOUT: Duration = Duration::from_hours(365 * 24);

pub(super) struct RequestContext<'a> {
    pub(super) client: &'a ClientContext,
    /// That of the connection in HTTP/1, that of the stream in HTTP/2.
    pub(super) timer: &'a StallTimer,
    /// The time when the request head was read.
    pub(super) began: Instant,
    /// Copied from the table, because a request must not hold the table.
    pub(super) response_timeout: Cell<Duration>,
    pub(super) record: Record,
    destination: RefCell<Option<Rc<Destination>>>,
}

/// What has happened to a request so far.
#[derive(Default)]
pub(super) struct Record {
    /// `None` if the client has left before the response.
    pub(super) status: Cell<Option<u16>>,
    pub(super) error: Cell<Option<ProxyError>>,
    pub(super) grpc_status: Cell<Option<u8>>,
    attempts: Cell<u8>,
    /// The node and version of the last attempt. Only set for the access log.
    node: Cell<Option<(Arc<Endpoint>, Arc<str>)>>,
    /// Of the body, without chunk framing.
    pub(super) request_bytes: Cell<u64>,
    /// Of the body, after compression and without chunk framing.
    pub(super) response_bytes: Cell<u64>,
}

impl<'a> RequestContext<'a> {
    pub(super) fn begin(client: &'a ClientContext, timer: &'a StallTimer, began: Instant) -> Self {
        timer.set_awaited(Awaited::Other);
        timer.record_progress_at(began);
        Self {
            client,
            timer,
            began,
            response_timeout: Cell::default(),
            record: Record::default(),
            destination: RefCell::default(),
        }
    }

    /// Returns the destination of a new request, or the gateway's own response.
    #[inline]
    pub(super) fn dispatch(&self, request: &Request) -> Result<Dispatched, LocalResponse> {
        let http2 = &self.client.worker.config.client.http2;
        if !http2.off_hosts.is_empty()
            && self.reuses_connection(request)
            && http2.is_off(host_name(request.host()))
        {
            return Err(ProxyError::Misdirected.into());
        }

        let listener = &self.client.listener;
        listener.dispatch(request, self.began, |matched| self.set_destination(matched)).map_err(|response| {
            let is_misdirected = response.error() == Some(ProxyError::NoRoute)
                && self.reuses_connection(request)
                && !listener.serves_host(request.host());
            if is_misdirected { ProxyError::Misdirected.into() } else { response }
        })
    }

    /// Returns whether the connection was opened for another host. Browsers do this if its certificate covers both.
    fn reuses_connection(&self, request: &Request) -> bool {
        let is_other =
            |name: &str| !host_name(name.as_bytes()).eq_ignore_ascii_case(host_name(request.host()));
        self.client.http2_server_name.as_deref().is_some_and(is_other)
    }

    /// See [`Listener::refresh`](crate::proxy::dispatch::Listener::refresh).
    pub(super) fn refresh(&self, request: &mut Request) -> Result<Rc<Destination>, LocalResponse> {
        self.client.listener.refresh(request, &self.client.worker.buffers)
    }

    /// Returns `None` if no route has matched.
    pub(super) fn destination(&self) -> Option<Rc<Destination>> {
        self.destination.borrow().clone()
    }

    pub(super) fn set_destination(&self, destination: &Rc<Destination>) {
        self.destination.replace(Some(Rc::clone(destination)));
    }

    pub(super) fn set_timeouts(&self, of_namespace: TimeoutPolicy, of_route: ResponseTimeout) {
        self.client.timeout_policy.set(of_namespace);
        self.response_timeout.set(match of_route {
            ResponseTimeout::Inherit => self.client.timeouts().response,
            ResponseTimeout::After(timeout) => timeout,
            ResponseTimeout::Off => NO_TIMEOUT,
        });
    }

    /// Returns how long the gateway waits for a client while no node does.
    pub(super) fn client_timeout(&self) -> Duration {
        self.client.worker.config.client.io_timeout
    }

    /// Ready at `deadline`, regardless of progress.
    pub(super) fn poll_deadline(&self, deadline: Instant, cx: &mut Context<'_>) -> Poll<()> {
        if Instant::now() >= deadline {
            return Poll::Ready(());
        }
        self.timer.poll_stalled(deadline - self.timer.last_progress(), cx)
    }

    /// Counts a response head. Must precede sending it, so that a client that has the response finds its request counted.
    pub(super) fn count_response(&self, status: u16, now: Instant) {
        self.record.status.set(Some(status));
        self.client.count_response(status, now - self.began);
    }

    /// Counts an error of the gateway.
    pub(super) fn count_error(&self, error: ProxyError) {
        self.client.counters().errors[error.index()].increment();
        self.record.error.set(Some(error));
        self.record.status.set(Some(error.status().as_u16()));
    }

    pub(super) fn record_attempt(&self, backend: &Backend) {
        self.record.attempts.update(|attempts| attempts.saturating_add(1));
        if self.client.worker.access_log.is_some() {
            self.record.node.set(Some((Arc::clone(&backend.endpoint), Arc::clone(&backend.version_name))));
        }
    }

    /// Ends the request. `request` is `None` if there is no readable head.
    pub(super) fn finish(&self, request: Option<&Request>) {
        if self.record.status.get().is_none() {
            self.client.counters().abandoned.increment();
        }
        if let Some(log) = &self.client.worker.access_log {
            self.log(log, request);
        }
    }

    fn log(&self, log: &WorkerLog, request: Option<&Request>) {
        let record = &self.record;
        let origin = request.map_or(self.client.forwarded.peer.origin(), |request| request.origin);
        let is_tcp = matches!(self.client.listener.kind, ListenerKind::Tcp(_));
        let destination = self.destination.borrow();
        let node = record.node.take();

        log.write(&Entry {
            client: origin.address,
            scheme: if is_tcp { "tcp" } else { origin.scheme() },
            request: request.map(|request| (request.received(), request.version)),
            host: request.map_or(b"", Request::host),
            status: record.status.get(),
            grpc_status: record.grpc_status.get(),
            error: record.error.get().map_or("", ProxyError::code),
            duration: self.began.elapsed(),
            request_bytes: record.request_bytes.get(),
            response_bytes: record.response_bytes.get(),
            route: destination.as_ref().and_then(|it| it.route.as_ref()).map_or("", |route| &route.name),
            namespace: destination
                .as_ref()
                .and_then(|it| it.namespace.as_ref())
                .map_or("", |name| name.as_str()),
            node: node.as_ref().map_or("", |(endpoint, _)| &endpoint.authority),
            version: node.as_ref().map_or("", |(_, version)| version),
            attempts: record.attempts.get(),
        });
    }
}
