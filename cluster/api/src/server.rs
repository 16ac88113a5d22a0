//! Accepts connections up to a limit, serves them with time limits, and closes them when the member stops.
//!
//! One port serves TLS and plaintext. A handshake counts as an idle connection of an unknown client, so it is among the
//! first to be closed at the limit.
//!
//! hyper itself answers requests that are not valid HTTP: with 400, with 414 (a target of more than 64 KiB) or
//! with 431 (a head that is too long, or has more than 100 headers). These responses have no body, so no
//! envelope either, and hyper has no hook to add one. The Rust SDK reports them as `Error::Unexpected`.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use kenger_cluster::connections::{ConnectionLimit, Place};
use kenger_cluster::env::{BoxStream, Stream};
use kenger_net::gateway_mark;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::io::InspectWriter;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use crate::access::{Client, record_expiries};
use crate::adapter::{Connection, HttpAdapter};
use crate::api::Api;
use crate::tls::{Protocol, Security};
use crate::wire::pooled_body::leave_pool_after;
use crate::{dashboard, routes};

/// A connection is closed if no complete request head arrives within this time, also if it is idle. Longer than
/// the interval of heartbeats, so that clients keep their connections.
const HEAD_READ_MAX: Duration = Duration::from_secs(75);
/// Limit of a request's head, and of the response bytes that hyper buffers for a slow reader.
const BUFFER_MAX_BYTES: usize = 64 << 10;
/// A client that acknowledges no sent data for this long is disconnected.
const SEND_STALL_MAX: Duration = Duration::from_secs(30);
/// TCP probes an idle client after this time.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
/// Requests in progress have this long to finish when the member stops.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// Pause after an accept that failed because the system has no resources.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// After `tls require` or `tls retire`, affected requests have this long to finish. Streams are cut off then.
const FORBIDDEN_DRAIN_MAX: Duration = Duration::from_secs(1);
/// The operator's certificate is reread this often, which also works for replaced files and symbolic links.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A source of connections: TCP, or the network of a simulation.
pub trait Listener: Send {
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// Returns the next connection with the client's address.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;

    /// Returns true if only programs on this machine can connect.
    fn is_local(&self) -> bool {
        false
    }

    /// Returns the address that a client has connected to.
    fn local_ip(&self, _stream: &Self::Stream) -> Option<IpAddr> {
        None
    }

    /// Returns true if a gateway has opened the connection for its own clients.
    fn is_proxied(&self, _stream: &Self::Stream, _client: SocketAddr) -> bool {
        false
    }
}

impl Listener for TcpListener {
    type Stream = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            let (stream, client) = TcpListener::accept(self).await?;
            match set_options(&stream) {
                Ok(()) => return Ok((stream, client)),
                Err(e) => tracing::debug!(error = %e, "a connection was closed before it was served"),
            }
        }
    }

    fn is_local(&self) -> bool {
        self.local_addr().is_ok_and(|address| address.ip().to_canonical().is_loopback())
    }

    fn local_ip(&self, stream: &TcpStream) -> Option<IpAddr> {
        stream.local_addr().ok().map(|address| address.ip())
    }

    fn is_proxied(&self, stream: &TcpStream, client: SocketAddr) -> bool {
        gateway_mark::is_marked(stream, client)
    }
}

/// Serves the API until it is stopping, then lets requests in progress finish for a limited time. Returns when
/// all connections are closed.
pub async fn serve(listener: impl Listener, api: Api) {
    serve_with_adapters(listener, api, Vec::new()).await;
}

/// As [`serve`], with the protocols of other registries beside the API.
pub async fn serve_with_adapters(listener: impl Listener, api: Api, adapters: Vec<Arc<dyn HttpAdapter>>) {
    let router = routes::router(api.clone(), adapters);
    let _tasks = spawn_tasks(&api).await;

    let of_connections = api.clone();
    let serve = move |stream, client| connection(stream, client, router, of_connections);
    accept_all(listener, &api, Protocol::Http1, serve).await;
}

/// Loads the certificate, and spawns the background tasks. Dropping the set aborts them.
fn spawn_tasks(api: &Api) -> BoxFuture<'_, JoinSet<()>> {
    Box::pin(async move {
        let mut tasks = JoinSet::new();
        tasks.spawn(dashboard::collect(api.clone()).boxed());
        let authenticator = Arc::clone(&api.authenticator);
        tasks.spawn(async move { authenticator.sessions().replicate().await }.boxed());
        tasks.spawn(record_expiries(api.member().clone()).boxed());

        api.tls.load_certificate(api.config().certificate.clone()).await;
        tasks.spawn(follow_tls_settings(api.clone()).boxed());
        tasks
    })
}

/// Accepts the connections of an adapter that speaks HTTP/2, with the API's limit and TLS. Returns when the member is
/// stopping and all connections are closed.
pub async fn serve_http2<F: Future<Output = ()> + Send + 'static>(
    listener: impl Listener,
    api: Api,
    serve: impl FnOnce(BoxStream, Connection) -> F + Clone + Send + 'static,
) {
    let of_connections = api.clone();
    let serve = move |stream, client| serve(stream, Connection::new(of_connections, client));
    accept_all(listener, &api, Protocol::Http2, serve).await;
}

