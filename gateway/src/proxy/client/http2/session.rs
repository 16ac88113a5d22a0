//! What the streams of one connection share: admission, and whether the connection as a whole is idle.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::Waker;

use tokio::time::Instant;

use super::reset_budget::ResetBudget;
use crate::proxy::exchange::ClientContext;
use crate::proxy::stall_timer::{Awaited, StallTimer};

/// A connection may have this many tasks for each concurrent stream. The task of a reset stream may still be connecting.
const TASKS_PER_STREAM_MAX: usize = 2;

pub(super) struct Session {
    pub(super) context: Rc<ClientContext>,
    pub(super) resets: RefCell<ResetBudget>,
    /// When the client last accepted bytes while the socket was full. Streams that wait for their turn have not stalled.
    pub(super) backlog_progress: Cell<Option<Instant>>,
    connection_task: Waker,
    streams: Cell<usize>,
    /// The streams that are in [`Awaited::RequestBody`].
    awaiting_body: Cell<usize>,
}

/// Counts a stream until it is dropped.
pub(super) struct Permit {
    pub(super) session: Rc<Session>,
    pub(super) timer: Rc<StallTimer>,
    awaits_body: Cell<bool>,
}

impl Session {
    pub(super) fn new(context: Rc<ClientContext>, connection_task: Waker) -> Self {
        Self {
            context,
            resets: RefCell::new(ResetBudget::new(Instant::now())),
            backlog_progress: Cell::new(None),
            connection_task,
            streams: Cell::new(0),
            awaiting_body: Cell::new(0),
        }
    }

    /// A connection's only stream is always admitted, as an HTTP/1 request would be. So a few clients cannot lock all others out.
    pub(super) fn admit(self: &Rc<Self>) -> Option<Permit> {
        let worker = &self.context.worker;
        let limits = &worker.config.client.http2;
        let streams = self.streams.get();
        let is_full = worker.client_streams.count() >= limits.streams_per_worker_max
            || streams >= limits.streams_max as usize * TASKS_PER_STREAM_MAX;
        if is_full && streams > 0 {
            return None;
        }

        self.streams.set(streams + 1);
        let timer = worker.client_streams.open(worker.config.upstream.response_timeout);
        Some(Permit { session: Rc::clone(self), timer, awaits_body: Cell::new(false) })
    }

    /// Returns what all streams wait for, which decides whether the connection may be evicted.
    pub(super) fn awaited(&self) -> Awaited {
        match self.streams.get() {
            0 => Awaited::Request,
            streams if streams == self.awaiting_body.get() => Awaited::RequestBody,
            _ => Awaited::Other,
        }
    }
}

impl Permit {
    /// Copies the state of the stream's timer to that of the connection. Must follow each poll of the stream.
    pub(super) fn publish_awaited(&self) {
        let session = &self.session;
        let timer = &session.context.timer;
        let since = self.timer.awaits_since(Awaited::RequestBody);
        if let Some(since) = since {
            timer.record_progress_at(since.max(timer.last_progress()));
        }

        self.set_awaits_body(since.is_some());
        timer.set_awaited(session.awaited());
    }

    fn set_awaits_body(&self, awaits_body: bool) {
        let count = &self.session.awaiting_body;
        count
            .set(count.get() + usize::from(awaits_body) - usize::from(self.awaits_body.replace(awaits_body)));
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let session = &self.session;
        self.set_awaits_body(false);
        session.context.worker.client_streams.close(&self.timer);

        session.streams.set(session.streams.get() - 1);
        if session.streams.get() == 0 {
            session.context.timer.record_progress();
            session.connection_task.wake_by_ref();
        }
    }
}
