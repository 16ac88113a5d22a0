//! Checks the `Host` header, and that a member without tokens on loopback serves only its own machine.

use axum::http::header::HOST;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Version};
use kenger_types::ErrorCode;
use kenger_types::address::is_local_host;

use crate::access::is_from_peer;
use crate::error::HttpError;

/// Requires one valid `Host`, as RFC 9112 does. If there are several, a proxy and this member could each use
/// another one.
pub(crate) fn check(version: Version, headers: &HeaderMap) -> Result<(), HttpError> {
    let invalid = |message: &str| Err(HttpError::invalid("Host", message).closing());
    let mut hosts = headers.get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (None, _) if version >= Version::HTTP_11 => invalid("is missing; HTTP/1.1 requires it"),
        (Some(_), Some(_)) => invalid("is given more than once"),
        (Some(host), None) if !is_host(host.as_bytes()) => invalid("is neither a host nor host:port"),
        _ => Ok(()),
    }
}

/// An empty host is valid, too: clients send it if the request target has no authority.
fn is_host(host: &[u8]) -> bool {
    host.is_empty() || (!host.contains(&b'@') && Authority::try_from(host).is_ok())
}

/// Refuses host names that a stranger may own, see [`is_local_host`].
pub(crate) fn check_is_local(headers: &HeaderMap) -> Result<(), HttpError> {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    if is_local_host(host) {
        return Ok(());
    }
    let message = format!(
        "without tokens, a member on a loopback address accepts only localhost or an IP address as the host, \
         not {host:?}: the request may come from a web page"
    );
    Err(HttpError::new(ErrorCode::PermissionDenied, message))
}

/// Rejects the clients of a proxy, which may be anywhere.
pub(crate) fn check_is_direct(headers: &HeaderMap) -> Result<(), HttpError> {
    if is_from_peer(headers) {
        return Ok(());
    }
    let message = "without tokens, a member on a loopback address accepts no requests through a proxy; configure a token";
    Err(HttpError::new(ErrorCode::PermissionDenied, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_hosts(hosts: &[&str]) -> HeaderMap {
        let value = |host: &&str| axum::http::HeaderValue::from_bytes(host.as_bytes()).unwrap();
        hosts.iter().map(|host| (HOST, value(host))).collect()
    }

    #[test]
    fn a_request_has_one_valid_host_which_http_1_0_may_leave_out() {
        let is_valid = |version, hosts: &[&str]| check(version, &with_hosts(hosts)).is_ok();
        for host in ["a", "a.example:80", "127.0.0.1:5000", "[::1]:5000", "[::1]", "a_b", ""] {
            assert!(is_valid(Version::HTTP_11, &[host]), "{host:?}");
        }
        for host in ["a b", "a/b", "u@a", "[::1", "a,b/", "é"] {
            assert!(!is_valid(Version::HTTP_11, &[host]), "{host:?}");
        }
        assert!(!is_valid(Version::HTTP_11, &[]) && is_valid(Version::HTTP_10, &[]));
        assert!(!is_valid(Version::HTTP_11, &["a", "a"]) && !is_valid(Version::HTTP_10, &["a", "b"]));
    }
}
