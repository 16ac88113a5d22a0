//! Sends calls to the endpoints, and decides which calls may be sent a second time.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use kenger_types::Revision;
use kenger_types::api::Envelope;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::answer::{AttemptError, RawAnswer, check_response};
use super::failures::{Failures, into_error};
use super::{Answer, Client, Consistency};
use crate::transport::{AnyTransport, RequestBuilder, SendError, TransportResponse};
use crate::{Endpoint, EndpointError, Error};

/// The size limit of a response in bytes.
pub const RESPONSE_MAX_BYTES: usize = 256 << 20;

/// The effect of sending the same request twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    /// None, because the request is a read.
    Read,
    /// The same as sending it once.
    Idempotent,
    /// Unsafe: the second request may undo other changes, or fail because the first one succeeded.
    Never,
}

impl Repeat {
    /// A write is idempotent only without a condition on the revision: the first request makes the condition
    /// false.
    pub(super) fn idempotent_unless(condition: Option<Revision>) -> Self {
        if condition.is_some() { Repeat::Never } else { Repeat::Idempotent }
    }
}

/// A request that is not yet bound to an endpoint.
#[derive(Debug)]
pub(super) struct Call {
    method: Method,
    path: &'static str,
    query: Vec<(&'static str, String)>,
    header: Option<(HeaderName, HeaderValue)>,
    body: Option<Bytes>,
    repeat: Repeat,
    /// The time for which the request asks the member to wait. It is added to the client's timeouts.
    wait: Duration,
}

impl Call {
    pub(super) fn get(path: &'static str) -> Self {
        let (header, body) = (None, None);
        Self {
            method: Method::GET,
            path,
            query: Vec::new(),
            header,
            body,
            repeat: Repeat::Read,
            wait: Duration::ZERO,
        }
    }

    pub(super) fn post(path: &'static str, body: &impl Serialize, repeat: Repeat) -> Result<Self, Error> {
        let body = serde_json::to_vec(body).map_err(|error| Error::Config(error.to_string()))?;
        Ok(Self { method: Method::POST, body: Some(body.into()), repeat, ..Self::get(path) })
    }

    pub(super) fn query(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        self.query.extend(value.map(|value| (name, value.to_string())));
        self
    }

    pub(super) fn consistency(self, consistency: Consistency) -> Self {
        match consistency {
            Consistency::Linearizable => self,
            Consistency::Stale => self.query("consistency", Some("stale")),
        }
    }

    pub(super) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.header = Some((name, value));
        self
    }

    pub(super) fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }
}

/// The error of a call that tried one or more endpoints.
#[derive(Debug)]
pub(super) struct CallError {
    pub(super) error: Error,
    /// One of the attempts may have been carried out.
    pub(super) after_unknown: bool,
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        error.error
    }
}

impl Client {
    /// Makes a call and decodes the `data` of the answer.
    pub(super) async fn call<T: DeserializeOwned>(&self, call: &Call) -> Result<Answer<T>, Error> {
        let (endpoint, raw) = self.send(call).await?;
        decode(endpoint, &raw)
    }

    /// Tries one endpoint after another until one answers, starting with the preferred one.
    ///
    /// A call that must not be sent twice moves on only if nothing was done. Each attempt goes to an endpoint
    /// that has just answered a probe, because an endpoint that hangs would leave the outcome unknown.
    pub(super) async fn send(&self, call: &Call) -> Result<(Endpoint, RawAnswer), CallError> {
        let deadline = Instant::now() + self.inner.timeout + call.wait;
        let mut order = self.order();
        let mut failures = Failures::default();
        let mut unknown: Option<EndpointError> = None;
        while let Some(next) = order.first() {
            let endpoint = &match call.repeat {
                Repeat::Read | Repeat::Idempotent => next.clone(),
                Repeat::Never => match self.first_to_answer(&order, deadline).await {
                    Ok(endpoint) => endpoint.clone(),
                    Err(unreachable) => {
                        failures.extend(unreachable);
                        break;
                    }
                },
            };
            order.retain(|other| other != endpoint);
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            let answer = self.attempt(endpoint, call, left, order.is_empty()).await;
            match answer.and_then(RawAnswer::require_json) {
                Ok(raw) => {
                    self.inner.endpoints.prefer(endpoint);
                    return Ok((endpoint.clone(), raw));
                }
                Err(AttemptError::Unknown(code, reason)) => {
                    self.inner.endpoints.avoid(endpoint);
                    let failed = EndpointError { endpoint: endpoint.clone(), code, reason: reason.clone() };
                    match call.repeat {
                        Repeat::Read => {}
                        Repeat::Idempotent => unknown = Some(failed),
                        Repeat::Never => {
                            let error = Error::OutcomeUnknown { failure: failed, repeatable: false };
                            return Err(CallError { error, after_unknown: true });
                        }
                    }
                    failures.push((endpoint.clone(), AttemptError::Unknown(code, reason)));
                }
                Err(AttemptError::Refused(error, reason)) => {
                    self.inner.endpoints.prefer(endpoint);
                    let error = Error::refused(endpoint.clone(), error, reason);
                    return Err(CallError { error, after_unknown: unknown.is_some() });
                }
                Err(
                    error @ (AttemptError::NotDone(..)
                    | AttemptError::Untrusted(_)
                    | AttemptError::Unexpected(_)),
                ) => {
                    self.inner.endpoints.avoid(endpoint);
                    failures.push((endpoint.clone(), error));
                }
            }
            tracing::debug!(%endpoint, path = call.path, "call failed, trying the next endpoint");
        }
        Err(match unknown {
            Some(failure) => {
                CallError { error: Error::OutcomeUnknown { failure, repeatable: true }, after_unknown: true }
            }
            None => CallError { error: into_error(failures, self.endpoints()), after_unknown: false },
        })
    }

