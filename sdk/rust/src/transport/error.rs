//! Why a request got no response.

use std::error::Error;
use std::io;

use crate::error::root_cause;

/// The reason why there is no response, or only a part of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransportError {
    /// No connection was made, so nothing was sent.
    NotConnected(String),
    /// The connection broke after the request may have been received.
    Lost(String),
}

impl TransportError {
    pub(super) fn lost(error: &(dyn Error + 'static)) -> Self {
        // rustls describes a close without `close_notify` at length. HTTP's framing detects truncation.
        let mut causes = std::iter::successors(Some(error), |error| (*error).source());
        let kind = causes.find_map(|cause| cause.downcast_ref().map(io::Error::kind));
        match kind {
            Some(io::ErrorKind::UnexpectedEof) => Self::Lost("the connection was closed".to_owned()),
            _ => Self::Lost(root_cause(error)),
        }
    }

    /// Returns the reason, for people.
    pub(crate) fn into_reason(self) -> String {
        match self {
            TransportError::NotConnected(reason) | TransportError::Lost(reason) => reason,
        }
    }
}

/// A [`TransportError`], which as a released enum cannot gain a variant, or a failed verification.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum SendError {
    #[error("{0}")]
    NotConnected(String),
    /// The server could not be verified, so nothing was sent.
    #[error("{0}")]
    Untrusted(String),
    #[error("{0}")]
    Lost(String),
}

impl From<TransportError> for SendError {
    fn from(error: TransportError) -> Self {
        match error {
            TransportError::NotConnected(reason) => Self::NotConnected(reason),
            TransportError::Lost(reason) => Self::Lost(reason),
        }
    }
}

impl From<hyper_util::client::legacy::Error> for SendError {
    fn from(error: hyper_util::client::legacy::Error) -> Self {
        let of_connector = error.source().and_then(|source| source.downcast_ref::<Self>());
        of_connector.cloned().unwrap_or_else(|| TransportError::lost(&error).into())
    }
}
