//! The faults of one direction between two hosts, and the bytes that it has carried.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::network::links::{Cut, Impairment};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct LinkState {
    pub(super) cut: Option<Cut>,
    pub(super) impairment: Impairment,
}

/// One direction, shared by all connections between two hosts.
#[derive(Debug)]
pub(super) struct Link {
    state: watch::Sender<LinkState>,
    rng: Mutex<fastrand::Rng>,
    /// With a rate limit: when the bytes accepted so far will have passed.
    free_at: Mutex<Option<Instant>>,
    carried_bytes: AtomicU64,
}

impl Link {
    pub(super) fn new(rng: fastrand::Rng) -> Self {
        Self {
            state: watch::Sender::default(),
            rng: Mutex::new(rng),
            free_at: Mutex::default(),
            carried_bytes: AtomicU64::new(0),
        }
    }

    pub(super) fn set(&self, state: LinkState) {
        self.state.send_if_modified(|current| std::mem::replace(current, state) != state);
    }

    pub(super) fn carried_bytes(&self) -> u64 {
        self.carried_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn is_reset(&self) -> bool {
        self.state.borrow().cut == Some(Cut::Reset)
    }

    /// Waits until connections over this link must be reset.
    pub(super) async fn until_reset(&self) {
        // This cannot fail: the sender lives as long as `self`.
        let _ = self.state.subscribe().wait_for(|state| state.cut == Some(Cut::Reset)).await;
    }

    /// Returns when a chunk that arrives now may leave again, according to the link's delay.
    pub(super) fn due(&self) -> Instant {
        let Impairment { delay, jitter, .. } = self.state.borrow().impairment;
        Instant::now() + delay + jitter.mul_f64(self.rng.lock().unwrap().f64())
    }

    /// Waits until a chunk may leave. Returns whether the connection must break after it.
    pub(super) async fn pass(&self, bytes: usize, due: Instant) -> bool {
        let mut states = self.state.subscribe();
        // The link may have been cut again during the sleep.
        loop {
            let impairment = {
                let state = states.wait_for(|state| state.cut.is_none()).await;
                state.expect("the sender lives as long as `self`").impairment
            };
            let departure = due.max(self.reserve(bytes, &impairment));
            tokio::time::sleep_until(departure).await;
            if self.state.borrow().cut.is_none() {
                self.carried_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
                return self.rng.lock().unwrap().u16(..1_000) < impairment.loss_per_mille;
            }
        }
    }

    /// Reserves time for `bytes` at the link's rate, and returns when they may leave.
    fn reserve(&self, bytes: usize, impairment: &Impairment) -> Instant {
        let now = Instant::now();
        let mut free_at = self.free_at.lock().unwrap();
        let Some(rate) = impairment.bytes_per_second else {
            *free_at = None;
            return now;
        };
        let departure = free_at.unwrap_or(now).max(now);
        *free_at = Some(departure + Duration::from_secs_f64(bytes as f64 / rate as f64));
        departure
    }
}
