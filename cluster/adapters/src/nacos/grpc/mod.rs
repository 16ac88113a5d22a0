//! The gRPC protocol of Nacos clients from 2.0 on. A client calls `Request/request`, and keeps one stream open for pushes. Its
//! connection is the lease of its instances.
//!
//! Modules import each other in one direction: `wire` ← `push` ← `session` ← `requests`.

mod push;
mod requests;
mod session;
mod wire;

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use kenger_api::Api;
use kenger_api::adapter::{Connection, Registry};
use kenger_cluster::env::BoxStream;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use push::Subscribers;
use session::Session;

/// Clients connect to the HTTP port plus this.
pub const GRPC_PORT_OFFSET: u16 = 1_000;

/// Concurrent calls of one connection. Clients queue further ones.
const STREAMS_MAX: u32 = 32;
const HEADERS_MAX_BYTES: u32 = 16 << 10;
/// Unread request data of one connection.
const WINDOW_BYTES: u32 = 64 << 10;

/// Lets each call enter the read pool alone. The connection stays outside, because it carries the client's signs of life.
#[derive(Clone)]
struct Hosting(Registry);

impl Hosting {
    fn spawn<F: Future<Output: Send> + Send + 'static>(&self, task: F) -> JoinHandle<F::Output> {
        let registry = self.0.clone();
        let task = Box::pin(task);
        tokio::spawn(async move { registry.read_pool().host(task).await })
    }
}

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Hosting {
    fn execute(&self, task: F) {
        self.spawn(task);
    }
}

/// Serves until the member is stopping.
pub(crate) async fn serve(listener: TcpListener, api: Api) {
    let registry = Registry::new(api.clone());
    let subscribers = Arc::new(Subscribers::new(registry.clone()));
    let pushing = Arc::clone(&subscribers).follow(registry.clone());
    let _pushing = AbortOnDropHandle::new(registry.read_pool().handle().spawn(pushing));

    let serve = move |stream, connection| serve_connection(stream, connection, registry, subscribers);
    kenger_api::serve_http2(listener, api, serve).await;
}

async fn serve_connection(
    stream: BoxStream,
    connection: Connection,
    registry: Registry,
    subscribers: Arc<Subscribers>,
) {
    let executor = Hosting(registry.clone());
    let session = Arc::new(Session::new(connection, registry, subscribers));
    let of_calls = Arc::clone(&session);
    let service = service_fn(move |request| {
        let session = Arc::clone(&of_calls);
        async move { Ok::<_, Infallible>(call(session, request).await.unwrap_or_else(Status::into_http)) }
    });
    let serving = http2::Builder::new(executor.clone())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADERS_MAX_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .initial_stream_window_size(WINDOW_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    // In this task, each push and acknowledgement would also poll every reason to close the connection.
    let serving = AbortOnDropHandle::new(executor.spawn(serving));

    // Closing the connection abruptly is what makes every client move to another member.
    let has_left = tokio::select! {
        biased;
        has_left = session.keep_alive() => has_left,
        () = session.stream_ended() => true,
        _ = serving => true,
    };
    if has_left {
        executor.0.stopping().run_until_cancelled(Box::pin(session.deregister_instances())).await;
    }
}

async fn call(session: Arc<Session>, request: Request<Incoming>) -> Result<Response<Body>, Status> {
    let (mut head, body) = request.into_parts();
    session.connection.mark_if_proxied(&mut head.headers);
    match head.uri.path() {
        "/Request/request" => {
            let received = session.connection.receive(Body::new(body)).await;
            let (body, _memory) = received.map_err(|error| Status::resource_exhausted(error.message))?;
            let payload = wire::decode(body).await?;
            Ok(wire::unary_response(requests::respond(&session, &head.headers, payload).await?))
        }
        "/BiRequestStream/requestBiStream" => {
            let pushes = session.open_stream(wire::decode_stream(body))?;
            Ok(wire::stream_response(pushes))
        }
        other => Err(Status::unimplemented(format!("Kenger does not support {other}"))),
    }
}
