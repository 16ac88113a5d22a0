//! Runs one TCP, HTTP or gRPC check. It connects only to the node's own host, and reads no HTTP body.

use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::Bytes;
use hyper::header::{CONNECTION, LOCATION};
use hyper::{Method, Request};
use kenger_cluster::state::NodeRecord;
use kenger_net::port_check;
use kenger_outbound::check::{self, Connection, GrpcHealth, Reply, Result};
use kenger_outbound::{BoxStream, system_roots};
use kenger_tls::Verifier;
use kenger_types::log::THROTTLED;
use kenger_types::{Host, Port, check_node_address};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};
use url::{Position, Url};

use crate::node_data::{HttpProbe, Probe, Status, TlsProbe};
use crate::registration;

/// As in Consul, the redirects of one check end after this many requests.
const REQUESTS_MAX: usize = 10;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);

/// The result of a check, or the probe that follows its redirect.
type Step = ControlFlow<Status, Probe>;

pub(super) async fn run(host: &Host, mut probe: Probe) -> Status {
    let deadline = Instant::now() + Duration::from_millis(probe.timeout_ms);
    if probe.tls.is_none() && probe.grpc.is_none() && probe.http.is_none() {
        return match timeout_at(deadline, check_port(host, probe.port)).await {
            Ok(Ok(())) => Status::Passing,
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Status::Critical,
            Ok(Err(_)) | Err(_) => Status::Unreachable,
        };
    }

    for _ in 0..REQUESTS_MAX {
        let stream = match timeout_at(deadline, connect(host, probe.port)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => break,
            Ok(Err(_)) | Err(_) => return Status::Unreachable,
        };
        match timeout_at(deadline, exchange(Box::new(stream), host, &probe)).await {
            Ok(Ok(Break(status))) => return status,
            Ok(Ok(Continue(next))) => probe = next,
            Ok(Err(_)) | Err(_) => break,
        }
    }
    Status::Critical
}

async fn exchange(mut stream: BoxStream, host: &Host, probe: &Probe) -> Result<Step> {
    let origin =
        format!("{}://{}", if probe.tls.is_some() { "https" } else { "http" }, host.authority(probe.port));
    if let Some(tls) = &probe.tls {
        stream = handshake(stream, tls, probe.grpc.is_some()).await.inspect_err(|error| {
            tracing::warn!(target: THROTTLED, %error, "the TLS handshake of a check of {origin} failed");
        })?;
    }
    if let Some(service) = &probe.grpc {
        let reply = Connection::open(stream, true).await?.call(&origin.parse()?, service).await?;
        let is_serving = reply == Reply::Grpc(GrpcHealth::Serving);
        return Ok(Break(if is_serving { Status::Passing } else { Status::Critical }));
    }
    let Some(http) = &probe.http else { return Ok(Break(Status::Passing)) };

    let url = origin + &http.target;
    let mut request = Request::builder().method(if http.head { Method::HEAD } else { Method::GET }).uri(&url);
    for (name, value) in &http.headers {
        request = request.header(name, value);
    }
    let request = request.header(CONNECTION, "close").body(Bytes::new())?;
    let response = Connection::open(stream, false).await?.send(request).await?;
    match (response.status().as_u16(), response.headers().get(LOCATION)) {
        (200..=299, _) => Ok(Break(Status::Passing)),
        (429, _) => Ok(Break(Status::Warning)),
        (301..=303 | 307 | 308, Some(location)) if !http.disable_redirects => {
            redirect(host, probe.clone(), &Url::parse(&url)?.join(str::from_utf8(location.as_bytes())?)?)
        }
        _ => Ok(Break(Status::Critical)),
    }
}

/// A redirect to another host, such as a login page, passes unseen: no client may make the leader send requests there.
fn redirect(host: &Host, probe: Probe, url: &Url) -> Result<Step> {
    let named = registration::host("Location", url.host_str().unwrap_or_default());
    let Some(server_name) = named.ok().filter(|named| registration::is_own_host(named, host)) else {
        return Ok(Break(Status::Passing));
    };
    let target = url[Position::BeforePath..Position::AfterQuery].to_owned();
    let skip_verify = probe.http.as_ref().is_some_and(|http| http.skip_verify);
    Ok(Continue(Probe {
        port: url.port_or_known_default().unwrap_or_default().to_string().parse()?,
        http: probe.http.map(|http| HttpProbe { target, ..http }),
        tls: (url.scheme() == "https").then_some(probe.tls.unwrap_or(TlsProbe { server_name, skip_verify })),
        ..probe
    }))
}

async fn handshake(stream: BoxStream, tls: &TlsProbe, is_http2: bool) -> Result<BoxStream> {
    static SYSTEM: LazyLock<Option<Arc<Verifier>>> =
        LazyLock::new(|| Verifier::new(Vec::new(), system_roots(), true));

    let verifier = if tls.skip_verify {
        Verifier::insecure()
    } else {
        spawn_blocking(|| SYSTEM.clone()).await?.ok_or("this machine has no root certificates")?
    };
    check::secure(stream, verifier, &tls.server_name, is_http2).await
}

/// A name may resolve to an address that no node may have.
async fn allowed_addresses(host: &Host, port: Port) -> io::Result<Vec<SocketAddr>> {
    let addresses = lookup_host((host.as_str(), port.get())).await?;
    Ok(addresses.filter(|address| check_node_address(address.ip()).is_ok()).collect())
}

async fn connect(host: &Host, port: Port) -> io::Result<TcpStream> {
    try_addresses(host, port, kenger_net::connect_to).await
}

async fn check_port(host: &Host, port: Port) -> io::Result<()> {
    try_addresses(host, port, port_check::check).await
}

/// Tries the addresses in turn. Returns the first success, or the last error.
async fn try_addresses<T, F: Future<Output = io::Result<T>>>(
    host: &Host,
    port: Port,
    open: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut result = Err(io::ErrorKind::NotFound.into());
    for address in allowed_addresses(host, port).await? {
        result = open(address).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

/// Returns whether a node's port accepts or refuses connections; `None` if it cannot be reached.
pub(crate) async fn is_listening(node: &NodeRecord) -> Option<bool> {
    match timeout_at(Instant::now() + CONNECT_TIMEOUT, check_port(&node.host, node.port)).await.ok()? {
        Ok(()) => Some(true),
        Err(error) => (error.kind() == io::ErrorKind::ConnectionRefused).then_some(false),
    }
}
