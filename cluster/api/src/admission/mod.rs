//! Checks every request before its handler runs: host, token, TLS, body, and the limit of its kind. Also limits the
//! time of the handler, and counts the response.

pub(crate) mod body;
pub(crate) mod host;
pub(crate) mod plaintext;
pub(crate) mod rejection;
pub(crate) mod revocation;

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Request;
use axum::handler::Handler;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kenger_cluster::read_pool::{self, Lane};
use kenger_net::proxied;
use kenger_types::ErrorCode;
use kenger_types::api::body_max_bytes;
use kenger_types::api::path;
use tokio::time::Instant;

use crate::access::{Access, Caller, Client, Origin, RequestKind, RequestLimits, SessionSecret};
use crate::api::Api;
use crate::error::HttpError;
use crate::metrics::RouteMetrics;
use crate::token::Role;

/// Everything below has shorter limits, so a handler that takes longer is stuck.
const HANDLER_MAX: Duration = Duration::from_secs(30);

/// Reads and polls that begin on the main runtime: lookups, which call [`Api::admit_lookup`], and a write that waits.
const UNPOOLED_PATHS: [&str; 3] = [path::NODE_LIST, path::SYNC, path::NODE_DRAIN];

/// Responds to an admitted request. Not generic, so that axum's services are compiled once instead of once per endpoint.
pub(crate) type Serve = Arc<
    dyn for<'a> Fn(&'a Api, Caller, &'a Parts, &'a Bytes) -> BoxFuture<'a, Result<Response, HttpError>>
        + Send
        + Sync,
>;

/// The rules of one path.
#[derive(Clone)]
pub(crate) struct Admission {
    api: Api,
    path: &'static str,
    access: Access,
    kind: RequestKind,
    has_body: bool,
    metrics: RouteMetrics,
}

impl Admission {
    pub(crate) fn new(api: &Api, path: &'static str, access: Access, kind: RequestKind) -> Self {
        Self { api: api.clone(), path, access, kind, has_body: false, metrics: api.metrics.route(path) }
    }

    /// Admits requests for paths that do not exist, so that a wrong token gets the same response on every path.
    pub(crate) fn unmatched(api: &Api) -> Self {
        Self {
            path: "an unknown path",
            ..Self::new(api, "unmatched", Access::Role(Role::Read), RequestKind::Probe)
        }
    }

    /// Sets whether the handler reads the body.
    pub(crate) fn with_body(self, has_body: bool) -> Self {
        Self { has_body, ..self }
    }

    fn is_pooled(&self) -> bool {
        let is_read =
            matches!(self.kind, RequestKind::Read | RequestKind::Poll) || self.access == Access::Metrics;
        is_read && !UNPOOLED_PATHS.contains(&self.path)
    }

    /// Returns a handler that passes admitted requests to `serve`.
    pub(crate) fn guard(self, serve: Serve) -> Guarded {
        Guarded { admission: Arc::new(self), serve }
    }
}

/// A handler instead of a middleware layer, which axum would clone and box several times per request.
#[derive(Clone)]
pub(crate) struct Guarded {
    admission: Arc<Admission>,
    serve: Serve,
}

impl Handler<(), Api> for Guarded {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, _: Api) -> Self::Future {
        Box::pin(admit(self, request))
    }
}

/// Runs the handler of an admitted request. Counts each response, also of rejected requests.
async fn admit(Guarded { admission, serve }: Guarded, request: Request) -> Response {
    let started = Instant::now();
    let handled = AssertUnwindSafe(handle(&admission, request, &serve)).catch_unwind().await;
    let response = match handled {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => error.into_response(),
        Err(_) => {
            tracing::error!(path = admission.path, "a request handler panicked");
            HttpError::internal().into_response()
        }
    };
    admission.metrics.observe(&response, started.elapsed());
    response
}

async fn handle(admission: &Admission, mut request: Request, serve: &Serve) -> Result<Response, HttpError> {
    let Admission { api, path, access, kind, .. } = admission;
    let client = &request.extensions().get::<Client>().cloned().ok_or_else(HttpError::internal)?;
    let is_open = api.authenticator.is_open();
    proxied::mark_default_nginx(request.version(), request.headers_mut());
    host::check(request.version(), request.headers())?;
    if is_open && client.is_local {
        host::check_is_local(request.headers())?;
    }
    let needed = match access {
        Access::Open => None,
        Access::Role(role) => Some(*role),
        Access::ClusterAdmin => Some(Role::Admin),
        Access::Config => Some(Role::Read),
        Access::Metrics => (!api.config().metrics_without_token).then_some(Role::Read),
    };

    let session = request.extensions().get();
    let caller = match needed {
        Some(role) => authenticate(admission, client, request.headers(), session, role).await.map(Some),
        None => Ok(None),
    };
    let is_open_probe = needed.is_none() && *kind == RequestKind::Probe;
    if !is_open_probe {
        if is_open && client.is_local {
            host::check_is_direct(request.headers())?;
        }
        let accepted = caller.as_ref().ok().and_then(Option::as_ref);
        let checked = plaintext::check(api, client, path, request.headers(), accepted);
        if let Some(error) = caller.as_ref().err().or(checked.as_ref().err()) {
            rejection::note_reader(api, client, (request.uri(), request.headers()), accepted, error);
        }
        checked?;
    }

    let is_confidential = plaintext::plaintext_sender(client, path, request.headers()).is_none();
    let caller = caller?.unwrap_or_default().with_origin(Origin::new(
        client.address,
        path,
        request.headers(),
        is_confidential,
    )?);
    if *access == Access::Config {
        caller.check_config()?;
    }
    let is_config_write = *access == Access::Config && *kind == RequestKind::Write;
    let mut body_memory = api.limits.reserve_body(&caller);
    let (head, incoming) = request.into_parts();
    let body = if admission.has_body {
        let body =
            body::receive(&head.headers, incoming, body_max_bytes(path), &mut body_memory, is_open).await?;
        revocation::check_before_write(api, &caller, *kind).await?;
        body
    } else {
        drop(incoming);
        Bytes::new()
    };

    if admission.is_pooled() {
        let _in_use = client.activity.in_use();
        read_pool::enter().await;
    }

    let is_read = head.method.is_safe();
    let serving = serve(api, caller.clone(), &head, &body).map(IntoResponse::into_response);
    let handler = pin!(within_limits(&api.limits, *kind, &caller, client, serving));
    let response =
        if is_read { revocation::guard_read(api, &caller, *kind, handler).await? } else { handler.await? };
    if needed == Some(Role::Admin) || is_config_write {
        tracing::info!(path, token = caller.name(), status = response.status().as_u16(), "admin request");
    }
    Ok(response)
}

