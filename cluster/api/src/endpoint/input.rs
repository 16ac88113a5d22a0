//! How the request of an operation is read from HTTP.

use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, Uri};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use super::describe::Description;
use crate::access::Client;
use crate::error::HttpError;
use crate::wire::{json, query};

/// The last argument of an operation.
pub(crate) trait Input: Sized + Send + 'static {
    fn parse(head: &Parts, body: &[u8]) -> Result<Self, HttpError>;

    fn describe(description: &mut Description<'_>);
}

/// The JSON body of a `POST`, or the query string of a `GET`.
impl<T: DeserializeOwned + JsonSchema + Send + 'static> Input for T {
    fn parse(head: &Parts, body: &[u8]) -> Result<Self, HttpError> {
        if head.method == Method::POST { json::parse(body) } else { query::parse(head.uri.query()) }
    }

    fn describe(description: &mut Description<'_>) {
        description.request::<T>();
    }
}

/// Accepts any query and body. Load balancers and scrapers add their own parameters to probes.
pub(crate) struct Ignored;

impl Input for Ignored {
    fn parse(_: &Parts, _: &[u8]) -> Result<Self, HttpError> {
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
    fn parse(head: &Parts, body: &[u8]) -> Result<Self, HttpError> {
        let input = T::parse(head, body)?;
        let client = head.extensions.get().cloned().ok_or_else(HttpError::internal)?;
        Ok(Self { input, client, uri: head.uri.clone(), headers: head.headers.clone() })
    }

    fn describe(description: &mut Description<'_>) {
        T::describe(description);
    }
}
