//! The signals that ask a command to stop.

use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Two signals within this time are one request to stop: the command `timeout` signals a process, and then
/// its whole process group.
pub const SAME_REQUEST: Duration = Duration::from_millis(200);

/// The signals that end a command in a terminal: Ctrl-C, SIGTERM, and the loss of the terminal.
pub struct StopSignals([Signal; 3]);

impl StopSignals {
    /// Replaces their default actions. One that arrives before [`Self::next`] is called waits for it.
    pub fn listen() -> io::Result<Self> {
        Ok(Self([
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        ]))
    }

    pub async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}
