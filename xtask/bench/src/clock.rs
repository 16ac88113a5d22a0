//! Reads the time and waits for conditions.

use std::time::{Duration, Instant};

/// Time between two checks of a condition.
const LOOK_EVERY: Duration = Duration::from_millis(5);
const RETRY_EVERY: Duration = Duration::from_millis(100);

#[expect(clippy::disallowed_methods, reason = "this program measures real processes, in real time")]
pub(super) fn now() -> Instant {
    Instant::now()
}

#[expect(clippy::disallowed_methods, reason = "there is no runtime whose thread this could block")]
pub(super) fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Waits until `condition` is true, at most for `limit`.
pub(super) fn wait_until(what: &str, limit: Duration, mut is_so: impl FnMut() -> bool) -> Result<(), String> {
    let deadline = now() + limit;
    while !is_so() {
        if now() >= deadline {
            return Err(format!("not within {} s: {what}", limit.as_secs()));
        }
        pause(LOOK_EVERY);
    }
    Ok(())
}

/// Repeats `attempt` until it succeeds. After `limit`, returns its last error.
pub(super) fn retry<T, E>(limit: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let deadline = now() + limit;
    loop {
        match attempt() {
            Err(_) if now() < deadline => pause(RETRY_EVERY),
            result => return result,
        }
    }
}
