//! Turns the failed attempts of a call into one error.

use super::answer::AttemptError;
use crate::{Endpoint, EndpointError, Error};

/// The attempts that did not carry out a call.
pub(super) type Failures = Vec<(Endpoint, AttemptError)>;

/// Returns whether no member has got the request, and a connection has timed out.
pub(super) fn suggest_reconnecting(attempts: &[(Endpoint, AttemptError)]) -> bool {
    let errors = || attempts.iter().map(|(_, error)| error);
    errors().any(|error| matches!(error, AttemptError::ConnectTimeout(_)))
        && errors()
            .all(|error| matches!(error, AttemptError::ConnectTimeout(_) | AttemptError::NotDone(None, _)))
}

/// The error is retryable, unless all endpoints have the same lasting problem. A member that is down does not
/// hide a wrong pin. Only a configured endpoint can show one: a learned address may be outdated.
pub(super) fn into_error(attempts: Failures, configured: &[Endpoint]) -> Error {
    let all = |is: fn(&AttemptError) -> bool| attempts.iter().all(|(_, error)| is(error));
    let is_unanswered = all(|error| {
        matches!(
            error,
            AttemptError::Untrusted(_)
                | AttemptError::ConnectTimeout(_)
                | AttemptError::NotDone(None, _)
                | AttemptError::Unknown(None, _)
        )
    });
    let is_untrusted = is_unanswered
        && attempts.iter().any(|(endpoint, error)| {
            matches!(error, AttemptError::Untrusted(_)) && configured.contains(endpoint)
        });
    let is_unexpected = all(|error| matches!(error, AttemptError::Unexpected(_)));

    let failures: Vec<_> = attempts.into_iter().map(describe).collect();
    match failures.last().cloned() {
        Some(_) if is_untrusted => Error::Untrusted { failures },
        Some(EndpointError { endpoint, reason, .. }) if is_unexpected => {
            Error::Unexpected { endpoint, reason }
        }
        _ => Error::Unavailable { failures },
    }
}

fn describe((endpoint, error): (Endpoint, AttemptError)) -> EndpointError {
    let (code, reason) = match error {
        AttemptError::Refused(error) => (Some(error.error), error.message),
        AttemptError::NotDone(code, reason) | AttemptError::Unknown(code, reason) => (code, reason),
        AttemptError::ConnectTimeout(reason)
        | AttemptError::Untrusted(reason)
        | AttemptError::Unexpected(reason) => (None, reason),
    };
    EndpointError { endpoint, code, reason }
}
