//! Waits for a condition, up to a timeout.

use std::time::Duration;

use kenger_testkit::Poller;

/// Waits until `check` returns true.
///
/// # Panics
/// It does not within `limit`.
pub async fn eventually(what: &str, limit: Duration, mut check: impl AsyncFnMut() -> bool) {
    eventually_some(what, limit, async || check().await.then_some(())).await;
}

/// Waits until `check` returns a value.
///
/// # Panics
/// It does not within `limit`.
pub async fn eventually_some<T>(what: &str, limit: Duration, check: impl AsyncFnMut() -> Option<T>) -> T {
    Poller::new(limit).poll(check).await.unwrap_or_else(|| panic!("not within {limit:?}: {what}"))
}

/// Waits until `check` returns a value. Returns `None` after `limit`, and cancels a check that is running
/// then.
pub async fn within<T>(limit: Duration, check: impl AsyncFnMut() -> Option<T>) -> Option<T> {
    Poller::new(limit).poll_or_cancel(check).await
}
