//! Runs one TCP, HTTP or gRPC check. It follows no redirect and reads no HTTP body.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::Body;
use hyper::header::{CONNECTION, HOST, HeaderValue, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use kenger_grpc::Channel;
use kenger_outbound::{BoxStream, system_roots};
use kenger_tls::Verifier;
use kenger_types::log::THROTTLED;
use kenger_types::policy::GRPC_HEALTH_PATH;
use kenger_types::{Host, Port, check_node_address};
use prost::Message;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

use crate::node_data::{HttpProbe, Probe, Status, TlsProbe};

const GRPC_SERVING: i32 = 1;
/// The rest of a longer reply is ignored. The usual one has two bytes.
const GRPC_REPLY_MAX_BYTES: usize = 1 << 10;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

pub(super) async fn run(host: &Host, probe: &Probe) -> Status {
    let deadline = Instant::now() + Duration::from_millis(probe.timeout_ms);
    let stream = match timeout_at(deadline, connect(host, probe.port)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => return Status::Critical,
        Ok(Err(_)) | Err(_) => return Status::Unreachable,
    };

    match timeout_at(deadline, exchange(Box::new(stream), &host.authority(probe.port), probe)).await {
        Ok(Ok(status)) => status,
        Ok(Err(_)) | Err(_) => Status::Critical,
    }
}

async fn exchange(mut stream: BoxStream, authority: &str, probe: &Probe) -> Result<Status> {
    if let Some(tls) = &probe.tls {
        stream = handshake(stream, tls, probe.grpc.is_some()).await.inspect_err(|error| {
            tracing::warn!(target: THROTTLED, %error, "the TLS handshake of a check of {authority} failed");
        })?;
    }
    if let Some(service) = &probe.grpc {
        let scheme = if probe.tls.is_some() { "https" } else { "http" };
        return grpc_health(stream, &format!("{scheme}://{authority}"), service.clone()).await;
    }

    let Some(http) = &probe.http else { return Ok(Status::Passing) };
    Ok(match request(stream, authority, http).await? {
        StatusCode::TOO_MANY_REQUESTS => Status::Warning,
        status if status.is_success() || status.is_redirection() => Status::Passing,
        _ => Status::Critical,
    })
}

async fn handshake(stream: BoxStream, tls: &TlsProbe, is_http2: bool) -> Result<BoxStream> {
    static SYSTEM: LazyLock<Option<Arc<Verifier>>> =
        LazyLock::new(|| Verifier::new(Vec::new(), system_roots(), true));

    let verifier = if tls.skip_verify {
        Verifier::insecure()
    } else {
        spawn_blocking(|| SYSTEM.clone()).await?.ok_or("this machine has no root certificates")?
    };
    let mut config = verifier.client_config()?;
    config.alpn_protocols.extend(is_http2.then(|| b"h2".to_vec()));
    let name = tls.server_name.as_str().to_owned().try_into()?;
    Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(name, stream).await?))
}

/// Request and reply have only field 1, which is how prost encodes a bare value.
async fn grpc_health(stream: BoxStream, origin: &str, service: String) -> Result<Status> {
    let request = kenger_grpc::request(origin, GRPC_HEALTH_PATH, &service.encode_to_vec())?;
    let mut reply = Vec::<u8>::new();
    let keep = |piece: &[u8]| reply.extend(piece.iter().take(GRPC_REPLY_MAX_BYTES - reply.len()));
    Channel::open(stream).await?.unary(request, keep).await?;
    Ok(if i32::decode(&reply[..])? == GRPC_SERVING { Status::Passing } else { Status::Critical })
}

/// A name may resolve to an address that no node may have.
pub(super) async fn connect(host: &Host, port: Port) -> io::Result<TcpStream> {
    let addresses = lookup_host((host.as_str(), port.get())).await?;
    let allowed: Vec<SocketAddr> =
        addresses.filter(|address| check_node_address(address.ip()).is_ok()).collect();
    TcpStream::connect(&allowed[..]).await
}

async fn request(stream: BoxStream, authority: &str, probe: &HttpProbe) -> Result<StatusCode> {
    let mut request =
        Request::builder().method(if probe.head { Method::HEAD } else { Method::GET }).uri(&probe.target);
    for (name, value) in &probe.headers {
        request = request.header(name, value);
    }
    let mut request = request.body(Body::empty())?;
    let headers = request.headers_mut();
    headers.entry(HOST).or_insert(authority.parse()?);
    headers
        .entry(USER_AGENT)
        .or_insert(HeaderValue::from_static(concat!("kenger/", env!("CARGO_PKG_VERSION"))));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));

    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let connection = async {
        // The response reports its error.
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        response = sender.send_request(request) => Ok(response?.status()),
        never = connection => never,
    }
}
