//! Reads and classifies HTTP responses: whether the request was carried out, refused, or perhaps carried out.

use std::time::Duration;

use http::StatusCode;
use http::header::{ETAG, HeaderMap};
use kenger_types::api::header;
use kenger_types::review::Hazard;
use kenger_types::{ApiError, ErrorCode, Reason, Revision};
use serde::Deserialize;

use super::progress::Progress;
use crate::transport::{AnyTransport, RequestBuilder, SendError, TransportResponse};

/// The size limit of a response in bytes.
pub const RESPONSE_MAX_BYTES: usize = 256 << 20;

/// A complete response.
#[derive(Debug)]
pub(super) struct RawAnswer {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Vec<u8>,
}

impl RawAnswer {
    pub(super) fn revision(&self) -> Option<Revision> {
        self.number(header::REVISION).map(Revision)
    }

    pub(super) fn leader_lag(&self) -> Option<Duration> {
        self.number(header::LEADER_LAG_MS).map(Duration::from_millis)
    }

    pub(super) fn etag(&self) -> Option<String> {
        self.headers.get(ETAG)?.to_str().ok().map(str::to_owned)
    }

    /// Refuses successful answers that are not JSON: they come from another program.
    pub(super) fn require_json(self) -> Result<Self, AttemptError> {
        let is_json = matches!(self.body.trim_ascii_start().first(), Some(b'{' | b'['));
        if is_json || self.status == StatusCode::NOT_MODIFIED {
            Ok(self)
        } else {
            Err(AttemptError::Unexpected(describe(self.status, &self.body)))
        }
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.headers.get(name)?.to_str().ok()?.parse().ok()
    }
}

/// Sends a request and reads the whole response.
pub(super) async fn exchange(
    transport: &AnyTransport,
    request: RequestBuilder,
    progress: &Progress,
) -> Result<RawAnswer, SendError> {
    let TransportResponse { status, headers, body: mut chunks } = transport.send(request).await?;
    progress.record();

    let mut body = Vec::new();
    while let Some(chunk) = chunks.next().await? {
        if body.len() + chunk.len() > RESPONSE_MAX_BYTES {
            return Err(SendError::Lost(format!("the response is larger than {RESPONSE_MAX_BYTES} bytes")));
        }
        body.extend_from_slice(&chunk);
        progress.record();
    }
    Ok(RawAnswer { status, headers, body })
}

/// The reason why one endpoint did not carry out a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AttemptError {
    /// The member refused the request; other members would, too.
    Refused(ApiError),
    /// Nothing was done; another member may do it.
    NotDone(Option<ErrorCode>, String),
    /// The TCP or TLS handshake was late, so nothing was sent. A lost packet or a short stall may be the cause.
    ConnectTimeout(String),
    /// The request may have been carried out.
    Unknown(Option<ErrorCode>, String),
    /// The response is not that of a registry member.
    Unexpected(String),
    /// The server could not be verified, so nothing was sent.
    Untrusted(String),
}

impl From<SendError> for AttemptError {
    fn from(error: SendError) -> Self {
        match error {
            SendError::NotConnected(reason) => Self::NotDone(None, reason),
            SendError::ConnectTimeout(reason) => Self::ConnectTimeout(reason),
            SendError::Untrusted(reason) => Self::Untrusted(reason),
            SendError::Lost(reason) => Self::Unknown(None, reason),
        }
    }
}

/// An [`ApiError`] whose error code may be from a later version.
#[derive(Deserialize)]
struct ErrorBody {
    code: u16,
    error: serde_json::Value,
    message: String,
    #[serde(default)]
    field: Option<String>,
    #[serde(default)]
    coded_message: Option<Box<Reason>>,
    #[serde(default)]
    hazards: Box<[Hazard]>,
}

/// Returns `Ok` for successful responses.
pub(crate) fn check_response(status: StatusCode, body: &[u8]) -> Result<(), AttemptError> {
    if status.is_success() || status == StatusCode::NOT_MODIFIED {
        return Ok(());
    }
    let error = serde_json::from_slice::<ErrorBody>(body).ok().filter(|error| error.code == status.as_u16());
    let code = error.as_ref().and_then(|error| ErrorCode::deserialize(&error.error).ok());
    let text = error.as_ref().map_or_else(|| describe(status, body), |error| error.message.clone());
    Err(match status {
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => AttemptError::NotDone(code, text),
        status if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED => {
            AttemptError::Unknown(code, text)
        }
        _ => match error {
            Some(ErrorBody { field, coded_message, hazards, .. }) => {
                let code = code.unwrap_or_else(|| general_code(status));
                let mut error = ApiError::new(code, text);
                error.field = field;
                error.coded_message = coded_message;
                error.hazards = hazards;
                AttemptError::Refused(error)
            }
            None => AttemptError::Unexpected(text),
        },
    })
}

