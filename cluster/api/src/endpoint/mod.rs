//! Turns an operation into an HTTP endpoint.
//!
//! The operation's signature decides the rest: its caller gives the role, its request is parsed as an [`Input`], and
//! its result is rendered as a [`Reply`]. `openapi` describes the same types.

mod describe;
mod input;
pub(crate) mod openapi;
mod portable;
mod reply;

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::http::Method;
use futures_util::FutureExt;

use crate::access::{Access, RequestKind};
use crate::admission::Serve;
use crate::admission::body::SMALL_BODY_MAX_BYTES;
use crate::api::Api;
use crate::operations::role::Requirement;
use crate::operations::{Authorized, Result};
pub(crate) use describe::Description;
pub(crate) use input::{Http, Ignored, Input, Source};
use input::{JsonBody, QueryString};
pub(crate) use reply::Reply;

/// Everything that the router, admission and the OpenAPI document know about an endpoint.
pub(crate) struct Endpoint {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) access: Access,
    /// The limit that its requests count against.
    pub(crate) kind: RequestKind,
    /// Whether admission receives the request's body for it.
    pub(crate) has_body: bool,
    pub(crate) serve: Serve,
    /// `None` for the dashboard, which is not part of the API.
    documentation: Option<Documentation>,
}

impl Endpoint {
    /// Lets the handler read the body.
    pub(crate) fn with_body(self) -> Self {
        Self { has_body: true, ..self }
    }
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
    documented::<QueryString, R, I, O>(path, kind, operation, summary)
}

/// Declares an endpoint whose request is a JSON body.
pub(crate) fn post<R: Requirement, I: Input, O: Reply>(
    path: &'static str,
    kind: RequestKind,
    operation: impl for<'a> Operation<'a, R, I, O>,
    summary: &'static str,
) -> Endpoint {
    documented::<JsonBody, R, I, O>(path, kind, operation, summary).with_body()
}

fn documented<S: Source, R: Requirement, I: Input, O: Reply>(
    path: &'static str,
    kind: RequestKind,
    operation: impl for<'a> Operation<'a, R, I, O>,
    summary: &'static str,
) -> Endpoint {
    let serve: Serve = Arc::new(move |api, caller, head, body| {
        Box::pin(async move {
            let caller = Authorized::new(caller)?;
            input::reject_dry_run_parameter(head)?;
            let input = if body.len() > SMALL_BODY_MAX_BYTES {
                input::parse_large::<S, I>(api.limits.parse_turn(&caller).await, head, body).await?
            } else {
                I::parse::<S>(head, body)?
            };
            Ok(operation.run(api, &caller, input).await?.render())
        })
    });

    let documentation = Some(Documentation { summary, input: I::describe, reply: O::describe });
    Endpoint { method: S::METHOD, path, access: R::ACCESS, kind, has_body: false, serve, documentation }
}

/// Declares an endpoint with a plain axum handler, for `GET` or `POST`. The OpenAPI document omits it.
pub(crate) fn undocumented<T: 'static>(
    method: Method,
    path: &'static str,
    access: Access,
    kind: RequestKind,
    handler: impl Handler<T, Api>,
) -> Endpoint {
    Endpoint {
        method,
        path,
        access,
        kind,
        has_body: false,
        serve: from_handler(handler),
        documentation: None,
    }
}

/// Adapts an axum handler, which can extract the caller.
pub(crate) fn from_handler<T: 'static>(handler: impl Handler<T, Api>) -> Serve {
    Arc::new(move |api, caller, head, body| {
        let mut request = Request::from_parts(head.clone(), body.clone().into());
        request.extensions_mut().insert(caller);
        Box::pin(handler.clone().call(request, api.clone()).map(Ok))
    })
}
