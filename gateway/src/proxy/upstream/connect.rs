//! Opens connections to nodes for all protocols, and records failures at the endpoint.

use std::io::{self, ErrorKind};
use std::time::Duration;

use kenger_types::log::THROTTLED;

use crate::config::UpstreamConfig;
use crate::dial::{DialError, Dialer, HttpVersion, explain_tls_error};
use crate::proxy::error::ProxyError;
use crate::proxy::stream::Stream;
use crate::routing::{Endpoint, FAILURES_MAX, InFlight};

/// Connects, with TLS if the node's transport has it. Without a `version`, the connection carries the bytes of a TCP listener,
/// whose client does any TLS itself.
pub(super) async fn connect(
    dialer: &Dialer,
    config: &UpstreamConfig,
    usage: &InFlight,
    version: Option<HttpVersion>,
    timeout: Duration,
) -> Result<Stream, ProxyError> {
    let endpoint = &usage.endpoint;
    let mut may_wait = true;
    let tcp = loop {
        let tcp = endpoint.connect(dialer, timeout).await.map_err(|error| connect_error(usage, &error))?;
        if !(may_wait && endpoint.is_unchecked()) {
            break tcp;
        }

        // A server with one thread would wait for a request on this connection, and not respond to the check.
        drop(tcp);
        Box::pin(endpoint.await_check()).await;
        may_wait = false;
    };
    // The kernel repeats a SYN for seconds, until the next owner of the address accepts it.
    if endpoint.is_excluded(dialer) {
        usage.fail();
        return Err(ProxyError::ConnectFailed);
    }

    let mut stream = Stream::new(tcp);
    let Some(version) = version.filter(|_| endpoint.transport.protocol.is_tls()) else { return Ok(stream) };

    let timeout = handshake_timeout(config, timeout);
    let shaken = Box::pin(tokio::time::timeout(timeout, handshake(&mut stream, endpoint, version))).await;
    shaken
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|error| tls_error(usage, version, &error))?;
    Ok(stream)
}

/// The timeout for connecting may be cut short to skip a dead machine. A handshake waits for a process that may only be busy.
pub(super) fn handshake_timeout(config: &UpstreamConfig, connect_timeout: Duration) -> Duration {
    connect_timeout.max(config.connect_timeout)
}

async fn handshake(stream: &mut Stream, endpoint: &Endpoint, version: HttpVersion) -> io::Result<()> {
    let (config, name) = endpoint.transport.tls_client(&endpoint.host, version).await?;
    stream.connect_tls(config, name).await?;
    version.check_negotiated(stream.alpn_protocol())
}

/// Records a failed connection, and returns the error for the client.
pub(super) fn connect_error(usage: &InFlight, error: &DialError) -> ProxyError {
    let endpoint = &usage.endpoint;
    usage.fail();
    endpoint.record_connect_error(error.kind());
    tracing::debug!(host = %endpoint.host, port = %endpoint.port, %error, "no connection to a node");

    match error {
        DialError::Unresolved => ProxyError::ResolveFailed,
        DialError::Barred(..) => ProxyError::AddressBarred,
        DialError::Timeout => ProxyError::ConnectTimeout,
        DialError::Io(_) => ProxyError::ConnectFailed,
    }
}

fn tls_error(usage: &InFlight, version: HttpVersion, error: &io::Error) -> ProxyError {
    let endpoint = &usage.endpoint;
    usage.fail();
    // A WebSocket request uses HTTP/1.1 with any node. If that failure counted, a client could take HTTP/2 nodes out of service.
    if version == endpoint.transport.http_version() {
        endpoint.record_failure(FAILURES_MAX);
    }

    let cause = explain_tls_error(error).to_string();
    tracing::warn!(target: THROTTLED, node = endpoint.authority, cause, "TLS handshake with a node failed");
    if error.kind() == ErrorKind::TimedOut { ProxyError::ConnectTimeout } else { ProxyError::TlsFailed }
}

pub(super) fn http2_error(usage: &InFlight, error: &io::Error) -> ProxyError {
    usage.fail();
    usage.endpoint.record_failure(FAILURES_MAX);
    tracing::warn!(target: THROTTLED, node = usage.endpoint.authority, %error, "HTTP/2 handshake with a node failed");
    if error.kind() == ErrorKind::TimedOut { ProxyError::ConnectTimeout } else { ProxyError::Http2Failed }
}
