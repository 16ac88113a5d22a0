//! Ends a member that cannot continue.

use tokio::sync::SetOnce;

use crate::error::FatalError;

/// Keeps the first fatal error of a member. Every part may report one, and the main loop of the process waits
/// for it.
#[derive(Debug, Default)]
pub(crate) struct FirstFatalError(SetOnce<FatalError>);

impl FirstFatalError {
    pub(crate) fn report(&self, reason: &str) {
        self.keep(FatalError::Other(reason.to_owned()));
    }

    /// Reports that the member must not use its data directory.
    pub(crate) fn refuse_directory(&self, reason: &str) {
        self.keep(FatalError::DataDir(reason.to_owned()));
    }

    fn keep(&self, error: FatalError) {
        let reason = error.to_string();
        if self.0.set(error).is_ok() {
            tracing::error!(reason, "the member cannot continue");
        }
    }

    /// Waits for the first fatal error.
    pub(crate) async fn wait(&self) -> FatalError {
        self.0.wait().await.clone()
    }
}
