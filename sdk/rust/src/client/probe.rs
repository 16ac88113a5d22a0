//! Detects endpoints that hang: the kernel still accepts connections for a stopped process, which never
//! answers. An endpoint that is only slow still answers a health check.
//!
//! No fixed time tells a member that hangs from a distant one. So an endpoint hangs only in comparison with another
//! one that responds.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Method;
use kenger_types::api::path;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::Client;
use super::answer::{AttemptError, exchange};
use super::failures::{Failures, into_error, suggest_reconnecting};
use super::progress::Progress;
use crate::transport::{RequestBuilder, SendError};
use crate::{Endpoint, EndpointError, Error};

/// If an endpoint has not answered a call for this time, the client probes it.
const PROBE_AFTER: Duration = Duration::from_millis(250);
/// If it has not responded to the probe for this time either, the client also probes the next endpoint.
const NEXT_PROBE_AFTER: Duration = Duration::from_millis(250);
/// The pause between the probes of an endpoint that responds to them, but not yet to the call.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time for a probe whose failure is costly: it ends a request, or sends a write to the endpoint that failed last.
pub(super) const PATIENCE: Duration = Duration::from_millis(1_500);
/// A response that has begun and then pauses for this time has stalled, even if the member responds to probes.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// The time limit of [`Client::prefer_responsive`].
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Probes the endpoints and prefers the first to respond.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no endpoint answers within two seconds, or [`Error::Untrusted`].
    pub async fn prefer_responsive(&self) -> Result<(), Error> {
        let order = self.order();
        let first = self.first_to_answer(&order, Instant::now() + SEARCH_TIMEOUT).await;
        self.inner.endpoints.prefer(first.map_err(|failures| into_error(failures, self.endpoints()))?);
        Ok(())
    }

    /// Returns once `endpoint` has ignored a health check for 1.5 seconds while another endpoint responds. Run it beside a
    /// request on a [`Connection`](crate::Connection). It sends nothing in the first 250 ms.
    pub async fn until_unresponsive(&self, endpoint: &Endpoint) {
        self.until_unresponsive_for(endpoint, &Progress::start(), PATIENCE).await;
    }

    pub(super) async fn until_unresponsive_for(
        &self,
        endpoint: &Endpoint,
        progress: &Progress,
        patience: Duration,
    ) {
        progress.silence(PROBE_AFTER).await;
        let mut others = self.order();
        others.retain(|other| other != endpoint);
        Box::pin(self.hangs(endpoint, &others, progress, patience)).await;
    }

    /// Returns once no endpoint has sent anything for `limit`, not even a response to a probe.
    pub(super) async fn until_all_silent(&self, progress: &Progress, limit: Duration) -> Error {
        let order = self.order();
        let keep_probing = async {
            loop {
                progress.silence(PROBE_INTERVAL.min(limit / 2)).await;
                self.responsive(&order).await;
                progress.record();
            }
        };
        tokio::select! {
            biased;
            () = keep_probing => {}
            // Slightly later, because the call's own error says more if it has one by then.
            () = progress.silence(limit + PROBE_AFTER) => {}
        }

        let reason = format!("no response within {limit:?}");
        let failure = |endpoint| EndpointError { endpoint, code: None, reason: reason.clone() };
        Error::Unavailable { failures: order.into_iter().map(failure).collect() }
    }

    /// Returns one of `others` once a call that can be sent twice should go there too.
    pub(super) async fn alternative<'a>(
        &self,
        endpoint: &Endpoint,
        others: &'a [Endpoint],
        progress: &Progress,
    ) -> &'a Endpoint {
        progress.silence(PROBE_AFTER).await;

        let stalled = async {
            loop {
                progress.silence(STALLED_AFTER).await;
                if progress.received_at().is_some() {
                    return self.responsive(others).await;
                }
                sleep(PROBE_INTERVAL).await;
            }
        };
        let patience = NEXT_PROBE_AFTER * (1 + self.transport().handshakes_max());
        tokio::select! {
            biased;
            other = Box::pin(self.hangs(endpoint, others, progress, patience)) => other,
            other = Box::pin(stalled) => other,
        }
    }

    /// Returns the first endpoint that responds to a probe. Starts the next probe when the earlier
    /// ones are late, and keeps waiting for those.
    pub(super) async fn first_to_answer<'a>(
        &self,
        order: &'a [Endpoint],
        deadline: Instant,
    ) -> Result<&'a Endpoint, Failures> {
        let probe = |endpoint: &'a Endpoint| async move {
            match timeout_at(deadline, self.probe(endpoint)).await {
                Ok(Ok(())) => Ok(endpoint),
                Ok(Err(error)) => Err((endpoint, error.into())),
                Err(_) => Err((endpoint, AttemptError::NotDone(None, "no response".to_owned()))),
            }
        };
        let mut order = order.iter();
        let mut probes = FuturesUnordered::new();
        let mut failures = Failures::default();
        loop {
            match order.next() {
                Some(endpoint) => probes.push(probe(endpoint)),
                None if probes.is_empty() => return Err(failures),
                None => {}
            }
            let next_has_failed =
                order.as_slice().first().is_some_and(|next| self.inner.endpoints.is_avoided(next));
            let delay = if next_has_failed { PATIENCE } else { NEXT_PROBE_AFTER };
            tokio::select! {
                Some(probed) = probes.next() => match probed {
                    Ok(endpoint) => return Ok(endpoint),
                    Err((endpoint, error)) => failures.push((endpoint.clone(), error)),
                },
                () = sleep(delay), if order.len() > 0 => {}
            }
        }
    }

    /// Probes the endpoints to which a call could not connect in time, until `deadline` and as long as lost packets or a
    /// stalled member may be the cause. Returns the first one that responds.
    ///
    /// TCP repeats a SYN after a second (RFC 6298, section 2.1), just when the default connect timeout ends. A longer timeout
    /// would delay each failover.
    pub(super) async fn reconnect(&self, failures: &Failures, deadline: Instant) -> Option<Endpoint> {
        let timed_out = failures.iter().filter(|(_, error)| matches!(error, AttemptError::ConnectTimeout(_)));
        let endpoints: Vec<_> = timed_out.map(|(endpoint, _)| endpoint.clone()).collect();
        let mut is_promising = !self.retries_soon && suggest_reconnecting(failures);
        while is_promising && Instant::now() < deadline {
            let failures = match Box::pin(self.first_to_answer(&endpoints, deadline)).await {
                Ok(endpoint) => return Some(endpoint.clone()),
                Err(failures) => failures,
            };
            // Another attempt makes the call report a wrong pin instead of the timeout.
            let untrusted = failures.iter().find(|(_, error)| matches!(error, AttemptError::Untrusted(_)));
            if let Some((endpoint, _)) = untrusted {
                return Some(endpoint.clone());
            }
            is_promising = suggest_reconnecting(&failures);
        }
        None
    }

    /// Returns one of `others` that responds while `endpoint` sends nothing and ignores a probe for at least `patience`.
    async fn hangs<'a>(
        &self,
        endpoint: &Endpoint,
        others: &'a [Endpoint],
        progress: &Progress,
        patience: Duration,
    ) -> &'a Endpoint {
        if others.is_empty() {
            return std::future::pending().await;
        }

        loop {
            let received_at = progress.received_at();
            let patience_ends = Instant::now() + patience;
            let overtaken = async {
                sleep(NEXT_PROBE_AFTER).await;
                let other = self.responsive(others).await;
                // The probe of `endpoint` may need a new connection, so the other one makes as many round trips: one for
                // TCP, or two for each attempt at TLS.
                for _ in 0..(2 * self.transport().handshakes_max()).max(1) {
                    self.responsive(std::slice::from_ref(other)).await;
                }
                sleep_until(patience_ends).await;
                other
            };
            tokio::select! {
                biased;
                Ok(()) = self.probe(endpoint) => sleep(PROBE_INTERVAL).await,
                other = overtaken => if progress.received_at() == received_at {
                    return other;
                },
            }
            progress.silence(PROBE_AFTER).await;
        }
    }

    /// Probes the endpoints until one responds.
    async fn responsive<'a>(&self, endpoints: &'a [Endpoint]) -> &'a Endpoint {
        loop {
            match self.first_to_answer(endpoints, Instant::now() + self.timeout()).await {
                Ok(endpoint) => return endpoint,
                Err(_) => sleep(PROBE_INTERVAL).await,
            }
        }
    }

    /// Waits for any answer. The error is the reason why there is none.
    async fn probe(&self, endpoint: &Endpoint) -> Result<(), SendError> {
        let request = RequestBuilder::new(Method::GET, endpoint, path::HEALTHZ);
        exchange(self.transport(), request, &Progress::start()).await.map(drop)
    }
}
