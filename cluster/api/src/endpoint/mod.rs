//! Turns an operation into an HTTP endpoint.
//!
//! The operation's signature decides the rest: its caller gives the role, its request is parsed as an [`Input`], and
//! its result is rendered as a [`Reply`]. `openapi` describes the same types.

mod describe;
mod input;
pub(crate) mod openapi;
mod reply;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::Method;
use axum::response::Response;
use axum::routing::{self, MethodRouter};
use futures_util::future::BoxFuture;

use crate::access::{Access, Caller, RequestKind};
use crate::api::Api;
use crate::operations::role::Requirement;
use crate::operations::{Authorized, Result};
use crate::wire::json;
pub(crate) use describe::Description;
pub(crate) use input::{Http, Ignored, Input};
pub(crate) use reply::Reply;

/// Everything that the router, admission and the OpenAPI document know about an endpoint.
pub(crate) struct Endpoint {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) access: Access,
    /// The limit that its requests count against.
    pub(crate) kind: RequestKind,
    pub(crate) handler: MethodRouter<Api>,
    /// `None` for the dashboard, which is not part of the API.
    documentation: Option<Documentation>,
}

struct Documentation {
    summary: &'static str,
    input: fn(&mut Description<'_>),
    reply: fn(&mut Description<'_>),
}

/// `async fn(&Api, &Authorized<R>, I) -> Result<O>`. `AsyncFn` cannot require the future to be `Send`.
pub(crate) trait Operation<'a, R: 'a, I, O>: Copy + Send + Sync + 'static {
    type Future: Future<Output = Result<O>> + Send + 'a;

    fn run(self, api: &'a Api, caller: &'a Authorized<R>, input: I) -> Self::Future;
}

impl<'a, R: 'a, I, O, F, Fut> Operation<'a, R, I, O> for F
where
    F: Fn(&'a Api, &'a Authorized<R>, I) -> Fut + Copy + Send + Sync + 'static,
    Fut: Future<Output = Result<O>> + Send + 'a,
{
    type Future = Fut;

    fn run(self, api: &'a Api, caller: &'a Authorized<R>, input: I) -> Fut {
        self(api, caller, input)
    }
}

/// Declares an endpoint whose request is the query string.
pub(crate) fn get<R: Requirement, I: Input, O: Reply>(
    path: &'static str,
    kind: RequestKind,
    operation: impl for<'a> Operation<'a, R, I, O>,
    summary: &'static str,
) -> Endpoint {
    declare(Method::GET, path, kind, operation, summary)
}

/// Declares an endpoint whose request is a JSON body.
pub(crate) fn post<R: Requirement, I: Input, O: Reply>(
    path: &'static str,
    kind: RequestKind,
    operation: impl for<'a> Operation<'a, R, I, O>,
    summary: &'static str,
) -> Endpoint {
    declare(Method::POST, path, kind, operation, summary)
}

/// Declares an endpoint with a plain axum handler, for `GET` or `POST`. The OpenAPI document omits it.
pub(crate) fn undocumented<T: 'static>(
    method: Method,
    path: &'static str,
    access: Access,
    kind: RequestKind,
    handler: impl Handler<T, Api>,
) -> Endpoint {
    let handler = if method == Method::POST { routing::post(handler) } else { routing::get(handler) };
    Endpoint { method, path, access, kind, handler, documentation: None }
}

fn declare<R: Requirement, I: Input, O: Reply>(
    method: Method,
    path: &'static str,
    kind: RequestKind,
    operation: impl for<'a> Operation<'a, R, I, O>,
    summary: &'static str,
) -> Endpoint {
    let serve: Serve = Arc::new(move |api, caller, request| {
        Box::pin(async move {
            let caller = Authorized::new(caller)?;
            let (head, body) = json::split(request).await?;
            let input = I::parse(&head, &body)?;
            Ok(operation.run(&api, &caller, input).await?.render())
        })
    });

    let documentation = Some(Documentation { summary, input: I::describe, reply: O::describe });
    Endpoint { documentation, ..erased(method, path, R::ACCESS, kind, serve) }
}

type Serve = Arc<dyn Fn(Api, Caller, Request) -> BoxFuture<'static, Result<Response>> + Send + Sync>;

/// Not generic, so that axum's services are compiled once instead of once per endpoint.
fn erased(method: Method, path: &'static str, access: Access, kind: RequestKind, serve: Serve) -> Endpoint {
    let handler = move |State(api): State<Api>, caller: Caller, request: Request| serve(api, caller, request);
    undocumented(method, path, access, kind, handler)
}
