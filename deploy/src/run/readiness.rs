//! Tells systemd when the program is ready.
//!
//! systemd kills a service that is not ready in time. So a healthy program is ready even if it cannot be registered: gateways may
//! be sending it requests from their caches.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

use super::listeners::OtherListeners;
use crate::process::notify;

/// Without the registry, the health check is a guess, which a healthy program may fail. After this time, listening is enough to be
/// ready. systemd's default start timeout is 90 seconds.
const GUESS_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Readiness {
    notifies: bool,
    is_awaited: Cell<bool>,
    started: Instant,
}

impl Readiness {
    pub(super) fn new(notifies: bool) -> Self {
        Self { notifies, is_awaited: Cell::new(notifies), started: Instant::now() }
    }

    /// Returns whether systemd still waits for the start.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_awaited.get()
    }

    pub(super) fn waiting(&self, problem: &str) {
        if self.notifies {
            notify::status(problem);
        }
    }

    pub(super) fn healthy_but_unregistered(&self, problem: &str) {
        if self.is_awaited.take() {
            notify::ready_but_unregistered(problem);
        }
    }

    /// See [`GUESS_TIMEOUT`].
    pub(super) fn failed_guess(&self, problem: &str, others: &OtherListeners) {
        if self.is_awaited() && self.started.elapsed() >= GUESS_TIMEOUT && others.is_program_listening() {
            self.healthy_but_unregistered(problem);
        }
    }

    pub(super) fn registered(&self) {
        self.is_awaited.set(false);
        if self.notifies {
            notify::ready();
        }
    }
}
