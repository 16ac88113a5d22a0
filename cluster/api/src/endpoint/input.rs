//! How the request of an operation is read from HTTP.

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, Uri};
use kenger_cluster::turns::Turn;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::describe::Description;
use crate::access::Client;
use crate::error::HttpError;
use crate::wire::{json, query};

/// The part of a request that has the input. It is a type, so that each input compiles only the parser that it needs.
pub(crate) trait Source: 'static {
    const METHOD: Method;

    fn parse<T: DeserializeOwned>(head: &Parts, body: &[u8]) -> Result<T, HttpError>;
}

pub(super) struct QueryString;

impl Source for QueryString {
    const METHOD: Method = Method::GET;

    fn parse<T: DeserializeOwned>(head: &Parts, _: &[u8]) -> Result<T, HttpError> {
        query::parse(head.uri.query())
    }
}

pub(super) struct JsonBody;

impl Source for JsonBody {
    const METHOD: Method = Method::POST;

    fn parse<T: DeserializeOwned>(_: &Parts, body: &[u8]) -> Result<T, HttpError> {
        json::parse(body)
    }
}

/// The last argument of an operation.
pub(crate) trait Input: Sized + Send + 'static {
    fn parse<S: Source>(head: &Parts, body: &[u8]) -> Result<Self, HttpError>;

    fn describe(description: &mut Description<'_>);
}

/// A `POST` ignores its query. With `dry_run` there, that would make a change which the caller only wants to see.
pub(super) fn reject_dry_run_parameter(head: &Parts) -> Result<(), HttpError> {
    let query = head.uri.query().filter(|_| head.method == Method::POST).unwrap_or_default();
    match form_urlencoded::parse(query.as_bytes())
        .any(|(name, _)| matches!(&*name, "dry_run" | "dry-run" | "dryRun"))
    {
        true => Err(HttpError::invalid(
            "dry_run",
            "is no query parameter, so nothing was changed; the endpoints with a dry run take it in the body",
        )),
        false => Ok(()),
    }
}

/// Parses in a blocking thread. The main runtime must stay free, and in the read pool, reads would delay a batch of heartbeats.
pub(super) async fn parse_large<S: Source, I: Input>(
    turn: Turn,
    head: &Parts,
    body: &Bytes,
) -> Result<I, HttpError> {
    let head = head.clone();
    let body = body.clone();
    let (sender, parsed) = oneshot::channel();

    // Boxed, so that a task is not compiled for each input.
    let parse: Box<dyn FnOnce() + Send> = Box::new(move || {
        let _turn = turn;
        let _ = sender.send(I::parse::<S>(&head, &body));
    });
    tokio::task::spawn_blocking(parse);
    parsed.await.map_err(|_| HttpError::internal())?
}

/// The JSON body of a `POST`, or the query string of a `GET`.
impl<T: DeserializeOwned + JsonSchema + Send + 'static> Input for T {
    fn parse<S: Source>(head: &Parts, body: &[u8]) -> Result<Self, HttpError> {
        S::parse(head, body)
    }

    fn describe(description: &mut Description<'_>) {
        description.request::<T>();
    }
}

/// Accepts any query and body. Load balancers and scrapers add their own parameters to probes.
pub(crate) struct Ignored;

impl Input for Ignored {
    fn parse<S: Source>(_: &Parts, _: &[u8]) -> Result<Self, HttpError> {
        Ok(Self)
    }

    fn describe(_: &mut Description<'_>) {}
}

/// An input with the details of its HTTP request. Only `handlers` use it.
pub(crate) struct Http<T> {
    pub(crate) input: T,
    pub(crate) client: Client,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
}

impl<T: Input> Input for Http<T> {
    fn parse<S: Source>(head: &Parts, body: &[u8]) -> Result<Self, HttpError> {
        let input = T::parse::<S>(head, body)?;
        let client = head.extensions.get().cloned().ok_or_else(HttpError::internal)?;
        Ok(Self { input, client, uri: head.uri.clone(), headers: head.headers.clone() })
    }

    fn describe(description: &mut Description<'_>) {
        T::describe(description);
    }
}
