//! The counters of the data plane. Each worker has its own set.

use super::error::{ProxyError, RetryReason};
use crate::counters::{Counter, Latency, Padded};

/// Counts the traffic of one listener on one worker.
#[derive(Debug, Default)]
pub(crate) struct ListenerCounters {
    pub(crate) connections_opened: Counter,
    pub(crate) connections_closed: Counter,
    /// Idle connections that were closed to make room for new ones.
    pub(crate) connections_evicted: Counter,
    pub(crate) accept_errors: Counter,
    /// By the first digit of the status, 1 to 5.
    pub(crate) responses_by_class: [Counter; 5],
    /// By [`ProxyError::index`].
    pub(crate) errors: [Counter; ProxyError::ALL.len()],
    /// Requests whose client closed the connection before the response.
    pub(crate) abandoned: Counter,
    /// By [`RetryReason`].
    pub(crate) retries: [Counter; RetryReason::NAMES.len()],
    pub(crate) retries_over_budget: Counter,
    pub(crate) panic_picks: Counter,
    pub(crate) split_ignored: Counter,
    pub(crate) upstream_connections_opened: Counter,
    pub(crate) upstream_connections_reused: Counter,
    pub(crate) tunnels_opened: Counter,
    pub(crate) tunnels_closed: Counter,
    /// From the head of a request to the head of its response.
    pub(crate) time_to_head: Latency,
}

/// Counts the traffic of one worker, by listener.
#[derive(Debug)]
pub(crate) struct WorkerCounters {
    pub(crate) listeners: Box<[Padded<ListenerCounters>]>,
}

impl WorkerCounters {
    pub(crate) fn new(listeners: usize) -> Self {
        Self { listeners: (0..listeners).map(|_| Padded::default()).collect() }
    }
}
