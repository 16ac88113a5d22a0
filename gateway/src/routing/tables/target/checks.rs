//! Records the results of a target's checks and connections, and decides when it is checked next.

use std::io::ErrorKind;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{StrictVersions, Target};
use crate::config::HealthConfig;
use crate::routing::nodes::check_history::{CheckHistory, CheckResult};
use crate::routing::nodes::endpoint::{Endpoint, Reachability};
use crate::routing::tables::identity::Event;
use crate::routing::tables::selection::Health;

/// The wait before the next check of a node that has failed a check or has become unreachable. It doubles
/// until the node is fit to serve.
const RECHECK_MIN: Duration = Duration::from_millis(100);
/// The longest such wait, so that a node that is ready again serves within a second.
const QUICK_RECHECK_MAX: Duration = Duration::from_millis(800);
/// Limits the exponent. [`RECHECK_MIN`] reaches the configured interval earlier.
const DOUBLINGS_MAX: u32 = 16;

impl Target {
    /// Must be called when the transport changes. Failures with the old one no longer make the node unreachable.
    pub(in crate::routing::tables) fn set_endpoint(
        &mut self,
        endpoint: Arc<Endpoint>,
        config: &HealthConfig,
    ) {
        self.endpoint = endpoint;
        self.misses = 0;
        self.update_reachability(config);
    }

    /// Must be called when the request or the accepted statuses of checks change.
    pub(in crate::routing::tables) fn restart_checks(&mut self, strict: &StrictVersions) {
        self.history.restart(strict.contains(&self.version));
        self.passed_earlier = false;
    }

    /// Records the result of a check. Returns the same as [`Target::next_check_after`].
    pub(in crate::routing) fn record_check(
        &mut self,
        result: CheckResult,
        config: &HealthConfig,
        strict: &StrictVersions,
    ) -> Option<Duration> {
        let has_responded = result.is_response();
        match result {
            CheckResult::Status(_) | CheckResult::Grpc(_) | CheckResult::Connected => {
                self.endpoint.record_success(true);
            }
            // `NotFound`: the name has no address, so the machine or container may be gone for good.
            CheckResult::TlsFailed(_) | CheckResult::LocalError(ErrorKind::NotFound) => {
                self.endpoint.record_failure(config.fall);
            }
            CheckResult::NoConnection(ErrorKind::TimedOut) => {
                self.endpoint.record_failure(config.fall);
                self.endpoint.record_interruption();
            }
            CheckResult::NoConnection(why) => self.endpoint.record_connect_error(why),
            CheckResult::Barred(..) => self.endpoint.record_connect_error(ErrorKind::ConnectionRefused),
            // Perhaps only the health path hangs. If requests get no response either, they are counted there.
            CheckResult::NoResponse(_) | CheckResult::TlsTimeout | CheckResult::LocalError(_) => {}
        }
        self.update_reachability(config);

        let now = Instant::now();
        if self.history.add(result, config) {
            self.record(Event::CheckFailed, now);
        }
        if has_responded {
            self.checked_at = now;
            self.has_responded = true;
        }
        self.review_check(config);
        if self.health(strict) >= Health::Starting {
            self.misses += 1;
        }
        self.next_check_after(config, strict)
    }

    /// Reads the state of the endpoint. Returns whether the state of the node has changed.
    pub(in crate::routing) fn update_reachability(&mut self, config: &HealthConfig) -> bool {
        let identity_before = discriminant(&self.identity);
        let before = std::mem::replace(&mut self.reachability, self.endpoint.reachability());
        if (before == Reachability::Reachable) != (self.reachability == Reachability::Reachable) {
            let was_steady = self.reachability_since.elapsed() >= config.interval;
            self.reachability_since = Instant::now();
            (self.is_trusted, self.is_new) = (!config.is_on, true);
            if before == Reachability::Reachable {
                self.misses = if was_steady { 1 } else { self.misses + 1 };
                // When the address responds again, it may belong to another process.
                self.passed_earlier = self.used_to_pass();
                let last = self.history.last.take();
                self.history = CheckHistory { last, ..CheckHistory::default() };
            }
        }
        if let Some(cause) = self.endpoint.take_interruption() {
            let last_response = self.endpoint.last_response().max(self.checked_at);
            self.record(Event::Interrupted { cause, last_response }, Instant::now());
        }
        self.update_lost();
        (before, identity_before) != (self.reachability, discriminant(&self.identity))
    }

    /// Returns the wait before the next check, or `None` if no check is needed.
    pub(in crate::routing::tables) fn next_check_after(
        &self,
        config: &HealthConfig,
        strict: &StrictVersions,
    ) -> Option<Duration> {
        // If active checks are off, only unreachable and silent nodes are checked.
        let is_fine = self.identity.is_online() && self.reachability == Reachability::Reachable;
        if self.is_lost() || (is_fine && !config.is_on) {
            return None;
        }
        let doubled = RECHECK_MIN * (1 << self.misses.saturating_sub(1).min(DOUBLINGS_MAX));
        let doubled = doubled.min(config.interval);
        Some(match self.health(strict) {
            Health::Healthy | Health::Unhealthy if self.history.is_settled() => config.interval,
            Health::Healthy | Health::Unhealthy => RECHECK_MIN.min(config.interval),
            Health::Unreachable if self.backs_off() => doubled,
            Health::Starting | Health::Unreachable => doubled.min(QUICK_RECHECK_MAX),
        })
    }

    /// Returns whether an unreachable node is checked ever more rarely: it is offline, or it passes checks only to break further
    /// requests. The check of a name looks it up, and its container may be back at another address.
    fn backs_off(&self) -> bool {
        self.reachability == Reachability::Unresponsive
            && !self.endpoint.is_named
            && (self.is_silent() || self.history.last.as_ref().is_some_and(CheckResult::is_response))
    }
}
