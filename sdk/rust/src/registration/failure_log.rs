//! Logs a series of failed heartbeats or registrations: its start, a rare reminder, and its end.

use std::time::Duration;

use kenger_types::api::NodeAddress;
use kenger_types::{ErrorCode, text};
use tokio::time::Instant;

use crate::Error;

const REMINDER_INTERVAL: Duration = Duration::from_mins(5);

#[derive(Default)]
pub(super) struct FailureLog(Option<Series>);

struct Series {
    began: Instant,
    warned_at: Instant,
    /// Those that have been logged. Members that fail in different ways may take turns.
    causes: Vec<Cause>,
}

#[derive(PartialEq)]
enum Cause {
    /// Its errors vary from one attempt to the next.
    Outage,
    /// Needs a correction, so it is news also during an outage.
    Rejection(Option<ErrorCode>),
}

impl FailureLog {
    pub(super) fn failed(&mut self, node: &NodeAddress, error: &Error, retry_in: Duration) {
        if let Some(lasted) = self.record(error) {
            let failing_for = (!lasted.is_zero()).then(|| text::age(lasted.as_secs()));
            tracing::warn!(%node, %error, ?retry_in, failing_for, "the registry did not confirm this node");
        } else {
            tracing::debug!(%node, %error, ?retry_in, "the registry did not confirm this node");
        }
    }

    pub(super) fn succeeded(&mut self, node: &NodeAddress) {
        if let Some(series) = self.0.take() {
            // A warning, so that every log that shows an outage also shows its end.
            let after = text::age(series.began.elapsed().as_secs());
            tracing::warn!(%node, after, "the registry confirms this node again");
        }
    }

    /// Returns how long the series has lasted, if this failure deserves a warning.
    fn record(&mut self, error: &Error) -> Option<Duration> {
        let now = Instant::now();
        let series = self.0.get_or_insert(Series { began: now, warned_at: now, causes: Vec::new() });
        let cause = match error {
            Error::Refused { .. } | Error::Untrusted { .. } if !error.is_retryable() => {
                Cause::Rejection(error.code())
            }
            _ => Cause::Outage,
        };

        if !series.causes.contains(&cause) {
            series.causes.push(cause);
        } else if now < series.warned_at + REMINDER_INTERVAL {
            return None;
        }
        series.warned_at = now;
        Some(now - series.began)
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::ApiError;

    use super::*;

    fn refused(code: ErrorCode) -> Error {
        Error::Refused { endpoint: "127.0.0.1:1".parse().unwrap(), error: ApiError::new(code, "no") }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_outage_is_logged_every_five_minutes_and_a_rejection_immediately() {
        let mut log = FailureLog::default();
        let mut warned_after = Vec::new();
        for second in 0..900 {
            let error = match second {
                _ if second % 2 == 1 => Error::Unavailable { failures: Vec::new() },
                ..700 => refused(ErrorCode::NoLeader),
                _ => refused(ErrorCode::Unauthenticated),
            };
            warned_after.extend(log.record(&error).map(|lasted| lasted.as_secs()));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(warned_after, [0, 300, 600, 700]);
    }
}
