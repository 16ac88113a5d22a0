//! Keeps the stable version's response to a page. That version serves the visitors, so checks ask it as seldom as they can.

use std::time::Duration;

use bytes::Bytes;
use kenger_types::Reason;
use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use super::request::{Headers, Reply};
use crate::routing::SLOW_RESPONSE;

/// A slow configured page is requested again after this multiple of its duration, so that it takes 1% of a worker's time.
const LIFETIME_FACTOR: u32 = 100;

#[derive(Debug, Clone)]
pub(super) struct Reference {
    pub(super) reply: Reply,
    /// Of the page or its assets.
    pub(super) fault: Option<Reason>,
}

#[derive(Debug, Default)]
pub(super) struct StableRecord {
    latest: Option<(Reference, Instant)>,
    fastest: Option<Duration>,
    responses: u32,
}

impl StableRecord {
    /// For a slow URL, it is enough that a visitor has got a 200.
    pub(super) fn of_visit(duration: Duration) -> Self {
        let mut record = Self::default();
        if duration > SLOW_RESPONSE {
            let reply = Reply {
                outcome: Outcome::Success,
                status: Some(200),
                duration,
                headers: Headers::default(),
                body: Bytes::new(),
                is_whole: false,
            };
            record.add(Reference { reply, fault: None });
        }
        record
    }

    /// A failure may pass, so it is not kept.
    pub(super) fn add(&mut self, reference: Reference) {
        let reply = &reference.reply;
        if reply.has_failed() || reply.is_throttled() {
            return self.forget();
        }

        self.responses += 1;
        self.fastest = Some(reply.duration.min(self.fastest.unwrap_or(Duration::MAX)));
        self.latest = Some((reference, Instant::now()));
    }

    pub(super) fn forget(&mut self) {
        self.latest = None;
    }

    pub(super) fn latest(&self) -> Option<&Reference> {
        self.latest.as_ref().map(|(reference, _)| reference)
    }

    /// Returns whether the page is too slow to be requested in each round. A single slow response may be due to a cold cache, if the
    /// canary has been quick in the `last_round`.
    pub(super) fn is_slow_and_recent(&self, last_round: Duration) -> bool {
        let (Some(fastest), Some((_, at))) = (self.fastest, &self.latest) else { return false };
        fastest > SLOW_RESPONSE
            && (self.responses > 1 || last_round > SLOW_RESPONSE)
            && at.elapsed() < fastest * LIFETIME_FACTOR
    }
}