async fn accept_all<F: Future<Output = ()> + Send + 'static>(
    mut listener: impl Listener,
    api: &Api,
    protocol: Protocol,
    serve: impl FnOnce(BoxStream, Client) -> F + Clone + Send + 'static,
) {
    let is_local = listener.is_local();
    let connections = TaskTracker::new();
    let aborting = CancellationToken::new();
    while let Some(accepted) = api.stopping.run_until_cancelled(accept(&mut listener, &api.connections)).await
    {
        let (stream, address, place) = accepted;
        let is_same_machine = listener.local_ip(&stream) == Some(address.ip());
        let is_proxied = listener.is_proxied(&stream, address);
        let open = place.open();
        let serve = serve.clone();
        let api = api.clone();
        let aborting = aborting.clone();
        connections.spawn(async move {
            let activity = Arc::clone(&open.activity);
            let of_handshake = api.clone();
            let connection = Box::pin(async move {
                let Some((stream, security)) = handshake(stream, &of_handshake, protocol).await else {
                    return;
                };
                let security = Arc::new(security);
                serve(stream, Client { address, is_local, is_same_machine, is_proxied, activity, security })
                    .await;
            });
            api.metrics.connections().inc();
            tokio::select! {
                () = api.member().read_pool().host(connection) => {}
                () = open.activity.closing() => {}
                () = aborting.cancelled() => {}
            }
            api.metrics.connections().dec();
        });
    }
    drop(listener);
    connections.close();
    if timeout(DRAIN_MAX, connections.wait()).await.is_err() {
        tracing::warn!(connections = connections.len(), "closing connections with unfinished requests");
        aborting.cancel();
        connections.wait().await;
    }
}

async fn follow_tls_settings(api: Api) {
    let reload_certificate = async {
        let mut settings = api.reconfigurations();
        loop {
            let files = settings.borrow_and_update().certificate.clone();
            let has_files = files.is_some();
            api.tls.load_certificate(files).await;
            tokio::select! {
                _ = settings.changed() => {}
                () = sleep(CERTIFICATE_POLL_INTERVAL), if has_files => {}
            }
        }
    };
    tokio::join!(reload_certificate, api.tls.follow_mode(api.member()));
}

async fn accept<L: Listener>(listener: &mut L, limit: &ConnectionLimit) -> (L::Stream, SocketAddr, Place) {
    loop {
        match listener.accept().await {
            // Waits for a place only now: idle connections must not be closed before a new one needs the place.
            Ok((stream, client)) => return (stream, client, limit.place().await),
            Err(e) if is_of_connection(&e) => {}
            Err(e) => {
                tracing::error!(target: kenger_types::log::THROTTLED, "cannot accept a connection: {e}; trying again");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Returns true if the error concerns the new connection only, not the listener.
fn is_of_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
    )
}

fn set_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_AFTER / 4),
    )?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(SEND_STALL_MAX))?;
    Ok(())
}

/// Returns `None` if the client stays silent, its TLS handshake fails, or the member stops.
async fn handshake(
    stream: impl Stream + 'static,
    api: &Api,
    protocol: Protocol,
) -> Option<(BoxStream, Security)> {
    let accepting = timeout(HEAD_READ_MAX, api.tls.accept(stream, protocol));
    let accepted = api.stopping.run_until_cancelled(accepting).await?.ok()?;
    accepted.inspect_err(|error| tracing::debug!(%error, "a connection ended before its first request")).ok()
}

fn connection(stream: BoxStream, client: Client, router: Router, api: Api) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let stopping = api.stopping.clone();
        let forbidden = {
            let api = api.clone();
            let security = Arc::clone(&client.security);
            async move { api.tls.forbids(&security, api.member()).await }
        };

        // A client that still receives a long response is not idle.
        let activity = Arc::clone(&client.activity);
        let stream = InspectWriter::new(stream, move |_| activity.touch());
        let reader = Arc::clone(&client.activity);
        let unsent = Arc::clone(&api.unsent);
        let service = router.map_request(move |request: hyper::Request<Incoming>| {
            client.activity.touch();
            let mut request = request.map(Body::new);
            client.mark_if_proxied(request.headers_mut());
            request.extensions_mut().insert(client.clone());
            dashboard::as_client_request(&mut request, api.member().cluster_id());
            request
        });
        let service = service.map_response(move |response: Response| {
            response.map(|body| leave_pool_after(body, &unsent, &reader))
        });
        let service = TowerToHyperService::new(service);
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_READ_MAX)
            .max_buf_size(BUFFER_MAX_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = stopping.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
            () = forbidden => {
                connection.as_mut().graceful_shutdown();
                timeout(FORBIDDEN_DRAIN_MAX, connection).await.unwrap_or(Ok(()))
            }
        };
        if let Err(e) = ended {
            tracing::debug!(error = %e, "a connection ended");
        }
    })
}
