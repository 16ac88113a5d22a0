//! Builds requests.

use bytes::Bytes;
use http::header::USER_AGENT;
use http::{HeaderName, HeaderValue, Method, Request};

use crate::Endpoint;

const AGENT: HeaderValue = HeaderValue::from_static(concat!("kenger-sdk-rust/", env!("CARGO_PKG_VERSION")));

/// A request without the token, which the transport adds.
pub(crate) struct RequestBuilder {
    head: http::request::Builder,
    url: String,
    query: String,
    body: Bytes,
}

impl RequestBuilder {
    pub(crate) fn new(method: Method, endpoint: &Endpoint, path: &str) -> Self {
        let head = Request::builder().method(method).header(USER_AGENT, AGENT);
        Self { head, url: endpoint.url(path), query: String::new(), body: Bytes::new() }
    }

    pub(crate) fn query(mut self, pairs: &[(&str, impl AsRef<str>)]) -> Self {
        form_urlencoded::Serializer::new(&mut self.query).extend_pairs(pairs);
        self
    }

    pub(crate) fn header(
        mut self,
        name: impl TryInto<HeaderName, Error: Into<http::Error>>,
        value: impl TryInto<HeaderValue, Error: Into<http::Error>>,
    ) -> Self {
        self.head = self.head.header(name, value);
        self
    }

    pub(crate) fn body(self, body: Bytes) -> Self {
        Self { body, ..self }
    }

    pub(super) fn build(self) -> http::Result<Request<Bytes>> {
        let Self { head, url, query, body } = self;
        head.uri(if query.is_empty() { url } else { format!("{url}?{query}") }).body(body)
    }
}
