//! Tells a slow response from one that has stopped.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// When an attempt last received something. Clones share their state.
#[derive(Clone)]
pub(super) struct Progress {
    started_at: Instant,
    received_at: Arc<Mutex<Option<Instant>>>,
}

impl Progress {
    pub(super) fn start() -> Self {
        Self { started_at: Instant::now(), received_at: Arc::default() }
    }

    pub(super) fn record(&self) {
        *self.received_at.lock() = Some(Instant::now());
    }

    pub(super) fn received_at(&self) -> Option<Instant> {
        *self.received_at.lock()
    }

    /// Returns once nothing has arrived for this time.
    pub(super) async fn silence(&self, limit: Duration) {
        loop {
            let before = self.received_at();
            sleep_until(before.unwrap_or(self.started_at) + limit).await;
            if self.received_at() == before {
                return;
            }
        }
    }
}
