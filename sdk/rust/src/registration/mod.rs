//! Keeps a node registered while its service runs.

mod failure_log;
mod keep_alive;
mod status;

use std::time::Duration;

use kenger_types::api::NodeRegister;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::{Client, Error};
use keep_alive::{KeepAlive, Registry};

pub use keep_alive::KeepOptions;
pub use status::{RegistrationPhase, RegistrationStatus};

impl Client {
    /// Registers a node and keeps it registered in a background task. The task sends heartbeats, retries when
    /// one fails, and registers the node again if the registry has forgotten it.
    ///
    /// Returns at once, also when the registry cannot be reached. Wait for [`Registration::registered`]
    /// before the service reports that it is ready. `node.if_revision` applies only to the first
    /// registration.
    ///
    /// # Panics
    /// Panics outside of a Tokio runtime.
    pub fn register_and_keep(&self, node: NodeRegister, options: KeepOptions) -> Registration {
        Registration::start(self.clone(), node, options)
    }
}

/// A node that is kept registered.
///
/// Call [`stop`](Self::stop) when the service ends, so that the node gets no more traffic. Dropping the value
/// only stops the heartbeats: the node then goes offline when its time to live is over.
#[derive(Debug)]
pub struct Registration {
    status: watch::Receiver<RegistrationStatus>,
    stop: CancellationToken,
    drain_timeout: Duration,
    stop_timeout: Duration,
    task: JoinHandle<Result<(), Error>>,
}

impl Registration {
    fn start<R: Registry>(registry: R, node: NodeRegister, options: KeepOptions) -> Self {
        let (sender, status) = watch::channel(RegistrationStatus::new());
        let KeepOptions { drain_timeout, stop_timeout, .. } = options;
        let stop = CancellationToken::new();
        let keep_alive = KeepAlive::new(registry, node, &options, sender);
        Self { status, task: tokio::spawn(keep_alive.run(stop.clone())), stop, drain_timeout, stop_timeout }
    }

    /// Returns the present status. The receiver can also wait for changes.
    pub fn status(&self) -> watch::Receiver<RegistrationStatus> {
        self.status.clone()
    }

    /// Waits until the registry has confirmed the node for the first time.
    ///
    /// # Errors
    /// An attempt failed for a reason that needs a correction, such as a wrong token or an invalid value. The
    /// task continues to try, and registers the node when the registry accepts it, for example after an
    /// operator has added the token.
    pub async fn registered(&self) -> Result<(), Error> {
        let mut status = self.status.clone();
        let lasting =
            |status: &RegistrationStatus| status.last_error.clone().filter(|error| !error.is_retryable());
        let settled = |status: &RegistrationStatus| status.registrations > 0 || lasting(status).is_some();
        // `wait_for` fails only if the task has panicked: otherwise the task ends only in `stop`, which
        // consumes `self`.
        match status.wait_for(settled).await {
            Ok(status) if status.registrations > 0 => Ok(()),
            Ok(status) => lasting(&status).map_or(Ok(()), Err),
            Err(_) => Err(Error::StopTimedOut(Duration::ZERO)),
        }
    }

    /// Waits until no gateway has a request in flight to the node, for at most [`KeepOptions::drain_timeout`], and
    /// deregisters it. Serve requests until this returns. Stop several registrations concurrently, or their timeouts add up.
    ///
    /// # Errors
    /// The node could not be deregistered within [`KeepOptions::stop_timeout`]. It goes offline when its time
    /// to live is over.
    pub async fn stop(mut self) -> Result<(), Error> {
        self.stop.cancel();
        match tokio::time::timeout(self.drain_timeout + self.stop_timeout, &mut self.task).await {
            Ok(Ok(deregistered)) => deregistered,
            Ok(Err(_)) | Err(_) => Err(Error::StopTimedOut(self.stop_timeout)),
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.task.abort();
    }
}
