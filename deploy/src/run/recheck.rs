//! Times the checks of a program that does not serve yet. The pauses grow with the wait, so that a program is found soon after it
//! is ready, and one that stays down costs little.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Health checks follow each other by a tenth of the time that the port has been open.
const CHECK_PAUSE: Pause = Pause { divisor: 10, min: Duration::from_millis(50) };
/// Between them, a closed port is tried more often, because a refused connection costs the program nothing.
const CONNECT_PAUSE: Pause = Pause { divisor: 100, min: Duration::from_millis(10) };
const PAUSE_MAX: Duration = Duration::from_millis(500);

struct Pause {
    divisor: u32,
    min: Duration,
}

impl Pause {
    fn after(&self, waited: Duration) -> Duration {
        (waited / self.divisor).clamp(self.min, PAUSE_MAX)
    }
}

pub(super) struct Recheck {
    started: Instant,
    opened: Instant,
    checked: Instant,
}

impl Recheck {
    /// Must be called before the first check.
    pub(super) fn start() -> Self {
        let now = Instant::now();
        Self { started: now, opened: now, checked: now }
    }

    /// Waits until the next health check is due. `was_closed` says whether the port was closed before the last one.
    pub(super) async fn wait(&mut self, was_closed: bool, is_closed: impl AsyncFn() -> bool) {
        if was_closed {
            self.wait_for_port(is_closed).await;
            self.opened = Instant::now();
        } else {
            sleep_until(self.checked + CHECK_PAUSE.after(self.opened.elapsed())).await;
        }
        self.checked = Instant::now();
    }

    async fn wait_for_port(&self, is_closed: impl AsyncFn() -> bool) {
        let deadline = Instant::now() + PAUSE_MAX;
        loop {
            let next = deadline.min(Instant::now() + CONNECT_PAUSE.after(self.started.elapsed()));
            sleep_until(next).await;
            if next == deadline || !is_closed().await {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Returns how many milliseconds late a program is found, and how many attempts that has taken.
    async fn find(listens_ms: u128, ready_ms: u128) -> (u128, u32) {
        let started = Instant::now();
        let attempts = Cell::new(0);
        let is_before = |ms| {
            attempts.set(attempts.get() + 1);
            started.elapsed().as_millis() < ms
        };

        let mut recheck = Recheck::start();
        while is_before(ready_ms) {
            let was_closed = started.elapsed().as_millis() < listens_ms;
            recheck.wait(was_closed, async || is_before(listens_ms)).await;
        }
        (started.elapsed().as_millis() - ready_ms, attempts.get())
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_is_found_soon_after_it_is_ready() {
        for (listens_ms, ready_ms, late_max_ms) in [
            (35, 35, 11),
            (760, 760, 11),
            (2_260, 2_260, 24),
            (9_000, 9_000, 91),
            (9_000, 9_400, 51),
            (0, 1_260, 127),
        ] {
            let (late_ms, _) = find(listens_ms, ready_ms).await;
            assert!(late_ms <= late_max_ms, "ready after {ready_ms} ms, found {late_ms} ms later");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_that_stays_down_is_tried_twice_a_second() {
        for is_listening in [false, true] {
            let attempts = async |ms| find(if is_listening { 0 } else { ms }, ms).await.1;
            assert!(attempts(120_000).await - attempts(60_000).await <= 121);
        }
    }
}
