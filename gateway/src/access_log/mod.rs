//! The access log. A worker formats an [`entry`] into its own batch, and passes batches to the one thread that writes them
//! ([`writer`]). It never waits for that thread: if the queue is full, the batch is dropped and counted.

mod entry;
mod writer;

use std::cell::{Cell, RefCell};
use std::mem;
use std::time::Duration;

use tokio::sync::Notify;

pub(crate) use self::entry::Entry;
use self::entry::Formatter;
pub(crate) use self::writer::{AccessLog, Sender};
use crate::clock::wall_clock_now;

/// A batch is sent to the writer at this size, or this long after its first line.
const BATCH_BYTES: usize = 64 << 10;
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// The lines of one worker.
pub(crate) struct WorkerLog {
    sender: Sender,
    formatter: RefCell<Formatter>,
    batch: RefCell<Vec<u8>>,
    is_flush_planned: Cell<bool>,
    first_line: Notify,
}

impl WorkerLog {
    pub(crate) fn new(sender: Sender) -> Self {
        Self {
            formatter: RefCell::new(Formatter::new(&sender.config)),
            sender,
            batch: RefCell::default(),
            is_flush_planned: Cell::new(false),
            first_line: Notify::new(),
        }
    }

    pub(crate) fn write(&self, entry: &Entry<'_>) {
        let mut batch = self.batch.borrow_mut();
        self.formatter.borrow_mut().format(entry, wall_clock_now(), &mut batch);

        if batch.len() >= BATCH_BYTES {
            // With room for the line that exceeds the size.
            self.sender.send(mem::replace(&mut batch, Vec::with_capacity(BATCH_BYTES + (4 << 10))));
        } else if !self.is_flush_planned.replace(true) {
            self.first_line.notify_one();
        }
    }

    /// Sends incomplete batches. Runs as long as the worker, and sets no timer while it is idle.
    pub(crate) async fn flush_regularly(&self) {
        loop {
            self.first_line.notified().await;
            tokio::time::sleep(BATCH_DELAY).await;
            self.is_flush_planned.set(false);
            self.flush();
        }
    }

    pub(crate) fn flush(&self) {
        let batch = self.batch.take();
        if !batch.is_empty() {
            self.sender.send(batch);
        }
    }
}
