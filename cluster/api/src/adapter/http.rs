//! Passes HTTP requests on the API's port to adapters.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::ORIGIN;
use axum::http::request::Parts;
use axum::response::Response;
use axum::{Extension, Router, routing};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kenger_net::proxied;
use kenger_types::{ApiError, ErrorCode};
use tokio::time::Instant;

use super::{Connection, Result};
use crate::access::Client;
use crate::admission::{host, plaintext};
use crate::api::Api;
use crate::error::HttpError;

/// A protocol that is served beside the API.
pub trait HttpAdapter: Send + Sync + 'static {
    /// The path that it serves; with a trailing slash, all paths below. Also its label in metrics.
    fn path(&self) -> &'static str;

    fn handle(&self, request: Request) -> BoxFuture<'_, Result<Response>>;

    /// Renders an error in the protocol's form.
    fn render(&self, error: ApiError) -> Response;
}

/// A request that is not authenticated yet.
pub struct Request {
    pub head: Parts,
    pub body: Bytes,
    pub connection: Connection,
}

pub(crate) fn mount(router: Router<Api>, api: &Api, adapter: Arc<dyn HttpAdapter>) -> Router<Api> {
    let path = adapter.path();
    let metrics = api.metrics.route(path);
    let handler = async move |State(api): State<Api>, Extension(client): Extension<Client>, request| {
        let started = Instant::now();
        let handled = AssertUnwindSafe(handle(api, client, &*adapter, request)).catch_unwind().await;
        let handled = handled.unwrap_or_else(|_| {
            tracing::error!(path, "a request handler panicked");
            Err(HttpError::internal().into())
        });

        let response = handled.unwrap_or_else(|error| adapter.render(error));
        metrics.observe(&response, started.elapsed());
        response
    };

    let pattern = if path.ends_with('/') { format!("{path}{{*rest}}") } else { path.to_owned() };
    router.route(&pattern, routing::any(handler))
}

async fn handle(
    api: Api,
    client: Client,
    adapter: &dyn HttpAdapter,
    request: axum::extract::Request,
) -> Result<Response> {
    let (mut head, body) = request.into_parts();
    proxied::mark_default_nginx(head.version, &mut head.headers);
    host::check(head.version, &head.headers)?;
    if api.authenticator.is_open() {
        if client.is_local {
            host::check_is_local(&head.headers)?;
            host::check_is_direct(&head.headers)?;
        }
        // These protocols accept forms, which any web page can submit to any site.
        if head.headers.contains_key(ORIGIN) {
            let message = "a member without tokens accepts no requests from web pages";
            return Err(ApiError::new(ErrorCode::PermissionDenied, message));
        }
    }

    let connection = Connection::new(api, client);
    let (body, _memory) = connection.receive(body).await?;
    let relayed = plaintext::relayed_sender(&head.headers);
    let handled = adapter.handle(Request { head, body, connection: connection.clone() }).await;
    handled.inspect_err(|error| connection.note_rejection(relayed, error))
}
