//! Searches for the leader's feed while a watch still reads another stream.
//!
//! This is necessary in two cases, in which the present stream does not end but brings no changes: it comes
//! from a member that is cut off from the cluster, or the leader hangs. The watch reads the present stream
//! until the leader's stream has delivered its first event.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use kenger_types::{ClusterId, Revision};
use tokio::time::Instant;

use super::attempts::{Attempt, Attempts};
use super::stream::{self, FeedEvent, OpenError, Request, Stream};
use crate::Client;

/// The pause between two searches. Longer than an election takes.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);

/// The leader's stream, with the event that was read from it already.
pub(super) struct LeaderStream {
    pub(super) attempt: Attempt,
    pub(super) stream: Stream,
    pub(super) first: FeedEvent,
}

/// One search through all endpoints. Returns `None` if it does not find the leader.
pub(super) type Search = Pin<Box<dyn Future<Output = Option<LeaderStream>> + Send>>;

/// The searches during one stream.
pub(super) enum LeaderSearch {
    PausedUntil(Instant),
    Running(Search),
}

impl LeaderSearch {
    pub(super) fn new() -> Self {
        Self::PausedUntil(Instant::now() + SEARCH_INTERVAL)
    }

    /// Calls `begin` at each interval, and runs the search that it returns. Returns when the leader is found.
    /// Cancel-safe.
    pub(super) async fn next(&mut self, begin: impl Fn() -> Option<Search>) -> LeaderStream {
        loop {
            let found = match self {
                Self::PausedUntil(until) => {
                    tokio::time::sleep_until(*until).await;
                    if let Some(search) = begin() {
                        *self = Self::Running(search);
                        continue;
                    }
                    None
                }
                Self::Running(search) => search.await,
            };
            *self = Self::new();
            if let Some(found) = found {
                return found;
            }
        }
    }
}

/// Makes these attempts until one of them opens the feed of the cluster's leader, from the revision `after`
/// on.
pub(super) fn search(
    client: Client,
    request: Request,
    mut attempts: Attempts,
    cluster: Option<ClusterId>,
    after: Option<Revision>,
) -> Search {
    Box::pin(async move {
        while let Some(attempt) = attempts.next() {
            let request = request.build(&attempt, cluster, after);
            match stream::open(client.transport().clone(), request).await {
                Ok(mut stream) => match stream.next().await {
                    Ok(first) if follows(cluster, &first) => {
                        return Some(LeaderStream { attempt, stream, first });
                    }
                    // The member is not the leader any more, or belongs to another cluster.
                    Ok(_) | Err(_) => {}
                },
                Err(OpenError::Redirected(leader)) => {
                    attempts.redirected(leader);
                }
                Err(OpenError::NotConnected(_)) => attempts.unreachable(&attempt),
                Err(OpenError::Other(_)) => {}
            }
        }
        None
    })
}

/// Returns true if a watch of this cluster can continue with a stream that begins with this event.
fn follows(cluster: Option<ClusterId>, first: &FeedEvent) -> bool {
    let (found, replaces) = match first {
        FeedEvent::Snapshot(event) => (event.cluster_id, event.replaces.as_slice()),
        FeedEvent::Bookmark(event) => (event.cluster_id, [].as_slice()),
        FeedEvent::Change(_) | FeedEvent::Leader(_) => return false,
    };
    cluster.is_none_or(|expected| expected == found || replaces.contains(&expected))
}
