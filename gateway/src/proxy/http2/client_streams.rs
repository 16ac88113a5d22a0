//! The state that all HTTP/2 client connections of a worker share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;

use super::quota::ReceiveQuota;
use crate::proxy::stall_timer::{Awaited, StallTimer};

/// The waker in a spare timer keeps the memory of a finished task.
const SPARE_TIMERS_MAX: usize = 256;

pub(crate) struct ClientStreams {
    pub(crate) quota: Rc<ReceiveQuota>,
    /// Wakes the connections when the gateway stops.
    pub(crate) stopping: Notify,
    open: Cell<usize>,
    /// Reusing a timer saves an allocation and two updates of the runtime's timer wheel.
    spare_timers: RefCell<Vec<Rc<StallTimer>>>,
}

impl ClientStreams {
    pub(crate) fn new(buffered_bytes_max: usize) -> Self {
        Self {
            quota: Rc::new(ReceiveQuota::new(buffered_bytes_max)),
            stopping: Notify::new(),
            open: Cell::new(0),
            spare_timers: RefCell::default(),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.open.get()
    }

    /// Counts a new stream and returns its timer. See [`StallTimer::new`] for `limit`.
    pub(crate) fn open(&self, limit: Duration) -> Rc<StallTimer> {
        self.open.set(self.open.get() + 1);
        let timer = self.spare_timers.borrow_mut().pop().unwrap_or_else(|| Rc::new(StallTimer::new(limit)));
        timer.set_awaited(Awaited::Other);
        timer
    }

    pub(crate) fn close(&self, timer: &Rc<StallTimer>) {
        self.open.set(self.open.get() - 1);
        let mut spare = self.spare_timers.borrow_mut();
        if spare.len() < SPARE_TIMERS_MAX {
            spare.push(Rc::clone(timer));
        }
    }
}
