//! Errors of calls to the registry.

use std::time::Duration;

use derive_more::Display;
use kenger_types::reason::{self, Reason};
use kenger_types::review::Hazard;
use kenger_types::{ApiError, ErrorCode};
use thiserror::Error;

use crate::Endpoint;

/// The reason why a call failed. If [`is_retryable`](Self::is_retryable) returns true, the call can be made
/// again.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum Error {
    /// The client was configured or called with an invalid value. Nothing was sent.
    #[error("{0}")]
    Config(String),
    /// A member refused the request.
    #[error("{error}")]
    Refused {
        /// The member that refused it.
        endpoint: Endpoint,
        /// The reason that the member gave.
        error: ApiError,
    },
    /// No member accepted the request. Nothing was done.
    #[error("no registry member could handle the request: {}", list(.failures))]
    Unavailable {
        /// The reason of each endpoint, in the order in which they were tried.
        failures: Vec<EndpointError>,
    },
    /// The request was sent, but its outcome is unknown: it may have been carried out, or may still be.
    #[error("the request may have been carried out: {failure}; {}", advice(*.repeatable))]
    OutcomeUnknown {
        /// The endpoint that may have carried it out, and what happened there.
        failure: EndpointError,
        /// True if the request is idempotent, so that it can safely be sent again.
        repeatable: bool,
    },
    /// No member has responded, and at least one could not be verified: the pin or the CA is wrong, or the server does
    /// not speak TLS. Nothing was sent to such a server, and nothing was done.
    #[error("no registry member could be verified: {}", list(.failures))]
    Untrusted {
        /// The reason of each endpoint, in the order in which they were tried.
        failures: Vec<EndpointError>,
    },
    /// The answer is not that of a registry member.
    #[error("{endpoint} is not a Kenger registry: {reason}")]
    Unexpected {
        /// The endpoint that answered.
        endpoint: Endpoint,
        /// The difference from a member's answer.
        reason: String,
    },
    /// [`Registration::stop`](crate::Registration::stop) took longer than its timeout.
    #[error("the node was not deregistered within {0:?}; it goes offline when its time to live expires")]
    StopTimedOut(Duration),
}

impl Error {
    /// Returns why a member has rejected the request, in more detail than [`Error::code`]. Only some errors have a
    /// [code](kenger_types::reason::code) that says more than `verbatim`, for example `token_revoked`.
    pub fn reason(&self) -> Option<Reason> {
        let Error::Refused { error, .. } = self else { return None };
        Some(reason::resolve(&error.message, error.coded_message.as_deref()))
    }

    /// Returns the hazards for which a member has rejected a change, see [`Client::reviewed`](crate::Client::reviewed).
    pub fn hazards(&self) -> &[Hazard] {
        match self {
            Error::Refused { error, .. } => &error.hazards,
            _ => &[],
        }
    }

    /// Returns the error code of the first member that sent one. For [`Error::OutcomeUnknown`] this is always
    /// [`ErrorCode::OutcomeUnknown`].
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Error::Refused { error, .. } => Some(error.error),
            Error::Unavailable { failures } => failures.iter().find_map(|failure| failure.code),
            Error::OutcomeUnknown { .. } => Some(ErrorCode::OutcomeUnknown),
            Error::Config(_)
            | Error::Untrusted { .. }
            | Error::Unexpected { .. }
            | Error::StopTimedOut(_) => None,
        }
    }

    /// Returns true if the same call can safely be made again: nothing was done, or the request is
    /// idempotent.
    pub fn is_retryable(&self) -> bool {
        match self {
            Error::Refused { error, .. } => error.error.is_retryable(),
            Error::Unavailable { .. } | Error::StopTimedOut(_) => true,
            Error::OutcomeUnknown { repeatable, .. } => *repeatable,
            Error::Config(_) | Error::Untrusted { .. } | Error::Unexpected { .. } => false,
        }
    }

    /// Returns true if a member answered that the node, namespace or configuration entry does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(
            self.code(),
            Some(ErrorCode::NodeNotFound | ErrorCode::NamespaceNotFound | ErrorCode::ConfigNotFound)
        )
    }
}

/// The reason why one endpoint did not carry out a call.
#[derive(Debug, Clone, Display)]
#[display("{endpoint}: {reason}")]
pub struct EndpointError {
    /// The endpoint that was asked.
    pub endpoint: Endpoint,
    /// The member's error code, if it sent one.
    pub code: Option<ErrorCode>,
    /// The reason, for people.
    pub reason: String,
}

fn advice(is_repeatable: bool) -> &'static str {
    if is_repeatable { "it is safe to try again" } else { "check before you try again" }
}

fn list(failures: &[EndpointError]) -> String {
    failures.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// Returns the innermost source of an error. The outer errors of the HTTP library only repeat the URL.
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string()
}
