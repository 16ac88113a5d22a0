//! Runs one TCP or HTTP check. It follows no redirect and reads no body.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::body::Body;
use hyper::header::{CONNECTION, HOST, HeaderValue, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use kenger_types::{Host, Port, check_node_address};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout_at};

use crate::node_data::{HttpProbe, Probe, Status};

pub(super) async fn run(host: &Host, probe: &Probe) -> Status {
    let deadline = Instant::now() + Duration::from_millis(probe.timeout_ms);
    let stream = match timeout_at(deadline, connect(host, probe.port)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => return Status::Critical,
        Ok(Err(_)) | Err(_) => return Status::Unreachable,
    };
    let Some(http) = &probe.http else { return Status::Passing };

    match timeout_at(deadline, request(stream, &host.authority(probe.port), http)).await {
        Ok(Ok(StatusCode::TOO_MANY_REQUESTS)) => Status::Warning,
        Ok(Ok(status)) if status.is_success() || status.is_redirection() => Status::Passing,
        _ => Status::Critical,
    }
}

/// A name may resolve to an address that no node may have.
pub(super) async fn connect(host: &Host, port: Port) -> io::Result<TcpStream> {
    let addresses = lookup_host((host.as_str(), port.get())).await?;
    let allowed: Vec<SocketAddr> =
        addresses.filter(|address| check_node_address(address.ip()).is_ok()).collect();
    TcpStream::connect(&allowed[..]).await
}

async fn request(
    stream: TcpStream,
    authority: &str,
    probe: &HttpProbe,
) -> Result<StatusCode, Box<dyn Error + Send + Sync>> {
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
