//! The URLs of visitors that checks replay, and the origin that most visitors use. Times are Unix seconds.

use std::time::Duration;

use kenger_judge::Pattern;
use kenger_types::HealthPath;
use serde::{Deserialize, Serialize};

use super::reader::{Origin, vote};
use super::replay_rule::ReplayRule;
use super::visit::Visit;
use crate::routing::nodes::client_response::Content;

/// A full group of URLs gives up one that has had no request for a day.
const URLS_MAX: usize = 64;
const SAME_DIRECTORY_MAX: usize = 24;
const SAME_PATTERN_MAX: usize = 3;
const FILES_MAX: usize = 8;
const STALE_SECONDS: u32 = 86_400;
const EXPIRY_SECONDS: u32 = 30 * STALE_SECONDS;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReplayUrl {
    pub(crate) origin: Origin,
    /// As a node receives it.
    pub(crate) target: HealthPath,
    pub(crate) accept: String,
    /// The `Origin` of a call by another site.
    pub(crate) caller: Option<String>,
    /// An image or a download, which a release may remove together with the references to it.
    pub(crate) is_file: bool,
    /// How long its latest visitor has waited.
    pub(crate) duration: Duration,
    seen_at: u32,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ReplayUrls {
    /// That of most successful requests, and its lead.
    pub(crate) origin: Option<Origin>,
    votes: u8,
    /// Release 0.6 has stored URLs as `urls` that no operator had allowed. They are dropped.
    #[serde(default, rename = "allowed")]
    urls: Vec<ReplayUrl>,
}

/// The maximum number of URLs that meet a condition.
type Group<'a> = (usize, &'a dyn Fn(&ReplayUrl) -> bool);

impl ReplayUrls {
    pub(crate) fn iter(&self, now: u32) -> impl Iterator<Item = &ReplayUrl> {
        self.urls.iter().filter(move |url| now.abs_diff(url.seen_at) < EXPIRY_SECONDS)
    }

    pub(crate) fn retain(&mut self, rule: &ReplayRule) {
        self.urls.retain(|url| rule.allows(url.target.as_str()));
    }

    /// Continues with the knowledge of an earlier process.
    pub(crate) fn restore(&mut self, stored: Self) {
        std::mem::replace(self, stored).urls.into_iter().for_each(|url| self.admit(url));
    }

    pub(crate) fn learn(&mut self, visit: &Visit<'_>, may_replay: bool) {
        let Some(origin) = Origin::of(visit).filter(|_| matches!(visit.status, 200 | 304)) else { return };
        if origin.is_name() {
            vote(&mut self.origin, &mut self.votes, Some(origin.clone()));
        }

        if may_replay
            && visit.is_anonymous()
            && let Some(content) = visit.checkable_content()
            && let Ok(target) = visit.target.parse()
        {
            self.urls.retain(|url| url.origin != origin || url.target != target);
            if !visit.is_private() {
                self.admit(ReplayUrl {
                    origin,
                    target,
                    accept: visit.header("accept").unwrap_or("*/*").to_owned(),
                    caller: visit.header("origin").map(str::to_owned),
                    is_file: content == Content::File,
                    duration: visit.duration,
                    seen_at: visit.at,
                });
            }
        }
    }

    fn admit(&mut self, new: ReplayUrl) {
        let pattern = |url: &ReplayUrl| Pattern::new(b"GET", url.target.as_str().as_bytes());
        let own = pattern(&new);
        let groups: [Group<'_>; 5] = [
            (1, &|url| url.origin == new.origin && url.target == new.target),
            (SAME_PATTERN_MAX, &|url| pattern(url).as_str() == own.as_str()),
            (FILES_MAX, &|url| url.is_file && new.is_file),
            (SAME_DIRECTORY_MAX, &|url| pattern(url).parent() == own.parent()),
            (URLS_MAX, &|_| true),
        ];
        for (max, is_member) in groups {
            if self.urls.iter().filter(|url| is_member(url)).count() >= max {
                let is_stale =
                    |url: &ReplayUrl| new.seen_at.abs_diff(url.seen_at) >= STALE_SECONDS && is_member(url);
                let Some(stale) = self.urls.iter().position(is_stale) else { return };
                self.urls.remove(stale);
            }
        }
        self.urls.push(new);
    }
}

#[cfg(test)]
mod tests;
