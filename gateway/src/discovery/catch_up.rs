//! Delays the first request until the cached state is current. A route may have got a password while the gateway was stopped.

use std::time::Duration;

use kenger_sdk::{Client, Consistency};
use kenger_types::{ErrorCode, Revision};
use tokio::time::{Instant, sleep, timeout};

use super::status::FeedStatus;
use crate::routing::Router;

/// Longer than an election. With the rest of the start, an outage costs less than two seconds.
const RESPONSE_WAIT_MAX: Duration = Duration::from_millis(1_800);
/// Longest wait for changes that are known to exist, which may come as a large snapshot.
const CHANGES_WAIT_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns when the router has the registry's current revision, or if no member tells that revision promptly.
pub(crate) async fn catch_up(client: &Client, router: &Router, feed: &FeedStatus) {
    if router.position().is_none() {
        return;
    }

    // The feed does not say when a resumed stream is up to date.
    let Ok(Some(current)) = timeout(RESPONSE_WAIT_MAX, current_revision(client)).await else {
        return tracing::warn!("routing by the cache until the registry responds");
    };

    let deadline = Instant::now() + CHANGES_WAIT_MAX;
    while !router.has_reached(current) && !feed.was_turned_away() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}

/// Keeps asking while members respond without a leader. They may elect one, and the feed brings what they know meanwhile.
async fn current_revision(client: &Client) -> Option<Revision> {
    loop {
        match client.namespaces(Consistency::Linearizable).await {
            Ok(response) => return response.revision,
            Err(error) if error.code().is_some_and(ErrorCode::is_retryable) => sleep(RETRY_PAUSE).await,
            Err(_) => return None,
        }
    }
}
