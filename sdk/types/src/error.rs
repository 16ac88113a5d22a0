//! Errors as the API returns them.

use std::fmt;

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Reason;
use crate::review::Hazard;
use crate::text::shorten;

/// The reason of an error, for programs. In JSON in snake case: `"node_not_found"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// A field, parameter or header has a value that is not allowed.
    InvalidArgument,
    /// The token is missing or unknown.
    Unauthenticated,
    /// The token's role or namespaces do not allow the request.
    PermissionDenied,
    /// The namespace does not exist.
    NamespaceNotFound,
    /// The node does not exist.
    NodeNotFound,
    /// The configuration entry does not exist. Has the status 400, because the original Python client raises its
    /// documented `ValidationError` only for that.
    ConfigNotFound,
    /// Another configuration entry has the key. Has the status 400 for the same reason.
    ConfigExists,
    /// The API has no such path.
    PathNotFound,
    /// The path does not take this method.
    MethodNotAllowed,
    /// Another namespace has the name.
    NamespaceExists,
    /// The object's `mod_revision` differs from `if_revision`.
    RevisionMismatch,
    /// The cluster's present state does not allow the request.
    Conflict,
    /// The body is larger than [`BODY_MAX_BYTES`](crate::limits::BODY_MAX_BYTES).
    PayloadTooLarge,
    /// The body is not `application/json`.
    UnsupportedMediaType,
    /// The member already handles as many requests as it can. Nothing was done.
    TooManyRequests,
    /// The member failed. The request may have been carried out.
    Internal,
    /// The member knows no leader, or the leader has no quorum. Nothing was done.
    NoLeader,
    /// The member is stopping, or has not caught up with the leader yet. Nothing was done.
    NotReady,
    /// The request may have been carried out, or may still be.
    OutcomeUnknown,
    /// The original system had this function, and Kenger does not.
    NotImplemented,
}

impl ErrorCode {
    /// Returns the HTTP status of an answer with this error; also the `code` in its body.
    pub const fn status(self) -> u16 {
        match self {
            ErrorCode::InvalidArgument | ErrorCode::ConfigNotFound | ErrorCode::ConfigExists => 400,
            ErrorCode::Unauthenticated => 401,
            ErrorCode::PermissionDenied => 403,
            ErrorCode::NamespaceNotFound | ErrorCode::NodeNotFound | ErrorCode::PathNotFound => 404,
            ErrorCode::MethodNotAllowed => 405,
            ErrorCode::NamespaceExists | ErrorCode::RevisionMismatch | ErrorCode::Conflict => 409,
            ErrorCode::PayloadTooLarge => 413,
            ErrorCode::UnsupportedMediaType => 415,
            ErrorCode::TooManyRequests => 429,
            ErrorCode::Internal => 500,
            ErrorCode::NotImplemented => 501,
            ErrorCode::NoLeader | ErrorCode::NotReady => 503,
            ErrorCode::OutcomeUnknown => 504,
        }
    }

    /// Returns true if nothing was done and the same request may succeed later.
    pub const fn is_retryable(self) -> bool {
        match self {
            ErrorCode::TooManyRequests | ErrorCode::NoLeader | ErrorCode::NotReady => true,
            ErrorCode::InvalidArgument
            | ErrorCode::Unauthenticated
            | ErrorCode::PermissionDenied
            | ErrorCode::NamespaceNotFound
            | ErrorCode::NodeNotFound
            | ErrorCode::ConfigNotFound
            | ErrorCode::ConfigExists
            | ErrorCode::PathNotFound
            | ErrorCode::MethodNotAllowed
            | ErrorCode::NamespaceExists
            | ErrorCode::RevisionMismatch
            | ErrorCode::Conflict
            | ErrorCode::PayloadTooLarge
            | ErrorCode::UnsupportedMediaType
            | ErrorCode::Internal
            | ErrorCode::OutcomeUnknown
            | ErrorCode::NotImplemented => false,
        }
    }
}

/// The body of an answer that is not a success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Display)]
#[display("{message}")]
// Generated clients use this name.
#[schemars(rename = "ApiErrorWithErrorDetails")]
#[non_exhaustive]
pub struct ApiError {
    /// The HTTP status. Clients of the original system read it from the body.
    pub code: u16,
    /// The reason, for programs.
    pub error: ErrorCode,
    /// The reason and what to do about it, for people.
    pub message: String,
    /// The invalid field, parameter or header, for `invalid_argument`; also the field of a registration that only an
    /// admin may make.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Always null. Clients of the original system expect the key.
    #[serde(default)]
    pub data: (),
    /// The message with a code, where programs need more than `error` to tell errors apart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coded_message: Option<Box<Reason>>,
    /// The hazards of a change that its request has not confirmed.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub hazards: Box<[Hazard]>,
}

/// An error may quote its input, and the path of a field has the client's keys.
const MESSAGE_MAX_BYTES: usize = 1_500;
const FIELD_MAX_BYTES: usize = 200;

impl ApiError {
    /// Returns an error that is not about a single field.
    pub fn new(error: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code: error.status(),
            error,
            message: shorten(message.into(), MESSAGE_MAX_BYTES),
            field: None,
            data: (),
            coded_message: None,
            hazards: Box::default(),
        }
    }

    /// Returns an `invalid_argument` error about `field`, which is put before the message. An empty `field` means the
    /// whole body.
    pub fn invalid(field: impl Into<String>, message: impl fmt::Display) -> Self {
        let field = shorten(field.into(), FIELD_MAX_BYTES);
        let message = if field.is_empty() { message.to_string() } else { format!("{field}: {message}") };
        Self { field: Some(field), ..Self::new(ErrorCode::InvalidArgument, message) }
    }
}

impl std::error::Error for ApiError {}
