//! Services behind the gateway: an HTTP service that records its requests, and services that use the socket
//! directly.

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::own_address;

/// The path of the health checks.
const HEALTH_PATH: &str = "/api/status";

pub(crate) type AnyBody = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;
type Handler =
    Arc<dyn Fn(Request<Incoming>) -> Pin<Box<dyn Future<Output = Response<AnyBody>> + Send>> + Send + Sync>;

/// The requests that a service has received, and its health.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(crate) connections: AtomicU64,
    pub(crate) requests: AtomicU64,
    pub(crate) checks: AtomicU64,
    pub(crate) health_status: AtomicU16,
    /// While this is set, health checks get no response.
    pub(crate) holds_checks: AtomicBool,
    /// The heads of the requests: the request line, then the sorted header lines.
    pub(crate) heads: Mutex<Vec<Vec<String>>>,
}

/// Ends when it is dropped.
pub(crate) struct Service {
    pub(crate) address: SocketAddr,
    pub(crate) seen: Arc<Seen>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Service {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Service {
    /// Responds to each request with this name.
    pub(crate) async fn named(name: &'static str) -> Self {
        Self::answering(move |_| async move { Response::new(full(name)) }).await
    }

    /// The same at this address.
    pub(crate) async fn named_at(name: &'static str, address: SocketAddr) -> Self {
        let handler: Handler = Arc::new(move |_| Box::pin(async move { Response::new(full(name)) }));
        Self::start_at(address, move |stream, seen| serve(stream, Arc::clone(&handler), seen)).await
    }

    /// Responds to each request with this name. Requests for `/slow` wait until the returned function is called.
    pub(crate) async fn gated(name: &'static str) -> (Self, impl FnOnce()) {
        let gate = CancellationToken::new();
        let released = gate.clone();
        let service = Self::answering(move |request| {
            let released = released.clone();
            async move {
                if request.uri().path() == "/slow" {
                    released.cancelled().await;
                }
                Response::new(full(name))
            }
        })
        .await;
        (service, move || gate.cancel())
    }

    /// Responds to each request with the result of a function.
    pub(crate) async fn answering<F, R>(handler: F) -> Self
    where
        F: Fn(Request<Incoming>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<AnyBody>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |request| Box::pin(handler(request)));
        Self::start(move |stream, seen| serve(stream, Arc::clone(&handler), seen)).await
    }

    /// Passes each connection to a function.
    pub(crate) async fn raw<F, R>(connection: F) -> Self
    where
        F: Fn(TcpStream) -> R + Send + Sync + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        Self::start(move |stream, _| connection(stream)).await
    }

    async fn start<F, R>(connection: F) -> Self
    where
        F: Fn(TcpStream, Arc<Seen>) -> R + Send + Sync + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        Self::start_at(own_address(), connection).await
    }

    async fn start_at<F, R>(address: SocketAddr, connection: F) -> Self
    where
        F: Fn(TcpStream, Arc<Seen>) -> R + Send + Sync + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let seen = Arc::new(Seen { health_status: AtomicU16::new(200), ..Seen::default() });
        let noted = Arc::clone(&seen);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                noted.connections.fetch_add(1, Ordering::SeqCst);
                connections.spawn(connection(stream, Arc::clone(&noted)));
            }
        });
        Self { address, seen, task }
    }

    pub(crate) fn requests(&self) -> u64 {
        self.seen.requests.load(Ordering::SeqCst)
    }

    pub(crate) fn connections(&self) -> u64 {
        self.seen.connections.load(Ordering::SeqCst)
    }

    pub(crate) fn checks(&self) -> u64 {
        self.seen.checks.load(Ordering::SeqCst)
    }

    /// Ends like a killed process: closes open connections and refuses new ones.
    pub(crate) async fn kill(mut self) -> SocketAddr {
        self.task.abort();
        let _ = (&mut self.task).await;
        self.address
    }

    pub(crate) fn set_health_status(&self, status: u16) {
        self.seen.health_status.store(status, Ordering::SeqCst);
    }

    pub(crate) fn hold_checks(&self, holds: bool) {
        self.seen.holds_checks.store(holds, Ordering::SeqCst);
    }

    /// Returns the head of the last request.
    pub(crate) fn last_head(&self) -> Vec<String> {
        self.seen.heads.lock().unwrap().last().cloned().unwrap_or_default()
    }
}

async fn serve(stream: TcpStream, handler: Handler, seen: Arc<Seen>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let (handler, seen) = (Arc::clone(&handler), Arc::clone(&seen));
        async move {
            if request.uri().path() == HEALTH_PATH {
                seen.checks.fetch_add(1, Ordering::SeqCst);
                while seen.holds_checks.load(Ordering::SeqCst) {
                    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                }
                let mut response = Response::new(full("health"));
                *response.status_mut() = seen.health_status.load(Ordering::SeqCst).try_into().unwrap();
                return Ok::<_, Infallible>(response);
            }
            seen.requests.fetch_add(1, Ordering::SeqCst);
            let line = format!("{} {}", request.method(), request.uri());
            let headers = request.headers().iter();
            let mut lines: Vec<_> = headers
                .map(|(name, value)| format!("{name}: {}", String::from_utf8_lossy(value.as_bytes())))
                .collect();
            lines.sort();
            lines.insert(0, line);
            seen.heads.lock().unwrap().push(lines);
            Ok(handler(request).await)
        }
    });
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

/// Returns a complete body.
pub(crate) fn full(text: impl Into<Bytes>) -> AnyBody {
    Full::new(text.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Returns a body whose pieces arrive when the test sends them.
pub(crate) fn channel(
    capacity: usize,
) -> (tokio::sync::mpsc::Sender<Result<http_body::Frame<Bytes>, std::io::Error>>, AnyBody) {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(capacity);
    let body = Frames(Box::new(move |cx| receiver.poll_recv(cx)));
    (sender, body.boxed_unsync())
}

type FrameResult = Result<http_body::Frame<Bytes>, std::io::Error>;

type PollFrame = dyn FnMut(&mut std::task::Context<'_>) -> std::task::Poll<Option<FrameResult>> + Send;

struct Frames(Box<PollFrame>);

impl http_body::Body for Frames {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<http_body::Frame<Bytes>, Self::Error>>> {
        (self.0)(cx).map(|frame| frame.map(|frame| frame.map_err(Into::into)))
    }
}
