//! The admin API: read-only information for operators, health probes and Prometheus. `/nodes`, `/health` and
//! `/config` keep the format of the original Kenger with nginx and Lua (`docs/from-nginx.md`).
//!
//! The API needs no token. By default, it listens only on the loopback interface.

mod adapters;
mod member_pool;
mod metrics;
mod registry_api;
mod state;
mod views;

use std::convert::Infallible;
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use kenger_net::{gateway_mark, proxied};
use kenger_types::{ApiError, ErrorCode, NamespaceName};
use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpListener;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use metrics::expose;
use registry_api::MemberBody;
pub(crate) use registry_api::RegistryApi;
pub(crate) use state::{Admin, Sources};

/// Longest wait for the head of a request. Also limits how long an idle connection is kept.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest duration of one connection, unless a request for the registry is in progress, such as a stream.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(300);
/// The pause after a failed attempt to accept a connection.
const ACCEPT_RETRY_WAIT: Duration = Duration::from_millis(20);

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const PROMETHEUS: HeaderValue = HeaderValue::from_static(kenger_types::exposition::CONTENT_TYPE);

type AdminResponse = Response<Full<Bytes>>;
/// A response of this gateway, or of a member of the registry.
type AnyResponse = Response<Either<Full<Bytes>, MemberBody>>;

/// Serves the API until `shutdown`.
pub(crate) async fn serve(admin: Arc<Admin>, listener: TcpListener, shutdown: impl Future<Output = ()>) {
    let mut connections = JoinSet::new();
    let mut open = Vec::new();
    let mut shutdown = std::pin::pin!(shutdown);
    loop {
        let accepted = tokio::select! {
            () = &mut shutdown => return,
            accepted = listener.accept() => accepted,
        };
        while connections.try_join_next().is_some() {}
        make_room(&mut open, admin.reserved_files / 2);
        let Ok((stream, client)) = accepted else {
            tokio::time::sleep(ACCEPT_RETRY_WAIT).await;
            continue;
        };
        // A forwarded stream has no timeout. If the connection is already closed, the first read returns the error.
        let _ = crate::tcp_keepalive::enable(&stream);
        let is_proxied = gateway_mark::is_marked(&stream, client);
        let admin = Arc::clone(&admin);
        let activity = Arc::new(Activity::new());
        let shared = Arc::clone(&activity);
        let task = connections.spawn(async move {
            let (admin, activity) = (&*admin, &shared);
            let service = service_fn(move |mut request: Request<Incoming>| async move {
                if is_proxied {
                    proxied::mark(request.headers_mut());
                }
                *activity.idle_since() = None;
                let response = respond(admin, client.ip(), request, &activity.asks_registry).await;
                *activity.idle_since() = Some(Instant::now());
                Ok::<_, Infallible>(response.unwrap_or_else(|error| error_response(&error).map(Either::Left)))
            });
            let mut builder = http1::Builder::new();
            builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
            let mut serving = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
            // Errors do not matter, because a client can repeat its request.
            while tokio::time::timeout(CONNECTION_TIMEOUT, &mut serving).await.is_err()
                && activity.asks_registry.load(Ordering::Relaxed)
            {}
        });
        open.push((task, activity));
    }
}

/// What a connection is doing.
struct Activity {
    /// The time since which it has been waiting for a request; `None` while it serves one.
    idle_since: Mutex<Option<Instant>>,
    /// A request for the registry is in progress.
    asks_registry: Arc<AtomicBool>,
}

impl Activity {
    fn new() -> Self {
        Self { idle_since: Mutex::new(Some(Instant::now())), asks_registry: Arc::default() }
    }

    fn idle_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.idle_since.lock()
    }
}

/// If there are too many connections, closes the longest idle one, or else the oldest: if clients could block health
/// probes, an orchestrator might restart the gateway. Requests for the registry continue; they have a limit of their own.
fn make_room(open: &mut Vec<(AbortHandle, Arc<Activity>)>, max: usize) {
    open.retain(|(task, _)| !task.is_finished());
    let others = open.iter().map(|(_, activity)| activity).enumerate();
    let others = others.filter(|(_, activity)| !activity.asks_registry.load(Ordering::Relaxed));
    if others.clone().count() < max {
        return;
    }
    let others = others.map(|(index, activity)| (index, *activity.idle_since()));
    if let Some((longest, _)) = others.min_by_key(|(_, since)| (since.is_none(), *since)) {
        open.remove(longest).0.abort();
    }
}

async fn respond(
    admin: &Admin,
    client: IpAddr,
    request: Request<Incoming>,
    asks_registry: &Arc<AtomicBool>,
) -> Result<AnyResponse, ApiError> {
    // Probes and Prometheus may come through a proxy with a host name of its own.
    let is_for_all = matches!(request.uri().path(), "/healthz" | "/readyz" | "/metrics");
    if !is_for_all {
        admin.registry.check_host(request.headers())?;
    }
    if !RegistryApi::has(request.uri().path()) {
        return Ok(respond_here(admin, &request).await?.map(Either::Left));
    }
    Ok(admin.registry.pass_on(client, request, Arc::clone(asks_registry)).await?.map(Either::Right))
}

