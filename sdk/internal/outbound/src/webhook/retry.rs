//! When a failed delivery is retried, and when its event is dropped so that later ones can be sent.

use std::time::Duration;

use super::format::Failure;

/// Rejections are retried briefly, because a proxy may respond with 404 while the receiver restarts.
const REJECTIONS_MAX: u32 = 5;
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);

/// The retry state of one event.
#[derive(Debug, Default)]
pub struct Retries {
    backoff: Duration,
    rejections: u32,
}

impl Retries {
    /// Returns the delay before the next attempt, or `None` to give up.
    pub fn after(&mut self, failure: &Failure) -> Option<Duration> {
        self.rejections += u32::from(failure.is_rejection);
        self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        (self.rejections < REJECTIONS_MAX).then(|| failure.retry_after.clamp(self.backoff, RETRY_AFTER_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delays(failure: &Failure) -> Vec<u64> {
        let mut retries = Retries::default();
        (0..8).map_while(|_| retries.after(failure)).map(|delay| delay.as_secs()).collect()
    }

    #[test]
    fn delays_and_rejections_are_bounded() {
        let transient = |retry_after| Failure { retry_after, ..Failure::transient(String::new()) };
        assert_eq!(delays(&transient(Duration::ZERO)), [1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(delays(&transient(Duration::from_secs(5))), [5, 5, 5, 8, 16, 32, 60, 60]);
        assert_eq!(delays(&transient(Duration::MAX)), [600; 8]);
        assert_eq!(delays(&Failure::rejection(String::new())), [1, 2, 4, 8]);
    }
}
