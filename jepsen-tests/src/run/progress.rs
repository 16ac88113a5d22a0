//! The progress of a run, shared between its thread and the thread that waits for it.

use std::time::Duration;

use parking_lot::Mutex;

use crate::actors::{Counts, Recorder};
use crate::history::Run;

#[derive(Debug, Clone)]
pub struct Progress {
    /// The current phase, for people.
    pub phase: String,
    pub elapsed: Duration,
    pub counts: Counts,
}

/// The history of a run so far. It is kept if the run fails.
#[derive(Debug)]
pub(super) struct RunState {
    pub(super) began_unix_ms: u64,
    pub(super) recorder: Recorder,
    run: Mutex<Option<Run>>,
    phase: Mutex<String>,
}

impl RunState {
    pub(super) fn new(began_unix_ms: u64) -> Self {
        Self { began_unix_ms, recorder: Recorder::new(), run: Mutex::default(), phase: Mutex::default() }
    }

    pub(super) fn set_phase(&self, phase: &str) {
        phase.clone_into(&mut self.phase.lock());
    }

    pub(super) fn phase(&self) -> String {
        self.phase.lock().clone()
    }

    pub(super) fn set_run(&self, run: Run) {
        *self.run.lock() = Some(run);
    }

    /// Returns `None` if the run ended before its preparations were complete.
    pub(super) fn take_run(&self) -> Option<Run> {
        self.run.lock().take()
    }
}