async fn respond_here(admin: &Admin, request: &Request<Incoming>) -> Result<AdminResponse, ApiError> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let error = ApiError::new(ErrorCode::MethodNotAllowed, "the admin API is read-only: GET and HEAD");
        let mut response = error_response(&error);
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return Ok(response);
    }
    let namespace = namespace(request.uri().query())?;
    Ok(match request.uri().path() {
        "/nodes" => with_freshness(admin, &views::nodes(admin, namespace.as_ref())),
        "/health" => with_freshness(admin, &views::health(admin, namespace.as_ref())),
        "/config" => json(StatusCode::OK, &views::config(admin)),
        "/routes" => with_freshness(admin, &views::routes(admin, namespace.as_ref())),
        "/metrics" => match expose(&admin.sources).await {
            Ok(metrics) => response(StatusCode::OK, PROMETHEUS, metrics),
            Err(_) => error_response(&ApiError::new(ErrorCode::Internal, "the metrics cannot be written")),
        },
        "/healthz" => response(StatusCode::OK, TEXT, "ok\n"),
        "/readyz" => readiness(admin),
        other => error_response(&ApiError::new(
            ErrorCode::PathNotFound,
            format!(
                "{other} does not exist; the paths are /nodes /health /config /routes /metrics /healthz /readyz, and those of \
                 the registry: the dashboard at /, and its API below /api/upstream/ and /api/config/"
            ),
        )),
    })
}

/// The gateway is ready when it knows a state of the registry, and until it begins to stop.
fn readiness(admin: &Admin) -> AdminResponse {
    if admin.stop.is_cancelled() {
        return response(StatusCode::SERVICE_UNAVAILABLE, TEXT, "stopping\n");
    }
    if !admin.sources.router.is_ready() {
        let why =
            "no member has sent the nodes yet, and there is no cache; the log of the gateway says why\n";
        return response(StatusCode::SERVICE_UNAVAILABLE, TEXT, why);
    }
    if admin.sources.certificates.as_ref().is_some_and(|store| !store.is_ready()) {
        let why = "no member has sent the keys of the certificates yet; the log of the gateway says why\n";
        return response(StatusCode::SERVICE_UNAVAILABLE, TEXT, why);
    }
    // A gateway remains ready without the registry, whose outage would otherwise stop all traffic.
    let report = admin.sources.feed.report();
    match report.last_error.filter(|_| report.member.is_none()) {
        Some(error) => {
            let text = format!("ok, but the gateway is not connected to the registry: {error}\n");
            response(StatusCode::OK, TEXT, text)
        }
        None => response(StatusCode::OK, TEXT, "ok\n"),
    }
}

/// Returns a response with the age of the information in its headers, because the body is a map by namespace.
fn with_freshness(admin: &Admin, body: &serde_json::Value) -> AdminResponse {
    let report = admin.sources.feed.report();
    let mut response = json(StatusCode::OK, body);
    let headers = response.headers_mut();
    let stale = if report.is_stale() { "true" } else { "false" };
    headers.insert("x-kenger-stale", HeaderValue::from_static(stale));
    if let Some(age) = report.age {
        headers.insert("x-kenger-age-ms", HeaderValue::from(views::milliseconds(age)));
    }
    if let Some((_, revision)) = admin.sources.router.position() {
        headers.insert(kenger_types::api::header::REVISION, HeaderValue::from(revision.0));
    }
    response
}

/// Returns the namespace in the query, if there is one.
fn namespace(query: Option<&str>) -> Result<Option<NamespaceName>, ApiError> {
    for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        if matches!(key, "ns" | "namespace") {
            // The value is not decoded, because valid names contain no characters that need escaping.
            return value.parse().map(Some).map_err(|error| ApiError::invalid("ns", error));
        }
    }
    Ok(None)
}

fn error_response(error: &ApiError) -> AdminResponse {
    let status = StatusCode::from_u16(error.error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    json(status, &serde_json::to_value(error).unwrap_or_default())
}

fn json(status: StatusCode, body: &serde_json::Value) -> AdminResponse {
    response(status, JSON, format!("{body}\n"))
}

fn response(status: StatusCode, content_type: HeaderValue, body: impl Into<Bytes>) -> AdminResponse {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_namespace_in_the_query_is_refused() {
        assert_eq!(namespace(None).unwrap(), None);
        assert_eq!(namespace(Some("x=1&ns=demo")).unwrap(), Some("demo".parse().unwrap()));
        assert_eq!(namespace(Some("namespace=demo")).unwrap(), Some("demo".parse().unwrap()));
        for query in ["ns=", "ns", "ns=a%20b", "ns=a/b"] {
            assert_eq!(namespace(Some(query)).unwrap_err().field.as_deref(), Some("ns"), "{query}");
        }
    }
}
