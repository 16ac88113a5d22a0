//! The URLs that the checks may request, and their order.

use std::time::Duration;

use kenger_judge::{PageTest, Pattern, without_query};
use kenger_types::HealthPath;
use tokio::time::Instant;

use super::content::Fingerprints;
use super::origin::OriginSearch;
use super::reference::{Reference, StableRecord};
use crate::routing::{Origin, Reader, ReplayUrl, SLOW_RESPONSE, may_have_secret};

const REDIRECTS_MAX: usize = 16;
/// Configured paths get at least one of this many rounds, unless they are so slow that they would use up the time for replays.
const CONFIGURED_EVERY: usize = 4;
const SLOW_ROUND: Duration = Duration::from_secs(5);
/// Beside a faster configured page, a slow one rests for this multiple of its duration, up to the maximum.
const REST_FACTOR: u32 = 20;
const REST_MAX: Duration = Duration::from_mins(5);
/// No replay begins this long after the first, so that slow pages do not delay a rollout for long.
const REPLAY_TIME_MAX: Duration = Duration::from_mins(1);

/// Why a URL may be requested.
#[derive(Debug, Clone)]
pub(super) enum Source {
    Configured,
    /// The configured page with this index leads to it.
    Redirect(usize),
    Replay(ReplayUrl),
}

#[derive(Debug)]
pub(super) struct Page {
    pub(super) path: HealthPath,
    pub(super) source: Source,
    pub(super) test: PageTest,
    /// For a configured page.
    pub(super) origin: OriginSearch,
    /// For a configured page. It stays as it was in the first round, so that all responses are comparable.
    pub(super) reader: Reader,
    pub(super) fingerprints: Option<Fingerprints>,
    pub(super) slowest_success: Duration,
    pub(super) stable: StableRecord,
    pub(super) has_published_links: bool,
    pub(super) rounds: usize,
    last_round: Duration,
    /// The shorter of the last two rounds, so that a single stall does not count.
    usual_round: Duration,
    rests_until: Duration,
}

impl Page {
    /// Returns the origin that its visitors use, or else the service's, and the index of the candidate to try.
    pub(super) fn current_origin(&mut self, of_service: Option<&Origin>) -> (Option<Origin>, usize) {
        self.origin.current(self.reader.origin.as_ref().or(of_service))
    }

    pub(super) fn accept(&self) -> &str {
        match &self.source {
            Source::Replay(url) => &url.accept,
            // It may be an API, which would render HTML only for the checks.
            Source::Configured if !self.reader.wants_html => "*/*",
            Source::Configured | Source::Redirect(_) => "text/html,*/*;q=0.8",
        }
    }

    /// Returns the response that stands in for the stable version in the next round, if any. No difference is confirmed by it, because
    /// a dependency of both versions may have failed since.
    pub(super) fn reference(&self, now: Duration) -> Option<&Reference> {
        let is_spared = !matches!(self.source, Source::Configured)
            || (self.origin.is_settled
                && self.stable.is_slow_and_recent(self.last_round)
                && !self.test.has_just_begun_to_differ());
        self.stable
            .latest()
            .filter(|_| is_spared && !self.test.may_confirm(now.saturating_add(self.last_round)))
    }

    /// Returns how long its rounds usually take.
    pub(super) fn record_round(&mut self, duration: Duration, now: Duration) -> Duration {
        self.rounds += 1;
        self.usual_round = std::mem::replace(&mut self.last_round, duration).min(duration);
        if self.usual_round > SLOW_RESPONSE {
            self.rests_until = now + REST_MAX.min(self.usual_round * REST_FACTOR);
        }
        self.usual_round
    }
}

#[derive(Debug, Default)]
pub(super) struct Pages {
    /// The configured ones come first.
    pub(super) list: Vec<Page>,
    /// A file is replayed once a response of the canary names it.
    files: Vec<ReplayUrl>,
    has_replays: bool,
    rounds: usize,
    began: Option<Instant>,
    first_replay_at: Option<Duration>,
}

impl Pages {
    pub(super) fn new(configured: &[HealthPath]) -> Self {
        let mut pages = Self::default();
        configured.iter().for_each(|path| pages.add(path.clone(), Source::Configured));
        pages
    }

    /// Returns the time since the first round.
    pub(super) fn now(&self) -> Duration {
        self.began.map_or(Duration::ZERO, |began| began.elapsed())
    }

