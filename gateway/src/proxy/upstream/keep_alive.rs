//! Estimates a node's keep-alive timeout, so that idle connections are retired before the node closes them.
//!
//! If the node closes a connection while a request is in transit, the gateway cannot know whether the request was
//! processed, and must not retry it unless it is idempotent (RFC 9110, section 9.2.2). So other requests use a
//! connection only in the first half of the timeout. The estimate is the node's `Keep-Alive` hint, or a default,
//! unless the node was seen to close connections sooner.

use std::time::Duration;

use tokio::time::Instant;

/// The timeout of a node that announces none. No common server has a shorter one: gunicorn waits for 2 s;
/// Node.js, uvicorn and Apache for 5 s.
const DEFAULT: Duration = Duration::from_secs(2);
/// A node that closes a connection sooner has another reason, such as a restart or a request limit. A lower
/// estimate would also keep busy connections from being reused.
const OBSERVED_MIN: Duration = Duration::from_millis(20);
/// After a failed reuse, new connections are used for this long. A node that limits the number of requests per connection
/// may do it again; a node that was restarted will not. If it were longer, many requests could use up all local ports.
const FAILED_REUSE_COUNTS_FOR: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct KeepAlive {
    announced: Option<Duration>,
    /// Present only while it is shorter than the announced or default timeout.
    observed: Option<Duration>,
    last_failed_reuse: Option<Instant>,
}

impl KeepAlive {
    /// Records the timeout that the node has announced, if any.
    pub(super) fn announce(&mut self, timeout: Option<Duration>) {
        self.announced = timeout.or(self.announced);
        self.set_observed(self.observed);
    }

    /// Records that the node closed a pooled connection after this idle time.
    pub(super) fn record_closed(&mut self, idle: Duration) {
        if idle >= OBSERVED_MIN {
            self.set_observed(Some(idle.min(self.timeout())));
        }
    }

    /// Records that a connection is still open after this idle time. This corrects an estimate that came from
    /// a one-time event, such as a restart.
    pub(super) fn record_open(&mut self, idle: Duration) {
        self.set_observed(self.observed.map(|observed| observed.max(idle)));
    }

    /// Records that the node closed a connection instead of responding to a request sent after this idle time.
    pub(super) fn record_failed_reuse(&mut self, idle: Duration, now: Instant) {
        self.record_closed(idle.max(OBSERVED_MIN));
        self.last_failed_reuse = Some(now);
    }

    /// Returns whether a request that must not be retried can use a connection after this idle time.
    pub(super) fn is_safe(&self, idle: Duration, now: Instant) -> bool {
        !self.reuse_fails(now) && idle < self.timeout() / 2
    }

    /// Returns the idle time after which no request should use a connection, if the node announces a timeout.
    pub(super) fn retire_after(&self) -> Option<Duration> {
        self.announced.map(|timeout| timeout / 2)
    }

    /// Returns whether the estimate comes from an observation, which [`Self::record_open`] may correct.
    pub(super) fn is_observed(&self) -> bool {
        self.observed.is_some()
    }

    /// Returns whether there is nothing to remember.
    pub(super) fn is_default(&self, now: Instant) -> bool {
        self.announced.is_none() && self.observed.is_none() && !self.reuse_fails(now)
    }

    fn timeout(&self) -> Duration {
        self.observed.or(self.announced).unwrap_or(DEFAULT)
    }

    fn set_observed(&mut self, timeout: Option<Duration>) {
        self.observed = timeout.filter(|timeout| *timeout < self.announced.unwrap_or(DEFAULT));
    }

    fn reuse_fails(&self, now: Instant) -> bool {
        self.last_failed_reuse.is_some_and(|at| now - at < FAILED_REUSE_COUNTS_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[track_caller]
    fn assert_limit(keep_alive: &KeepAlive, idle: Duration, now: Instant) {
        assert!(keep_alive.is_safe(idle - MS, now) && !keep_alive.is_safe(idle, now), "{keep_alive:?}");
    }

    #[test]
    fn half_of_the_announced_time_is_safe() {
        let now = Instant::now();
        let mut keep_alive = KeepAlive::default();
        assert_limit(&keep_alive, 1_000 * MS, now);

        for announced in [Some(5_000 * MS), None] {
            keep_alive.announce(announced);
            assert_limit(&keep_alive, 2_500 * MS, now);
        }
    }

    #[test]
    fn the_shortest_observed_timeout_overrides_the_hint() {
        let mut keep_alive = KeepAlive::default();
        for idle_ms in [900, 300, 1, 600, 9_000] {
            keep_alive.record_closed(idle_ms * MS);
            keep_alive.announce(Some(5_000 * MS));
        }
        assert_limit(&keep_alive, 150 * MS, Instant::now());
    }

    #[test]
    fn a_connection_that_stays_open_corrects_the_estimate() {
        let now = Instant::now();
        let mut keep_alive = KeepAlive::default();
        keep_alive.record_closed(100 * MS);

        for (open_ms, limit_ms) in [(10, 50), (800, 400), (30_000, 1_000)] {
            keep_alive.record_open(open_ms * MS);
            assert_limit(&keep_alive, limit_ms * MS, now);
        }
        assert!(keep_alive.is_default(now));
    }

    #[test]
    fn a_failed_reuse_suspends_reuse_and_lowers_the_estimate() {
        let now = Instant::now();
        let mut keep_alive = KeepAlive::default();
        keep_alive.record_failed_reuse(200 * MS, now);

        let after = now + FAILED_REUSE_COUNTS_FOR;
        assert!(!keep_alive.is_safe(Duration::ZERO, after - MS));
        assert_limit(&keep_alive, 100 * MS, after);
    }
}
