//! What the gateway has learned from the clients of a namespace, for its next rollout.
//!
//! Each sampled [`visit`] adds to [`replay_urls`] as far as the [`replay_rule`] allows, to [`public_names`], and to [`popular_pages`].

mod popular_pages;
mod public_names;
mod reader;
mod replay_rule;
mod replay_urls;
mod secrets;
mod visit;
mod words;

use std::sync::atomic::{AtomicU64, Ordering};

use kenger_judge::{Attempt, History};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::popular_pages::PopularPages;
pub(crate) use self::public_names::{PublicNames, pattern_path};
pub(crate) use self::reader::{Origin, Reader};
pub(crate) use self::replay_rule::ReplayRule;
pub(crate) use self::replay_urls::ReplayUrl;
use self::replay_urls::ReplayUrls;
pub(crate) use self::secrets::may_have_secret;
pub(crate) use self::visit::{SLOW_RESPONSE, Visit};
use crate::head::RequestHead;

/// The sample takes one request per interval on average, and this many in a burst.
const INTERVAL_MS: u64 = 100;
const BURST: u64 = 1_000;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) paths: History,
    pub(crate) urls: ReplayUrls,
    #[serde(default)]
    pub(crate) names: PublicNames,
    #[serde(default)]
    pub(crate) pages: PopularPages,
}

impl Sample {
    /// Learns what checks could request.
    pub(crate) fn learn_from_stable(&mut self, visit: &Visit<'_>, may_replay: bool) {
        self.urls.learn(visit, may_replay);
        self.pages.learn(visit, &mut self.names);
    }
}

#[derive(Debug)]
pub(crate) struct StableHistory {
    began: Instant,
    /// The time until which sampled requests have used up the rate. GETs have their own, so that they displace no rare write.
    used_until_ms: [AtomicU64; 2],
    sample: Mutex<Sample>,
}

impl StableHistory {
    pub(in crate::routing) fn new() -> Self {
        Self { began: Instant::now(), used_until_ms: Default::default(), sample: Mutex::default() }
    }

    /// Returns whether a request belongs to the sample. Only then may it take the lock.
    #[inline]
    pub(crate) fn samples(&self, now: Instant, head: &RequestHead) -> bool {
        let now_ms = (now - self.began).as_millis() as u64;
        let take = |used: u64| (used < now_ms + BURST * INTERVAL_MS).then(|| used.max(now_ms) + INTERVAL_MS);
        let used = &self.used_until_ms[usize::from(head.as_bytes().starts_with(b"GET "))];
        used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    /// Returns a number that grows with each sampled request.
    pub(crate) fn progress(&self) -> u64 {
        self.used_until_ms.iter().map(|used| used.load(Ordering::Relaxed)).sum()
    }

    pub(crate) fn begin(&self, now: Instant, head: &RequestHead) -> Attempt {
        let (method, target) = head.method_and_target();
        self.lock().paths.begin(method, target, now - self.began)
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Sample> {
        self.sample.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_rate_is_bounded_for_gets_and_for_other_requests() {
        let history = StableHistory::new();
        for line in ["GET / HTTP/1.1\r\n", "POST / HTTP/1.1\r\n"] {
            let mut head = RequestHead::default();
            head.push(line.as_bytes());
            let sampled = |second| {
                let now = history.began + Duration::from_secs(second);
                (0..2_000).filter(|_| history.samples(now, &head)).count()
            };
            assert_eq!([0, 1, 1_000].map(sampled), [1_000, 10, 1_000]);
        }
    }
}
