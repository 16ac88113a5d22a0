//! Detects endpoints that hang: the kernel still accepts connections for a stopped process, which never
//! answers. An endpoint that is only slow still answers a health check.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Method;
use kenger_types::api::path;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Client;
use super::answer::AttemptError;
use super::call::exchange;
use super::failures::{Failures, into_error};
use crate::transport::{RequestBuilder, SendError};
use crate::{Endpoint, Error};

/// If an endpoint has not answered a call for this time, the client probes it.
const PROBE_AFTER: Duration = Duration::from_millis(250);
/// If an endpoint has not answered a probe for this time either, the client tries the next endpoint.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);
/// The time limit of [`Client::prefer_responsive`].
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Probes the endpoints and prefers the first to answer. Useful before a [`watch`](Self::watch),
    /// which waits longer for an endpoint that hangs than calls do.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no endpoint answers within two seconds, or [`Error::Untrusted`].
    pub async fn prefer_responsive(&self) -> Result<(), Error> {
        let order = self.order();
        let first = self.first_to_answer(&order, Instant::now() + SEARCH_TIMEOUT).await;
        self.inner.endpoints.prefer(first.map_err(|failures| into_error(failures, self.endpoints()))?);
        Ok(())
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
            tokio::select! {
                Some(probed) = probes.next() => match probed {
                    Ok(endpoint) => return Ok(endpoint),
                    Err((endpoint, error)) => failures.push((endpoint.clone(), error)),
                },
                () = sleep(PROBE_TIMEOUT), if order.len() > 0 => {}
            }
        }
    }

    /// Returns once the endpoint seems to hang. Never returns if it answers a probe.
    pub(super) async fn hangs(&self, endpoint: &Endpoint) {
        sleep(PROBE_AFTER).await;
        // The probe may need a new connection: two round trips in plaintext, and up to two more for each handshake.
        let limit = PROBE_TIMEOUT * (1 + self.transport().handshakes_max());
        if matches!(timeout(limit, self.probe(endpoint)).await, Ok(Ok(()))) {
            std::future::pending::<()>().await;
        }
    }

    /// Waits for any answer. The error is the reason why there is none.
    async fn probe(&self, endpoint: &Endpoint) -> Result<(), SendError> {
        exchange(self.transport(), RequestBuilder::new(Method::GET, endpoint, path::HEALTHZ)).await.map(drop)
    }
}