    /// Sends a read to one endpoint.
    pub(super) async fn send_to(&self, endpoint: &Endpoint, call: &Call) -> Result<RawAnswer, Error> {
        self.exchange(endpoint, call, self.inner.timeout).await.map_err(|error| match error {
            AttemptError::Refused(error, reason) => Error::refused(endpoint.clone(), error, reason),
            error => into_error(vec![(endpoint.clone(), error)], std::slice::from_ref(endpoint)),
        })
    }

    /// Sends a call to one endpoint and waits at most `left`. Gives up earlier if another endpoint can still
    /// be tried.
    async fn attempt(
        &self,
        endpoint: &Endpoint,
        call: &Call,
        left: Duration,
        is_last: bool,
    ) -> Result<RawAnswer, AttemptError> {
        if call.repeat == Repeat::Never {
            return self.exchange(endpoint, call, left).await;
        }
        // The last endpoint gets all the time that is left, unless the caller retries soon.
        let attempt_timeout = self.attempt_timeout + call.wait;
        let timeout = if is_last && !self.retries_soon { left } else { left.min(attempt_timeout) };
        tokio::select! {
            answer = self.exchange(endpoint, call, timeout) => answer,
            () = self.hangs(endpoint), if !is_last => {
                Err(AttemptError::Unknown(None, "no response to the request, nor to a health check".to_owned()))
            }
        }
    }

    /// Sends a call to one endpoint and waits for the whole response.
    async fn exchange(
        &self,
        endpoint: &Endpoint,
        call: &Call,
        timeout: Duration,
    ) -> Result<RawAnswer, AttemptError> {
        let mut request = RequestBuilder::new(call.method.clone(), endpoint, call.path).query(&call.query);
        if let Some((name, value)) = &call.header {
            request = request.header(name, value);
        }
        if let Some(body) = &call.body {
            request = request.header(CONTENT_TYPE, "application/json").body(body.clone());
        }
        match tokio::time::timeout(timeout, exchange(self.transport(), self.add_reason(request))).await {
            Ok(Ok(raw)) => check_response(raw.status, &raw.body).map(|()| raw),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(AttemptError::Unknown(None, format!("no response within {timeout:.0?}"))),
        }
    }
}

/// Sends a request and reads the whole response.
pub(super) async fn exchange(
    transport: &AnyTransport,
    request: RequestBuilder,
) -> Result<RawAnswer, SendError> {
    let TransportResponse { status, headers, body: mut chunks } = transport.send(request).await?;
    let mut body = Vec::new();
    while let Some(chunk) = chunks.next().await? {
        if body.len() + chunk.len() > RESPONSE_MAX_BYTES {
            return Err(SendError::Lost(format!("the response is larger than {RESPONSE_MAX_BYTES} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(RawAnswer { status, headers, body })
}

/// Decodes the `data` of an envelope.
pub(super) fn decode<T: DeserializeOwned>(endpoint: Endpoint, raw: &RawAnswer) -> Result<Answer<T>, Error> {
    let envelope: Envelope<T> = parse(&endpoint, raw)?;
    Ok(Answer { data: envelope.data, endpoint, revision: raw.revision(), leader_lag: raw.leader_lag() })
}

/// Decodes the body of a successful response.
pub(super) fn parse<T: DeserializeOwned>(endpoint: &Endpoint, raw: &RawAnswer) -> Result<T, Error> {
    serde_json::from_slice(&raw.body).map_err(|error| {
        let reason = format!("invalid response: {error}");
        Error::Unexpected { endpoint: endpoint.clone(), reason }
    })
}
