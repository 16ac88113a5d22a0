//! A web service that names itself in each response.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::HeaderName;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The response header with the service's `host:port`.
pub const ANSWERED_BY: &str = "x-answered-by";
/// The request header with the key for the [`FailureLog`].
pub const REQUEST_ID: &str = "x-test-request";

/// The first service that failed each request. A gateway's retry hides that failure from the client.
#[derive(Debug, Clone, Default)]
pub struct FailureLog(Arc<Mutex<BTreeMap<String, SocketAddr>>>);

impl FailureLog {
    /// Removes the entry of a request, and returns the service's `host:port`.
    pub fn take(&self, request_id: &str) -> Option<String> {
        self.0.lock().unwrap().remove(request_id).map(|address| address.to_string())
    }

    fn record<B>(&self, request: &Request<B>, address: SocketAddr) {
        if let Some(id) = request.headers().get(REQUEST_ID).and_then(|id| id.to_str().ok()) {
            self.0.lock().unwrap().entry(id.to_owned()).or_insert(address);
        }
    }
}

/// A running service. It stops when this is dropped.
#[derive(Debug)]
pub struct Service {
    address: SocketAddr,
    health: Arc<Health>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Health {
    /// This many of 1000 requests fail.
    failing: AtomicU32,
    fails_checks: AtomicBool,
    failures: FailureLog,
    random: Mutex<fastrand::Rng>,
}

impl Health {
    /// Health checks are independent of other requests. Otherwise gateways would avoid a node that fails.
    fn answer(&self, path: &str) -> StatusCode {
        if path != "/" {
            let fails = self.fails_checks.load(Ordering::Relaxed);
            return if fails { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
        }
        let fails = self.random.lock().unwrap().u32(..1_000) < self.failing.load(Ordering::Relaxed);
        if fails { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK }
    }
}

impl Service {
    pub async fn start() -> Result<Self, String> {
        Self::start_with_log(FailureLog::default()).await
    }

    pub async fn start_with_log(failures: FailureLog) -> Result<Self, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(|error| error.to_string())?;
        let address = listener.local_addr().map_err(|error| error.to_string())?;
        let stop = CancellationToken::new();
        let health = Arc::new(Health { failures, ..Health::default() });
        let task = tokio::spawn(accept(listener, address, Arc::clone(&health), stop.clone()));
        Ok(Self { address, health, stop, task })
    }

    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// From now on, health checks get status 503.
    pub fn fail_health_checks(&self) {
        self.health.fails_checks.store(true, Ordering::Relaxed);
    }

    /// From now on, this many of 1000 requests fail.
    pub fn fail(&self, per_mille: u32) {
        self.health.failing.store(per_mille, Ordering::Relaxed);
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.stop.cancel();
        self.task.abort();
    }
}

async fn accept(listener: TcpListener, address: SocketAddr, health: Arc<Health>, stop: CancellationToken) {
    while let Ok((stream, _)) = listener.accept().await {
        let (stop, health) = (stop.clone(), Arc::clone(&health));
        tokio::spawn(async move {
            tokio::select! {
                () = serve(stream, address, &health) => {}
                () = stop.cancelled() => {}
            }
        });
    }
}

async fn serve(stream: TcpStream, address: SocketAddr, health: &Health) {
    let answer = |request: Request<hyper::body::Incoming>| async move {
        let status = health.answer(request.uri().path());
        if status.is_server_error() {
            health.failures.record(&request, address);
        }

        let mut response = Response::new(Full::new(Bytes::from(format!("{status}\n"))));
        *response.status_mut() = status;
        let value = address.to_string().parse().expect("an address is a valid header value");
        response.headers_mut().insert(HeaderName::from_static(ANSWERED_BY), value);
        Ok::<_, Infallible>(response)
    };
    let connection = hyper::server::conn::http1::Builder::new();
    // The gateway handles broken connections.
    let _ = connection.serve_connection(TokioIo::new(stream), service_fn(answer)).await;
}
