//! The first error that made the store unusable.
//!
//! After a failed write or sync the content of the disk is unknown. So the error is final: all later operations fail
//! with it, and the process must end.

use std::io;
use std::sync::Arc;

use tokio::sync::SetOnce;

/// Reported once by any part of the store. Clones share the error.
#[derive(Debug, Clone)]
pub(crate) struct FatalStoreError {
    reason: Arc<SetOnce<String>>,
}

impl FatalStoreError {
    /// No error yet.
    pub(crate) fn none() -> Self {
        Self { reason: Arc::default() }
    }

    /// Records the error, unless there is an earlier one.
    pub(crate) fn report(&self, reason: &str) {
        if self.reason.set(reason.to_owned()).is_ok() {
            tracing::error!(reason, "the store has failed; this member acknowledges no more writes");
        }
    }

    /// Returns an error if the store has failed.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.reason.get() {
            Some(reason) => Err(io::Error::other(format!("the store has failed: {reason}"))),
            None => Ok(()),
        }
    }

    /// Returns the error for an operation that the storage thread did not answer, because the store has failed or was
    /// closed.
    pub(crate) fn or_closed(&self) -> io::Error {
        self.check().err().unwrap_or_else(|| io::Error::other("the store is closed"))
    }

    /// Waits until the store fails, and returns the reason.
    pub(crate) async fn wait(&self) -> String {
        self.reason.wait().await.clone()
    }
}
