//! The HTTP client for health checks.

/// Returns a builder for direct `http://` requests. reqwest's default would load the system's root certificates,
/// which is slow, and fails in an image that has none.
pub fn plaintext_client() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().tls_certs_only([])
}
