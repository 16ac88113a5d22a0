//! Takes a request from one endpoint to the next, and decides whether it may be sent a second time.

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kenger_types::Revision;
use tokio::time::Instant;

use super::Client;
use super::answer::AttemptError;
use super::failures::{Failures, into_error};
use super::probe::PATIENCE;
use super::progress::Progress;
use crate::{Endpoint, EndpointError, Error};

/// A probe on a new TLS connection takes this many times as long as one on an open connection.
const NEW_CONNECTION_FACTOR: u32 = 3;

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

/// One try of a request.
#[derive(Clone)]
pub(super) struct Attempt {
    pub(super) endpoint: Endpoint,
    pub(super) progress: Progress,
    /// No other endpoint gets the request if this one does not respond.
    pub(super) is_last: bool,
}

impl Client {
    /// Tries one endpoint after another, starting with the preferred one, and returns the first response.
    ///
    /// An attempt that seems to hang continues beside the next one, so a wrong suspicion loses nothing. No attempt starts
    /// after `deadline`, and each needs a timeout.
    pub(super) async fn send_repeatedly<T, F: Future<Output = Result<T, AttemptError>>>(
        &self,
        repeat: Repeat,
        deadline: Option<Instant>,
        send: impl Fn(Attempt) -> F,
    ) -> Result<(Endpoint, T), CallError> {
        let mut untried = self.order();
        let mut running = FuturesUnordered::new();
        let mut latest: Option<Attempt> = None;
        let mut outcome = Outcome::new(self, repeat);
        let reconnect_by = deadline.unwrap_or_else(|| Instant::now() + self.timeout());
        loop {
            if running.is_empty() && untried.is_empty() {
                untried.extend(outcome.reconnect(reconnect_by).await);
            }
            if latest.is_none() && !untried.is_empty() && deadline.is_none_or(|at| Instant::now() < at) {
                let endpoint = untried.remove(0);
                let attempt = Attempt {
                    endpoint: endpoint.clone(),
                    progress: Progress::start(),
                    is_last: untried.is_empty(),
                };
                running.push(send(attempt.clone()).map(move |result| (endpoint, result)));
                latest = Some(attempt);
            }

            let alternative = async {
                let Attempt { endpoint, progress, .. } = latest.as_ref().filter(|latest| !latest.is_last)?;
                let other = self.alternative(endpoint, &untried, progress).await;
                self.inner.endpoints.avoid(endpoint);
                untried.iter().position(|endpoint| endpoint == other)
            };
            tokio::select! {
                biased;
                ended = running.next() => {
                    let Some((endpoint, result)) = ended else { return Err(outcome.into_error()) };
                    latest.take_if(|latest| latest.endpoint == endpoint);
                    if let Some(value) = outcome.add(&endpoint, result, !running.is_empty())? {
                        return Ok((endpoint, value));
                    }
                }
                Some(index) = alternative => {
                    untried.rotate_left(index);
                    latest = None;
                }
            }
        }
    }

    /// Moves on only if nothing was done. Each attempt goes to an endpoint that has just responded to a probe, because an
    /// endpoint that hangs would leave the outcome unknown.
    pub(super) async fn send_once<T, F: Future<Output = Result<T, AttemptError>>>(
        &self,
        deadline: Instant,
        send: impl Fn(Attempt) -> F,
    ) -> Result<(Endpoint, T), CallError> {
        let mut untried = self.order();
        let mut outcome = Outcome::new(self, Repeat::Never);
        loop {
            let probed_at = Instant::now();
            let endpoint = match self.first_to_answer(&untried, deadline).await {
                Ok(endpoint) if Instant::now() < deadline => endpoint.clone(),
                unanswered => {
                    outcome.failures.extend(unanswered.err().unwrap_or_default());
                    untried = Vec::from_iter(outcome.reconnect(deadline).await);
                    if untried.is_empty() {
                        return Err(outcome.into_error());
                    }
                    continue;
                }
            };
            untried.retain(|other| *other != endpoint);

            let patience = PATIENCE + probed_at.elapsed() * NEW_CONNECTION_FACTOR;
            let progress = Progress::start();
            let attempt = Attempt { endpoint: endpoint.clone(), progress: progress.clone(), is_last: true };
            let result = tokio::select! {
                biased;
                result = send(attempt) => result,
                () = self.until_unresponsive_for(&endpoint, &progress, patience) => {
                    Err(AttemptError::Unknown(None, "no response to the request, nor to a health check".to_owned()))
                }
            };
            if let Some(value) = outcome.add(&endpoint, result, false)? {
                return Ok((endpoint, value));
            }
        }
    }
}

/// What the attempts of a call have come to so far.
struct Outcome<'a> {
    client: &'a Client,
    repeat: Repeat,
    failures: Failures,
    /// The last attempt at a write that may have been carried out.
    unknown: Option<EndpointError>,
}

impl<'a> Outcome<'a> {
    fn new(client: &'a Client, repeat: Repeat) -> Self {
        Self { client, repeat, failures: Failures::default(), unknown: None }
    }

    /// Records the result of an attempt. Returns `Ok(None)` if the call continues.
    fn add<T>(
        &mut self,
        endpoint: &Endpoint,
        result: Result<T, AttemptError>,
        are_others_running: bool,
    ) -> Result<Option<T>, CallError> {
        let endpoints = &self.client.inner.endpoints;
        let is_write = self.repeat != Repeat::Read;
        let error = match result {
            Ok(value) => {
                endpoints.prefer(endpoint);
                return Ok(Some(value));
            }
            Err(AttemptError::Refused(error)) => {
                endpoints.prefer(endpoint);
                let after_unknown = self.unknown.is_some() || (is_write && are_others_running);
                return Err(CallError {
                    error: Error::Refused { endpoint: endpoint.clone(), error },
                    after_unknown,
                });
            }
            Err(error) => error,
        };

        tracing::debug!(%endpoint, ?error, "an attempt of a call failed");
        endpoints.avoid(endpoint);
        if is_write && let AttemptError::Unknown(code, reason) = &error {
            let failure = EndpointError { endpoint: endpoint.clone(), code: *code, reason: reason.clone() };
            if self.repeat == Repeat::Never {
                let error = Error::OutcomeUnknown { failure, repeatable: false };
                return Err(CallError { error, after_unknown: true });
            }
            self.unknown = Some(failure);
        }
        self.failures.push((endpoint.clone(), error));
        Ok(None)
    }

    /// Returns an endpoint that gets another attempt, see [`Client::reconnect`].
    async fn reconnect(&mut self, deadline: Instant) -> Option<Endpoint> {
        let endpoint = self.client.reconnect(&self.failures, deadline).await?;
        self.failures.retain(|(failed, _)| *failed != endpoint);
        Some(endpoint)
    }

    fn into_error(self) -> CallError {
        match self.unknown {
            Some(failure) => {
                CallError { error: Error::OutcomeUnknown { failure, repeatable: true }, after_unknown: true }
            }
            None => {
                CallError { error: into_error(self.failures, self.client.endpoints()), after_unknown: false }
            }
        }
    }
}
