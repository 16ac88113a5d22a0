//! Dates lists (`lastRefTime`). Clients ignore a list that is not newer than their cached one, which may be from another
//! member, another cluster or a real Nacos. So it is the time of day, and keeps advancing when the clock is set back.
//!
//! A list is dated before its state is read. Otherwise it could be newer than a list with a later state.

use kenger_api::adapter::Registry;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// After a larger step back, the earlier time counts as wrong.
const STEP_MAX_MS: u64 = 3_600_000;

pub(super) struct Clock {
    registry: Registry,
    /// The last reading that was not behind.
    anchor: Mutex<(u64, Instant)>,
}

impl Clock {
    pub(super) fn new(registry: Registry) -> Self {
        Self { registry, anchor: Mutex::new((0, Instant::now())) }
    }

    /// Dates a response, so that the push of any later change is newer, even within the same millisecond.
    pub(super) async fn response_ms(&self) -> u64 {
        self.now_ms().await.saturating_sub(1)
    }

    pub(super) async fn now_ms(&self) -> u64 {
        let read_ms = self.registry.state_time_ms().await;
        // The list of a member that is cut off must not replace a newer one.
        if self.registry.leader().is_none() {
            return read_ms;
        }
        advance(&mut *self.anchor.lock().await, read_ms)
    }
}

/// Runs at half speed until the clock has caught up.
fn advance(anchor: &mut (u64, Instant), read_ms: u64) -> u64 {
    let least_ms = anchor.0 + anchor.1.elapsed().as_millis() as u64 / 2;
    if (read_ms..read_ms + STEP_MAX_MS).contains(&least_ms) {
        return least_ms;
    }
    *anchor = (read_ms, Instant::now());
    read_ms
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lists_get_newer_while_the_clock_catches_up() {
        let mut anchor = (0, Instant::now());
        let far_ms = 2 * STEP_MAX_MS;
        for (read_ms, expected) in
            [(1_000, 1_000), (980, 1_050), (1_080, 1_100), (1_180, 1_180), (far_ms, far_ms), (9, 9)]
        {
            assert_eq!(advance(&mut anchor, read_ms), expected);
            tokio::time::advance(Duration::from_millis(100)).await;
        }
    }
}