    /// Takes the first list that has URLs. A gateway that has just started may not have loaded them yet.
    pub(super) fn set_replays<'a>(&mut self, urls: impl Iterator<Item = &'a ReplayUrl>) {
        if self.has_replays {
            return;
        }
        for url in urls.cloned() {
            self.has_replays = true;
            if url.is_file {
                self.files.push(url);
            } else {
                self.add(url.target.clone(), Source::Replay(url));
            }
        }
    }

    /// Gives each replayed URL the name that reports may have for its pattern.
    pub(super) fn name_replays(&mut self, conceal: impl Fn(&str) -> String) {
        for page in self.list.iter_mut().filter(|page| matches!(page.source, Source::Replay(_))) {
            page.test.rename(conceal(&name(page.path.as_str())));
        }
    }

    pub(super) fn add_files_named_in(&mut self, body: &[u8]) {
        let is_named =
            |url: &mut ReplayUrl| memchr::memmem::find(body, url.target.as_str().as_bytes()).is_some();
        for url in Vec::from_iter(self.files.extract_if(.., is_named)) {
            self.add(url.target.clone(), Source::Replay(url));
        }
    }

    /// Adds the target of one version's redirect. A query that the `other` version does not share may be valid only once.
    pub(super) fn add_redirect(&mut self, root: usize, target: &str, other: Option<&str>) {
        let target =
            if other == Some(target) && !may_have_secret(target) { target } else { without_query(target) };
        let mut known = self.list.iter().filter(|page| !matches!(page.source, Source::Replay(_)));
        if known.clone().filter(|page| matches!(page.source, Source::Redirect(_))).count() < REDIRECTS_MAX
            && known.all(|page| page.test.name() != name(target))
            && !may_have_secret(target)
            && let Ok(path) = target.parse()
        {
            self.add(path, Source::Redirect(root));
        }
    }

    /// Returns the index of the next page. Only configured ones are requested again after the versions have agreed.
    pub(super) fn next(&mut self) -> Option<usize> {
        let now = self.began.get_or_insert_with(Instant::now).elapsed();
        if self.first_replay_at.is_some_and(|first| now > first + REPLAY_TIME_MAX) {
            let late = self
                .list
                .iter_mut()
                .filter(|page| page.rounds == 0 && matches!(page.source, Source::Replay(_)));
            late.for_each(|page| page.test.skip());
        }

        let has_unvisited = self.list.iter().any(|page| page.rounds == 0 && page.test.is_due(now));
        let prefers_configured = self.rounds.is_multiple_of(CONFIGURED_EVERY);
        self.rounds += 1;
        let configured = self.list.iter().filter(|page| matches!(page.source, Source::Configured));
        let fastest = configured.map(|page| page.usual_round).min();
        let due = self.list.iter().zip(0..).filter_map(|(page, index)| {
            let is_configured = matches!(page.source, Source::Configured);
            let must_wait = has_unvisited && is_configured && page.rounds > 0 && page.last_round > SLOW_ROUND;
            let order = (must_wait, is_configured != prefers_configured, page.rounds, index);
            let is_resting = now < page.rests_until && Some(page.usual_round) > fastest;
            ((is_configured && !is_resting) || page.test.is_due(now)).then_some(order)
        });

        let (.., index) = due.min()?;
        if matches!(self.list[index].source, Source::Replay(_)) {
            self.first_replay_at.get_or_insert(now);
        }
        Some(index)
    }

    fn add(&mut self, path: HealthPath, source: Source) {
        let name =
            if matches!(source, Source::Configured) { format!("GET {path}") } else { name(path.as_str()) };
        let stable = match &source {
            Source::Replay(url) => StableRecord::of_visit(url.duration),
            Source::Configured | Source::Redirect(_) => StableRecord::default(),
        };
        self.list.push(Page {
            path,
            source,
            test: PageTest::new(name),
            origin: OriginSearch::default(),
            reader: Reader::default(),
            fingerprints: None,
            slowest_success: Duration::ZERO,
            stable,
            has_published_links: false,
            rounds: 0,
            last_round: Duration::MAX,
            usual_round: Duration::MAX,
            rests_until: Duration::ZERO,
        });
    }
}

/// Reports show only the pattern of a URL that no operator has named.
fn name(target: &str) -> String {
    Pattern::new(b"GET", target.as_bytes()).as_str().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_configured_page_that_hangs_leaves_time_for_all_replays() {
        let origin = json!({"host": "a.test", "is_https": false});
        let urls = ["/a", "/b", "/c", "/d"].map(|target| {
            let url = json!({
                "origin": origin, "target": target, "accept": "", "is_file": false, "seen_at": 0,
                "duration": Duration::ZERO,
            });
            from_value(url).unwrap()
        });
        for (seconds, expected) in [(0, [0, 1, 2, 3, 0, 4]), (120, [0, 1, 2, 3, 4, 0])] {
            let mut pages = Pages::new(&["/".parse().unwrap()]);
            pages.set_replays(urls.iter());
            for index in expected {
                assert_eq!(pages.next(), Some(index), "{seconds} s");
                let page = &mut pages.list[index];
                page.rounds += 1;
                page.last_round = Duration::from_secs(if index == 0 { seconds } else { 0 });
                page.test.skip();
                tokio::time::advance(page.last_round).await;
            }
        }
    }
}
