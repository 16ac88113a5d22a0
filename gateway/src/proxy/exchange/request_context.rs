//! The state of one request, from its head to its end.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use kenger_types::policy::TimeoutPolicy;
use tokio::time::Instant;

use super::context::ClientContext;
use crate::proxy::dispatch::{Destination, ResponseTimeout};
use crate::proxy::error::ProxyError;
use crate::proxy::message::Request;
use crate::proxy::stall_timer::{Awaited, StallTimer};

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
    pub(super) attempts: Cell<u8>,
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

    /// Returns `None` if the request was not dispatched to a namespace.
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

    /// Ends the request. `request` is `None` if its head could not be read.
    pub(super) fn finish(&self, _request: Option<&Request>) {
        if self.record.status.get().is_none() {
            self.client.counters().abandoned.increment();
        }
    }
}
