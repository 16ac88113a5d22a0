//! The HTTP clients for health checks.

use std::net::SocketAddr;
use std::pin::pin;

use hyper::header::{ACCEPT, HOST};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use kenger_types::HealthPath;
use reqwest::Url;

/// Returns a builder for direct `http://` requests. reqwest's default would load the system's root certificates,
/// which is slow, and fails in an image that has none.
pub fn plaintext_client() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().tls_certs_only([])
}

/// Why a health check has no status.
pub(crate) enum Failure {
    NotConnected,
    Timeout,
    NotHttp,
}

/// Requests a path over a new connection. The caller sets the timeout.
///
/// This is for a port that may still be closed. reqwest could [connect to itself](kenger_net::connect_to) there.
pub(crate) async fn status_of(
    address: SocketAddr,
    host: &str,
    path: &HealthPath,
) -> Result<StatusCode, Failure> {
    // Percent-encodes what a request line must not contain.
    let url = Url::parse(&format!("http://{address}{path}")).map_err(|_| Failure::NotHttp)?;
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    let request = Request::get(format!("{}{query}", url.path())).header(HOST, host).header(ACCEPT, "*/*");
    let request = request.body(String::new()).map_err(|_| Failure::NotHttp)?;

    let stream = kenger_net::connect_to(address).await.map_err(|_| Failure::NotConnected)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|_| Failure::NotHttp)?;

    let mut response = pin!(sender.send_request(request));
    let response = tokio::select! {
        response = &mut response => response,
        // The server has closed the connection, perhaps after its response.
        _ = connection => response.await,
    };
    response.map(|response| response.status()).map_err(|_| Failure::NotHttp)
}
