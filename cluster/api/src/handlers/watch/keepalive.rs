//! Comments on an idle stream, whose absence tells a subscriber to look for another member.
//!
//! They cost far less than bookmarks, which have a digest, and only subscribers that ask get them.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::HeaderMap;
use futures_util::{Stream, StreamExt, stream};
use kenger_cluster::Leadership;
use kenger_types::api::header;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

use crate::error::HttpError;

/// Parsers of events ignore it (HTML standard, "Server-sent events").
pub(super) const COMMENT: Bytes = Bytes::from_static(b":\n\n");

/// Bounds the cost of an idle subscriber.
const INTERVAL_MIN_MS: u64 = 250;
/// Bookmarks come this often anyway.
const INTERVAL_MAX_MS: u64 = 5_000;

/// Returns the allowed interval that is closest to the requested one.
pub(super) fn interval_ms(headers: &HeaderMap) -> Result<Option<u64>, HttpError> {
    let Some(value) = headers.get(header::KEEPALIVE_MS) else { return Ok(None) };
    let requested: u64 = value.to_str().unwrap_or("").parse().map_err(|_| {
        HttpError::invalid(header::KEEPALIVE_MS, format!("must be a number of milliseconds, not {value:?}"))
    })?;
    Ok(Some(requested.clamp(INTERVAL_MIN_MS, INTERVAL_MAX_MS)))
}

/// Fills the pauses between events, also while a snapshot is being encoded. A member without a leader sends no
/// comments, because it may be missing changes.
pub(super) fn insert(
    events: impl Stream<Item = Bytes>,
    interval: Duration,
    leadership: Receiver<Leadership>,
) -> impl Stream<Item = Bytes> {
    stream::unfold((Box::pin(events), leadership), move |(mut events, leadership)| async move {
        let next = loop {
            match timeout(interval, events.next()).await {
                Ok(event) => break event?,
                Err(_) if leadership.borrow().leader.is_some() => break COMMENT,
                Err(_) => {}
            }
        };
        Some((next, (events, leadership)))
    })
}

#[cfg(test)]
mod tests {
    use kenger_types::MemberId;
    use kenger_types::cluster::MemberAddress;
    use tokio::sync::watch;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn comments_stop_while_the_member_has_no_leader() {
        let leader = MemberAddress { id: MemberId(2), api: "127.0.0.2:5000".to_owned() };
        let (sender, leadership) =
            watch::channel(Leadership { leader: None, is_leader: false, lag: Duration::ZERO });
        let mut body = Box::pin(insert(stream::pending(), Duration::from_secs(1), leadership));

        for has_leader in [true, false, true] {
            sender.send_modify(|leadership| leadership.leader = has_leader.then(|| leader.clone()));
            let next = timeout(Duration::from_secs(9), body.next()).await;
            assert_eq!(next.ok().flatten(), has_leader.then_some(COMMENT));
        }
    }
}
