//! Maps errors to HTTP responses. The only file of this crate that names `StatusCode`.

use std::fmt::{self, Debug};

use axum::Json;
use axum::http::header::{CONNECTION, ETAG, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use derive_more::Display;
use kenger_cluster::state::Rejection;
use kenger_cluster::{MembershipError, Objection, ProposeError, ReadError};
use kenger_types::reason::{self, Reason, code};
use kenger_types::review::{Confirmed, Hazard};
use kenger_types::route::Restrictions;
use kenger_types::{ApiError, ErrorCode};

const RETRY_AFTER_SECONDS: &str = "1";

/// An error response.
#[derive(Debug, Display)]
#[display("{error}")]
pub(crate) struct HttpError {
    error: ApiError,
    extra: ExtraHeader,
}

/// A header that some errors have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExtraHeader {
    None,
    /// `WWW-Authenticate`
    Challenge(&'static str),
    /// `Connection: close`
    Close,
}

const MISSING_TOKEN: ExtraHeader = ExtraHeader::Challenge(r#"Bearer realm="kenger""#);
const INVALID_TOKEN: ExtraHeader = ExtraHeader::Challenge(r#"Bearer realm="kenger", error="invalid_token""#);

impl HttpError {
    pub(crate) fn new(error: ErrorCode, message: impl Into<String>) -> Self {
        ApiError::new(error, message).into()
    }

    /// Reports an error that programs must tell from others with the same [`ErrorCode`].
    pub(crate) fn coded(error: ErrorCode, reason: Reason) -> Self {
        let mut error = ApiError::new(error, reason.text());
        error.coded_message = Some(Box::new(reason));
        error.into()
    }

    /// Reports an invalid field, parameter or header. `field` is empty if the body as a whole is invalid.
    pub(crate) fn invalid(field: impl Into<String>, message: impl fmt::Display) -> Self {
        ApiError::invalid(field, message).into()
    }

    pub(crate) fn missing_token() -> Self {
        Self { extra: MISSING_TOKEN, ..Self::coded(ErrorCode::Unauthenticated, reason::missing_token()) }
    }

    pub(crate) fn unknown_token() -> Self {
        Self::invalid_token("this cluster does not know the token")
    }

    /// Reports a token or session that is unknown, expired or revoked (RFC 6750, section 3.1).
    pub(crate) fn invalid_token(message: &str) -> Self {
        Self { extra: INVALID_TOKEN, ..Self::new(ErrorCode::Unauthenticated, message) }
    }

    /// As [`HttpError::invalid_token`], for a token that was valid once.
    pub(crate) fn ended_token(reason: Reason) -> Self {
        Self { extra: INVALID_TOKEN, ..Self::coded(ErrorCode::Unauthenticated, reason) }
    }

    /// Reports a defect of this member, and logs the value that no correct member returns.
    pub(crate) fn unexpected(output: &impl Debug) -> Self {
        tracing::error!(?output, "the member returned a result of another kind than requested");
        Self::internal()
    }

    /// Reports a defect of this member. The caller has logged it.
    pub(crate) fn internal() -> Self {
        Self::new(ErrorCode::Internal, "internal error; the log of this member has the details")
    }

    /// Returns the message with its code, if it has one.
    pub(crate) fn reason(&self) -> Reason {
        self.error.coded_message.as_deref().cloned().unwrap_or_else(|| reason::verbatim(&self.error.message))
    }

    /// Returns the name of the token, if it has expired or was revoked.
    pub(crate) fn ended_token_name(&self) -> Option<&str> {
        let reason = self.error.coded_message.as_ref().filter(|_| self.is_invalid_token())?;
        Some(reason.argument("name")?.text())
    }

    pub(crate) fn is_invalid_token(&self) -> bool {
        self.extra == INVALID_TOKEN
    }

    /// Closes the connection after the response, because the rest of the body was not read.
    pub(crate) fn closing(mut self) -> Self {
        self.extra = ExtraHeader::Close;
        self
    }

    #[cfg(test)]
    pub(crate) fn code(&self) -> ErrorCode {
        self.error.error
    }

    pub(crate) fn error(&self) -> &ApiError {
        &self.error
    }
}

impl From<ApiError> for HttpError {
    fn from(error: ApiError) -> Self {
        Self { error, extra: ExtraHeader::None }
    }
}

impl From<HttpError> for ApiError {
    fn from(error: HttpError) -> Self {
        error.error
    }
}

impl From<Rejection> for HttpError {
    fn from(rejection: Rejection) -> Self {
        let (code, hint) = match &rejection {
            Rejection::NamespaceNotFound(_) => (ErrorCode::NamespaceNotFound, ""),
            Rejection::NodeNotFound(_) => {
                (ErrorCode::NodeNotFound, "; it was deleted, or has not registered yet")
            }
            Rejection::StaticNode(_) => (ErrorCode::PermissionDenied, ""),
            Rejection::ConfigNotFound(_) => (ErrorCode::ConfigNotFound, ""),
            Rejection::ConfigExists(_) => (ErrorCode::ConfigExists, ""),
            Rejection::Undo { .. }
            | Rejection::ConfigFull(_)
            | Rejection::Rollout(_)
            | Rejection::Resource(_) => (ErrorCode::Conflict, ""),
            Rejection::NamespaceExists(_) => (ErrorCode::NamespaceExists, ""),
            Rejection::ConfigBatchTooLarge(_) => (ErrorCode::PayloadTooLarge, ""),
            Rejection::RevisionMismatch { .. }
            | Rejection::ResourceChanged { .. }
            | Rejection::ConfigChanged { .. } => (ErrorCode::RevisionMismatch, ""),
        };
        match rejection.reason() {
            Some(reason) => Self::coded(code, reason),
            None => Self::new(code, format!("{rejection}{hint}")),
        }
    }
}

impl From<Objection> for HttpError {
    fn from(objection: Objection) -> Self {
        match objection {
            Objection::Invalid(reason) => Self::coded(ErrorCode::InvalidArgument, reason),
            Objection::Hazards(hazards) => {
                let mut rejection = Self::coded(ErrorCode::Conflict, describe_unconfirmed(&hazards));
                rejection.error.hazards = hazards.into();
                rejection
            }
        }
    }
}

/// Has the code `opens_paths` if `allow_open` would confirm all hazards.
fn describe_unconfirmed(hazards: &[Hazard]) -> Reason {
    let paths = |code: &str| {
        let hazard = hazards.iter().find(|hazard| hazard.reason.code() == code)?;
        Some(hazard.reason.argument("paths")?.text())
    };
    if let (2, Some(passwords), Some(networks)) =
        (hazards.len(), paths(code::loses_password), paths(code::loses_allow_list))
    {
        return reason::opens_paths(reason::loses_both_restrictions(passwords, networks));
    }

    let mut openings = Confirmed::default();
    openings.allow_open(Restrictions::ALL);
    let all = hazards.iter().map(|hazard| hazard.reason.clone()).reduce(reason::both);
    let all = all.unwrap_or_else(|| reason::verbatim(""));
    match hazards.iter().all(|hazard| openings.covers(hazard)) {
        true => reason::opens_paths(all),
        false => reason::unconfirmed(all),
    }
}

impl From<ProposeError> for HttpError {
    fn from(error: ProposeError) -> Self {
        let message = error.to_string();
        let code = match error {
            ProposeError::Rejected(rejection) => return rejection.into(),
            ProposeError::NoLeader(_) => ErrorCode::NoLeader,
            ProposeError::TooMany(_) => ErrorCode::TooManyRequests,
            ProposeError::Unknown(_) => ErrorCode::OutcomeUnknown,
            ProposeError::Stopping | ProposeError::Unsupported => ErrorCode::NotReady,
        };
        Self::new(code, message)
    }
}

impl From<ReadError> for HttpError {
    fn from(error: ReadError) -> Self {
        let code = match error {
            ReadError::NoLeader(_) => ErrorCode::NoLeader,
            ReadError::TooMany(_) => ErrorCode::TooManyRequests,
            ReadError::Behind(_) | ReadError::Stopping => ErrorCode::NotReady,
        };
        Self::new(code, error.to_string())
    }
}

impl From<MembershipError> for HttpError {
    fn from(error: MembershipError) -> Self {
        let code = match error {
            MembershipError::NotLeader(_) | MembershipError::Pending => ErrorCode::NoLeader,
            MembershipError::Refused(_) => ErrorCode::Conflict,
            MembershipError::Unknown(_) => ErrorCode::OutcomeUnknown,
        };
        Self::new(code, error.to_string())
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let code = self.error.error;
        let status = StatusCode::from_u16(code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, Json(self.error)).into_response();
        if code.is_retryable() {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static(RETRY_AFTER_SECONDS));
        }
        let (name, value) = match self.extra {
            ExtraHeader::None => return response,
            ExtraHeader::Challenge(challenge) => (WWW_AUTHENTICATE, challenge),
            ExtraHeader::Close => (CONNECTION, "close"),
        };
        response.headers_mut().insert(name, HeaderValue::from_static(value));
        response
    }
}

/// The statuses that are not errors, for the OpenAPI document.
pub(crate) mod documented {
    pub(crate) use aide::openapi::StatusCode as Status;

    pub(crate) const OK: Status = Status::Code(200);
    pub(crate) const NOT_MODIFIED: Status = Status::Code(304);
    pub(crate) const REDIRECT: Status = Status::Code(307);
}

/// `304 Not Modified`: the client's copy is current.
pub(crate) fn not_modified(etag: HeaderValue) -> Response {
    (StatusCode::NOT_MODIFIED, [(ETAG, etag)]).into_response()
}

/// `307 Temporary Redirect`, to another member.
pub(crate) fn redirect(location: HeaderValue) -> Response {
    (StatusCode::TEMPORARY_REDIRECT, [(LOCATION, location)]).into_response()
}