/// Returns the code for a refusal whose own code this version does not know.
fn general_code(status: StatusCode) -> ErrorCode {
    match status {
        StatusCode::UNAUTHORIZED => ErrorCode::Unauthenticated,
        StatusCode::FORBIDDEN => ErrorCode::PermissionDenied,
        StatusCode::NOT_FOUND => ErrorCode::PathNotFound,
        StatusCode::CONFLICT => ErrorCode::Conflict,
        _ => ErrorCode::InvalidArgument,
    }
}

/// The number of characters of an unknown body that error messages show.
const EXCERPT_MAX_CHARS: usize = 120;

/// Describes a response that is not one of a member.
fn describe(status: StatusCode, body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let printable = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let excerpt: String = printable.take(EXCERPT_MAX_CHARS).collect();
    let excerpt = excerpt.trim();
    if excerpt.is_empty() { format!("HTTP {status}") } else { format!("HTTP {status}: {excerpt}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(status: u16, body: &str) -> AttemptError {
        check_response(StatusCode::from_u16(status).unwrap(), body.as_bytes()).unwrap_err()
    }

    fn sent(error: ErrorCode) -> AttemptError {
        let body = serde_json::to_string(&ApiError::new(error, "why")).unwrap();
        error_of(error.status(), &body)
    }

    #[test]
    fn each_error_code_is_classified() {
        use ErrorCode::*;
        for code in [TooManyRequests, NoLeader, NotReady] {
            assert_eq!(sent(code), AttemptError::NotDone(Some(code), "why".to_owned()));
            assert!(code.is_retryable());
        }
        for code in [Internal, OutcomeUnknown] {
            assert_eq!(sent(code), AttemptError::Unknown(Some(code), "why".to_owned()));
        }
        for code in [
            InvalidArgument,
            Unauthenticated,
            PermissionDenied,
            NamespaceNotFound,
            NodeNotFound,
            PathNotFound,
            ConfigNotFound,
            ConfigExists,
            NotImplemented,
        ] {
            assert_eq!(sent(code), AttemptError::Refused(ApiError::new(code, "why")));
        }
        for code in [
            MethodNotAllowed,
            NamespaceExists,
            RevisionMismatch,
            Conflict,
            PayloadTooLarge,
            UnsupportedMediaType,
        ] {
            assert_eq!(sent(code), AttemptError::Refused(ApiError::new(code, "why")));
        }
    }

    #[test]
    fn an_error_has_the_code_of_its_message() {
        let endpoint: crate::Endpoint = "127.0.0.1:1".parse().unwrap();
        let coded = serde_json::json!({"code": "token_revoked", "text": "another wording"});

        for (coded, code) in [(None, "verbatim"), (Some(coded), "token_revoked")] {
            let body = serde_json::json!({
                "code": 401, "error": "unauthenticated", "message": "another wording", "coded_message": coded,
            });
            let AttemptError::Refused(error) = error_of(401, &body.to_string()) else {
                panic!("not refused")
            };
            let error = crate::Error::Refused { endpoint: endpoint.clone(), error };

            assert_eq!(error.reason().unwrap().code(), code);
        }
    }

    #[test]
    fn the_field_of_an_error_is_kept() {
        let body = serde_json::to_string(&ApiError::invalid("port", "too large")).unwrap();
        let AttemptError::Refused(error) = error_of(400, &body) else { panic!("not refused") };
        assert_eq!(error.field.as_deref(), Some("port"));
        assert_eq!(error.message, "port: too large");
    }

    #[test]
    fn responses_of_other_servers_are_classified_by_status() {
        assert_eq!(
            error_of(503, "<html>"),
            AttemptError::NotDone(None, "HTTP 503 Service Unavailable: <html>".to_owned())
        );
        assert_eq!(error_of(502, ""), AttemptError::Unknown(None, "HTTP 502 Bad Gateway".to_owned()));
        assert_eq!(
            error_of(404, "no\nthing"),
            AttemptError::Unexpected("HTTP 404 Not Found: no thing".to_owned())
        );
        assert_eq!(error_of(302, ""), AttemptError::Unexpected("HTTP 302 Found".to_owned()));
        let others = r#"{"status":404,"error":"Not Found","message":"No message available"}"#;
        assert!(matches!(error_of(404, others), AttemptError::Unexpected(_)));
    }

    #[test]
    fn not_modified_counts_as_a_success() {
        assert_eq!(check_response(StatusCode::NOT_MODIFIED, b""), Ok(()));
        assert_eq!(check_response(StatusCode::OK, b"{}"), Ok(()));
    }

    #[test]
    fn the_error_codes_of_later_versions_are_classified_by_status() {
        let later = r#"{"code":409,"error":"frozen","message":"the namespace is frozen","data":null}"#;
        assert_eq!(
            error_of(409, later),
            AttemptError::Refused(ApiError::new(ErrorCode::Conflict, "the namespace is frozen"))
        );
        let later = r#"{"code":503,"error":"restoring","message":"come back","data":null}"#;
        assert!(matches!(error_of(503, later), AttemptError::NotDone(None, _)));
    }
}