async fn authenticate(
    admission: &Admission,
    client: &Client,
    headers: &HeaderMap,
    session: Option<&SessionSecret>,
    role: Role,
) -> Result<Caller, HttpError> {
    let caller = admission.api.authenticator.authenticate(headers, session).await;
    let caller =
        caller.inspect_err(|error| rejection::note_token(&admission.api, client, admission.path, error))?;
    caller.check_role(role)?;
    client.activity.recognize();
    Ok(caller)
}

pub(crate) async fn within_limits<T>(
    limits: &RequestLimits,
    kind: RequestKind,
    caller: &Caller,
    client: &Client,
    handler: impl Future<Output = T>,
) -> Result<T, HttpError> {
    let is_urgent = matches!(kind, RequestKind::Heartbeat | RequestKind::Write);
    read_pool::set_lane(if is_urgent { Lane::Urgent } else { Lane::Reader });

    let _place = limits.reserve(kind, caller)?;
    let _in_use = client.activity.in_use();
    match kind {
        // It waits for a change, up to the time that the client asks for.
        RequestKind::Poll => Ok(handler.await),
        _ => tokio::time::timeout(HANDLER_MAX, handler).await.map_err(|_| timed_out(kind)),
    }
}

fn timed_out(kind: RequestKind) -> HttpError {
    let seconds = HANDLER_MAX.as_secs();
    if kind == RequestKind::Write {
        let message =
            format!("no result within {seconds} s: the change may have been made, or may still be made");
        HttpError::new(ErrorCode::OutcomeUnknown, message)
    } else {
        HttpError::new(ErrorCode::NotReady, format!("no result within {seconds} s; ask another member"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::testing::client;

    async fn done() -> Response {
        "done".into_response()
    }

    fn status_and_retry_after(answer: Result<Response, HttpError>) -> (u16, Option<String>) {
        let response = answer.into_response();
        let retry_after =
            response.headers().get("retry-after").map(|value| value.to_str().unwrap().to_owned());
        (response.status().as_u16(), retry_after)
    }

    #[tokio::test]
    async fn when_one_kind_of_requests_is_at_its_limit_the_others_are_served() {
        let (limits, caller, client) = (RequestLimits::new(65_536), Caller::default(), client());
        let kinds = [RequestKind::Heartbeat, RequestKind::Write, RequestKind::Read, RequestKind::Poll];
        for full in kinds {
            let places = limits.of(full).unwrap();
            let all: Vec<_> = std::iter::from_fn(|| places.reserve_one(&caller)).collect();
            for kind in kinds.into_iter().chain([RequestKind::Probe]) {
                let expected = if kind == full { (429, Some("1".to_owned())) } else { (200, None) };
                let answer = within_limits(&limits, kind, &caller, &client, done()).await;
                assert_eq!(status_and_retry_after(answer), expected, "{kind:?} while {full:?} is full");
            }
            drop(all);
            assert_eq!(places.total(), 0, "{full:?}: the place was given back");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_handler_is_given_up_after_thirty_seconds() {
        let (limits, caller, client) = (RequestLimits::new(65_536), Caller::default(), client());
        let retry = Some("1".to_owned());
        for (kind, expected) in [
            // The write may have been made, so there is no Retry-After.
            (RequestKind::Write, (504, None)),
            (RequestKind::Read, (503, retry.clone())),
            (RequestKind::Heartbeat, (503, retry.clone())),
            (RequestKind::Probe, (503, retry)),
        ] {
            let began = Instant::now();
            let lost = within_limits(&limits, kind, &caller, &client, std::future::pending()).await;
            assert_eq!((status_and_retry_after(lost), began.elapsed().as_secs()), (expected, 30), "{kind:?}");
            assert!(limits.of(kind).is_none_or(|places| places.total() == 0), "{kind:?}: its place is free");
        }
        // A poll may take longer, because it waits for a change.
        let polling = async {
            tokio::time::sleep(Duration::from_secs(60)).await;
            "done".into_response()
        };
        assert_eq!(
            status_and_retry_after(
                within_limits(&limits, RequestKind::Poll, &caller, &client, polling).await
            ),
            (200, None)
        );
    }
}
