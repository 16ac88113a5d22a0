//! Writes the responses of the gateway itself.

use super::request::ResponseRules;
use super::response::{push_connection, push_status};
use super::target::ALLOWED_METHODS;
use crate::clock::http_date;
use crate::head::push_line;
use crate::proxy::error::ProxyError;

/// Contains [`ProxyError::code`]. Responses of a service do not have this header.
const ERROR_HEADER: &str = "x-kenger-gateway-error";

/// Appends the response for an error.
pub(crate) fn write_error(error: ProxyError, rules: ResponseRules, out: &mut Vec<u8>) {
    let (status, body) = (error.status(), error.body());
    push_status(out, status.as_u16(), status.canonical_reason().unwrap_or_default(), rules);
    push_line(out, b"content-type", b"application/json");
    push_line(out, b"content-length", body.len().to_string().as_bytes());
    push_line(out, b"date", http_date().as_bytes());
    push_line(out, ERROR_HEADER.as_bytes(), error.code().as_bytes());
    match error {
        ProxyError::NoNode(_) => push_line(out, b"retry-after", b"1"),
        ProxyError::MethodNotAllowed => push_line(out, b"allow", ALLOWED_METHODS),
        _ => {}
    }
    push_connection(out, rules.keeps_connection, rules);
    out.extend_from_slice(b"\r\n");
    if !rules.is_head {
        out.extend_from_slice(body.as_bytes());
    }
}
