//! Recognizes requests that a proxy has forwarded, whose connection therefore says nothing about their client.
//!
//! A client can forge these signs, so they may only take rights away.

use http::header::{CONNECTION, FORWARDED, VIA};
use http::{HeaderMap, HeaderValue, Version};

/// The `Via` of a gateway's admin API. It does not count as a proxy, because it names each client that is not on its machine.
pub const ADMIN_API_VIA: &str = "1.1 kenger-gateway";

/// Gateways add `CDN-Loop` (RFC 8586) to each request for a node. Neither a route nor a client can remove it.
const HEADERS: [&str; 6] =
    ["cdn-loop", "forwarded", "x-real-ip", "x-client-ip", "true-client-ip", "cf-connecting-ip"];

/// Returns true if the request has passed a proxy.
pub fn is_proxied(headers: &HeaderMap) -> bool {
    headers.iter().any(|(name, value)| {
        HEADERS.contains(&name.as_str())
            || name.as_str().starts_with("x-forwarded-")
            || (name == VIA && value != ADMIN_API_VIA)
    })
}

/// Makes [`is_proxied`] true.
pub fn mark(headers: &mut HeaderMap) {
    // RFC 7239, section 6.2.
    headers.entry(FORWARDED).or_insert(HeaderValue::from_static("for=unknown"));
}

/// Marks a request from the bare `proxy_pass` of nginx before 1.29.7, which sends HTTP/1.0 with a redundant `Connection: close`.
/// Later versions look like a direct client.
pub fn mark_default_nginx(version: Version, headers: &mut HeaderMap) {
    if version == Version::HTTP_10 && headers.get(CONNECTION).is_some_and(|value| value == "close") {
        mark(headers);
    }
}
