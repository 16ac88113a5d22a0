//! Builds the requests of calls, limits their time, and reads their responses.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Method;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use kenger_types::api::Envelope;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::answer::{AttemptError, RawAnswer, check_response, exchange};
use super::failover::Attempt;
pub(super) use super::failover::{CallError, Repeat};
use super::failures::into_error;
use super::progress::Progress;
use super::{Answer, Client, Consistency};
use crate::transport::RequestBuilder;
use crate::{Endpoint, Error};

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

impl Client {
    /// Makes a call and decodes the `data` of the answer.
    pub(super) async fn call<T: DeserializeOwned>(&self, call: &Call) -> Result<Answer<T>, Error> {
        let (endpoint, raw) = self.send(call).await?;
        decode(endpoint, &raw)
    }

    /// Tries one endpoint after another until one answers, starting with the preferred one.
    pub(super) fn send<'a>(
        &'a self,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<(Endpoint, RawAnswer), CallError>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.inner.timeout + call.wait;
            let send = |attempt| self.attempt(attempt, call, deadline);
            match call.repeat {
                Repeat::Read | Repeat::Idempotent => {
                    self.send_repeatedly(call.repeat, Some(deadline), send).await
                }
                Repeat::Never => self.send_once(deadline, send).await,
            }
        })
    }

    /// Sends a read to one endpoint.
    pub(super) fn send_to<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<RawAnswer, Error>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.inner.timeout + call.wait;
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                let failures = match self.exchange(endpoint, call, left, &Progress::start()).await {
                    Ok(raw) => return Ok(raw),
                    Err(AttemptError::Refused(error)) => {
                        return Err(Error::Refused { endpoint: endpoint.clone(), error });
                    }
                    Err(error) => vec![(endpoint.clone(), error)],
                };

                // A caller that asks several members must not wait for one that is down.
                let is_only = self.endpoints() == std::slice::from_ref(endpoint);
                if !is_only || self.reconnect(&failures, deadline).await.is_none() {
                    return Err(into_error(failures, std::slice::from_ref(endpoint)));
                }
            }
        })
    }

    /// Sends a call to one endpoint. Gives up before the deadline if the endpoint is silent and another one can be tried.
    async fn attempt(
        &self,
        attempt: Attempt,
        call: &Call,
        deadline: Instant,
    ) -> Result<RawAnswer, AttemptError> {
        let Attempt { endpoint, progress, is_last } = attempt;
        let left = deadline.saturating_duration_since(Instant::now());
        let silence_max = self.attempt_timeout + call.wait;
        let is_retried = !is_last || (self.retries_soon && call.repeat != Repeat::Never);
        tokio::select! {
            biased;
            answer = self.exchange(&endpoint, call, left, &progress) => answer?.require_json(),
            () = progress.silence(silence_max), if is_retried && silence_max < left => Err(no_response(silence_max)),
        }
    }

    /// Sends a call to one endpoint and waits for the whole response.
    async fn exchange(
        &self,
        endpoint: &Endpoint,
        call: &Call,
        timeout: Duration,
        progress: &Progress,
    ) -> Result<RawAnswer, AttemptError> {
        let mut request = RequestBuilder::new(call.method.clone(), endpoint, call.path).query(&call.query);
        if let Some((name, value)) = &call.header {
            request = request.header(name, value);
        }
        let negotiation = self.negotiation.as_ref().filter(|_| call.body.is_some());
        if let Some(body) = &call.body {
            let body = negotiation.map_or_else(|| body.clone(), |negotiation| negotiation.add_terms(body));
            request = request.header(CONTENT_TYPE, "application/json").body(body);
        }
        match tokio::time::timeout(timeout, exchange(self.transport(), self.add_reason(request), progress))
            .await
        {
            Ok(Ok(raw)) => {
                check_response(raw.status, &raw.body)?;
                negotiation.inspect(|negotiation| negotiation.record(&raw.body));
                Ok(raw)
            }
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(no_response(timeout)),
        }
    }
}

fn no_response(timeout: Duration) -> AttemptError {
    AttemptError::Unknown(None, format!("no response within {timeout:.0?}"))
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
