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
        Self::Lost(describe(error))
    }

    /// Returns the reason, for people.
    pub(crate) fn into_reason(self) -> String {
        match self {
            TransportError::NotConnected(reason) | TransportError::Lost(reason) => reason,
        }
    }
}

/// Says why a connection broke, without the texts of the TLS library, which are written for its own users.
pub(super) fn describe(error: &(dyn Error + 'static)) -> String {
    // The `source` of an I/O error skips the error that it wraps.
    let mut causes = std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => error.source(),
    });
    causes.find_map(plain_words).map_or_else(|| root_cause(error), str::to_owned)
}

fn plain_words(error: &(dyn Error + 'static)) -> Option<&'static str> {
    use rustls::AlertDescription::{
        CertificateRequired, HandshakeFailure, ProtocolVersion, UnrecognisedName,
    };
    use rustls::Error::{AlertReceived, PeerIncompatible};

    // A close without `close_notify` is harmless, because HTTP's framing detects truncation.
    if error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::UnexpectedEof) {
        return Some("the connection was closed");
    }
    Some(match error.downcast_ref()? {
        AlertReceived(CertificateRequired) => "the server requires a client certificate",
        AlertReceived(UnrecognisedName) => "the server has no certificate for this name",
        AlertReceived(HandshakeFailure | ProtocolVersion) | PeerIncompatible(_) => {
            "the server supports no TLS version or cipher of this client"
        }
        AlertReceived(_) => "the server aborted the connection",
        _ => "the connection delivered corrupt data",
    })
}

/// A [`TransportError`], which as a released enum cannot gain a variant, or a cause that it lacks.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum SendError {
    #[error("{0}")]
    NotConnected(String),
    /// The TCP or TLS handshake was late, so nothing was sent. A lost packet or a short stall may be the cause.
    #[error("{0}")]
    ConnectTimeout(String),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_connection_is_described_without_the_tls_library() {
        let eof = || io::Error::new(io::ErrorKind::UnexpectedEof, "no close_notify: https://docs.rs/rustls");
        let alert = rustls::Error::AlertReceived(rustls::AlertDescription::InternalError);
        for (error, expected) in [
            (eof(), "the connection was closed"),
            (io::Error::other(eof()), "the connection was closed"),
            (io::Error::other(alert), "the server aborted the connection"),
            (io::Error::other(rustls::Error::DecryptError), "the connection delivered corrupt data"),
        ] {
            assert_eq!(TransportError::lost(&error).into_reason(), expected);
        }
    }
}
