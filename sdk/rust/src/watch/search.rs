//! Searches for a better stream while a watch still reads the current one.
//!
//! The watch switches only when the other stream has delivered its first event. So it never gives up a slow or distant
//! member for nothing.

use std::time::Duration;

use kenger_types::ClusterId;

use super::attempts::{Attempt, Attempts};
use super::cursor::Cursor;
use super::dialer::{Dialer, Opening};
use super::event::DisconnectReason;
use super::stream::{self, FeedEvent, OpenError, Request, Stream};
use crate::backoff::Backoff;
use crate::{Client, Endpoint};

/// The first pause between two rounds while the current stream is silent.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest pause between two rounds. Longer than an election takes.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Followers hold a request during an election, which must not delay the next question for the leader.
const LEADER_LATE_AFTER: Duration = Duration::from_millis(200);

/// What is wrong with the current stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    /// Its member hangs, cannot be reached, or has no leader.
    Silent,
    NotFromLeader,
}

/// A stream, with the event that was read from it already.
pub(super) type Found = (Stream, FeedEvent);

pub(super) struct Search {
    pub(super) defect: Defect,
    request: Request,
    dialer: Dialer<Found>,
}

impl Search {
    pub(super) fn new(defect: Defect, current: &Endpoint, attempts: &Attempts, mut request: Request) -> Self {
        // Only a member that has caught up with a leader is better.
        request.options.stale = false;

        let backoff = |min| Backoff::new(min, PAUSE_MAX, request.options.seed);
        let dialer = match defect {
            Defect::Silent => {
                let mut dialer = Dialer::new(attempts.instead_of(current), backoff(PAUSE_MIN));
                if attempts.wants_leader() {
                    dialer.late_after = LEADER_LATE_AFTER;
                }
                dialer
            }
            Defect::NotFromLeader => {
                let mut dialer = Dialer::new(attempts.leader_only(), backoff(PAUSE_MAX));
                dialer.pause(PAUSE_MAX);
                dialer
            }
        };
        Self { defect, request, dialer }
    }

    /// Waits for a stream that continues at the cursor. Cancel-safe.
    pub(super) async fn next(&mut self, client: &Client, cursor: &Cursor) -> (Attempt, Found) {
        let cluster = cursor.cluster();
        let open = |attempt: &Attempt| -> Opening<Found> {
            let request = self.request.build(attempt, cluster, cursor.revision());
            let opening = stream::open(client.transport().clone(), request);
            Box::pin(async move { read_first(opening.await?, cluster).await.map_err(OpenError::Other) })
        };
        loop {
            if let Ok(found) = self.dialer.next(client, &open).await {
                return found;
            }
        }
    }
}

async fn read_first(mut stream: Stream, cluster: Option<ClusterId>) -> Result<Found, DisconnectReason> {
    loop {
        match stream.next().await? {
            Some(first) if follows(cluster, &first) => return Ok((stream, first)),
            // The member has lost its leader, or belongs to another cluster.
            Some(_) => return Err(DisconnectReason::Ended),
            None => {}
        }
    }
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
