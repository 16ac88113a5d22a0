//! Counts an endpoint's requests, its responses, and its uses that are in flight.

use std::ops::{Add, Sub};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::Endpoint;
use crate::counters::Counter;

/// Counts the requests of one worker to one endpoint.
#[derive(Debug, Default)]
pub(crate) struct EndpointCounters {
    /// All requests, including those for which no connection could be made.
    pub(crate) requests: Counter,
    /// Requests without a response.
    pub(crate) failures: Counter,
    /// Responses with a status of 500 or more.
    errors: Counter,
    /// All other responses.
    successes: Counter,
    /// Uses of the endpoint that have begun, see [`InFlight`].
    begun: Counter,
    ended: Counter,
    /// Those of them that are streams, see [`InFlight::mark_as_stream`].
    streams_begun: Counter,
    streams_ended: Counter,
    /// The time of the last response, in microseconds after [`Endpoint::created_at`].
    responded_us: AtomicU64,
}

/// Numbers of responses.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::routing) struct Responses {
    /// With a status below 500.
    pub(in crate::routing::nodes) successes: u64,
    pub(in crate::routing) errors: u64,
}

impl Responses {
    pub(in crate::routing) fn total(self) -> u64 {
        self.successes + self.errors
    }

    /// Returns 0 if there are no responses.
    pub(in crate::routing::nodes) fn error_rate(self) -> f64 {
        self.errors as f64 / self.total().max(1) as f64
    }
}

impl Add for Responses {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { successes: self.successes + other.successes, errors: self.errors + other.errors }
    }
}

impl Sub for Responses {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { successes: self.successes - other.successes, errors: self.errors - other.errors }
    }
}

/// Counts a request or a tunnel as in flight. Dropping it ends that, too.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(crate) endpoint: Arc<Endpoint>,
    worker: usize,
    is_counted: bool,
    is_stream: bool,
}

impl InFlight {
    pub(crate) fn new(endpoint: Arc<Endpoint>, worker: usize) -> Self {
        let mut new = Self { endpoint, worker, is_counted: false, is_stream: false };
        new.begin();
        new
    }

    /// Must be called when an idle connection to the endpoint is used again.
    #[inline]
    pub(crate) fn begin(&mut self) {
        self.endpoint.counters[self.worker].begun.increment();
        self.is_counted = true;
    }

    /// Notes that this use may never end, so that a drain need not wait for it.
    #[cold]
    pub(crate) fn mark_as_stream(&mut self) {
        if self.is_counted && !std::mem::replace(&mut self.is_stream, true) {
            self.endpoint.counters[self.worker].streams_begun.increment();
        }
    }

    /// Must be called before the client gets the end of the response, if possible: it may then ask whether the node is in use.
    #[inline]
    pub(crate) fn end(&mut self) {
        if std::mem::take(&mut self.is_counted) {
            let counters = &self.endpoint.counters[self.worker];
            if std::mem::take(&mut self.is_stream) {
                counters.streams_ended.increment();
            }
            counters.ended.increment();
        }
    }

    /// Counts a request without a response.
    pub(crate) fn fail(&self) {
        self.endpoint.counters[self.worker].failures.increment();
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.end();
    }
}

impl Endpoint {
    /// Counts a response to a proxied request, for metrics and outlier detection.
    #[inline]
    pub(crate) fn count_response(&self, worker: usize, status: u16) {
        if status < 500 {
            self.counters[worker].successes.increment();
        } else {
            self.counters[worker].errors.increment();
            self.signals.error_counted.notify_one();
        }
    }

    #[inline]
    pub(crate) fn record_response_time(&self, worker: usize, now: Instant) {
        let us = (now - self.created_at).as_micros() as u64;
        self.counters[worker].responded_us.store(us, Ordering::Relaxed);
    }

    /// Returns when it last responded to a request, or else when it was created.
    pub(in crate::routing) fn last_response(&self) -> Instant {
        let times = self.counters.iter().map(|counters| counters.responded_us.load(Ordering::Relaxed));
        self.created_at + Duration::from_micros(times.max().unwrap_or(0))
    }

    /// Returns the responses of all workers.
    pub(in crate::routing) fn responses(&self) -> Responses {
        self.counters.iter().fold(Responses::default(), |sum, counters| {
            sum + Responses { successes: counters.successes.get(), errors: counters.errors.get() }
        })
    }

    /// Returns the number of requests and tunnels in flight, of all workers.
    pub(in crate::routing) fn in_flight(&self) -> u64 {
        // In this order, a request that begins or ends meanwhile is counted rather than missed.
        let ended = self.sum(|counters| &counters.ended);
        std::sync::atomic::fence(Ordering::SeqCst);
        self.sum(|counters| &counters.begun).saturating_sub(ended)
    }

    /// Returns how many of [`Self::in_flight`] are not streams.
    pub(in crate::routing) fn ordinary_in_flight(&self) -> u64 {
        // In this order, a stream that begins or ends meanwhile counts as ordinary, and so hides no other request.
        let begun = self.sum(|counters| &counters.streams_begun);
        let in_flight = self.in_flight();
        std::sync::atomic::fence(Ordering::SeqCst);
        in_flight.saturating_sub(begun.saturating_sub(self.sum(|counters| &counters.streams_ended)))
    }

    /// Returns the requests, failures and errors of all workers.
    pub(crate) fn totals(&self) -> [u64; 3] {
        [
            self.sum(|counters| &counters.requests),
            self.sum(|counters| &counters.failures),
            self.sum(|counters| &counters.errors),
        ]
    }

    fn sum(&self, counter: fn(&EndpointCounters) -> &Counter) -> u64 {
        self.counters.iter().map(|counters| counter(counters).get()).sum()
    }
}
