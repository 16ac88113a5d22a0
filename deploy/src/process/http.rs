//! The HTTP clients for health checks.

use hyper::Uri;
use kenger_outbound::check;
use kenger_types::policy::UpstreamPolicy;
use reqwest::Url;

/// Returns a builder for direct `http://` requests. reqwest's default would load the system's root certificates,
/// which is slow, and fails in an image that has none.
pub fn plaintext_client() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().tls_certs_only([])
}

/// Returns the URL of a path on a node. Percent-encodes what a request must not contain.
pub(crate) fn node_url(upstream: &UpstreamPolicy, authority: &str, path: &str) -> check::Result<Uri> {
    let url = Url::parse(&format!("http://node{path}"))?;
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    Ok(format!("{}://{authority}{}{query}", check::scheme(upstream), url.path()).parse()?)
}
