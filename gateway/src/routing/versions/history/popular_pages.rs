//! Counts the pages that visitors read, so that an operator can name them as checks. The gateway never requests them itself.

use std::cmp::Reverse;

use kenger_types::HealthPath;
use kenger_types::step_report::UncheckedPage;
use serde::{Deserialize, Serialize};

use super::public_names::{PublicNames, pattern_path};
use super::reader::{Reader, vote};
use super::secrets::may_have_secret;
use super::visit::{SLOW_RESPONSE, Visit};
use super::words;
use crate::routing::nodes::client_response::Content;

const PAGES_MAX: usize = 64;
const READS_MIN: u32 = 2;
/// When a page reaches this, all counts are halved, so that new pages catch up.
const READS_MAX: u32 = 1_000;

/// The URLs with one pattern, either all with a query or all without.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Page {
    pattern: String,
    has_query: bool,
    reads: u32,
    /// Otherwise it may need a login, which checks lack.
    has_anonymous_reads: bool,
    /// That of most reads, and its lead.
    reader: Reader,
    votes: u8,
    /// One whose ids and query are public. No operator has allowed it to be stored.
    #[serde(skip)]
    example: Option<HealthPath>,
}

impl Page {
    fn is_for(&self, pattern: &str, target: &str) -> bool {
        self.pattern == pattern && self.has_query == target.contains('?')
    }

    fn url(&self) -> Option<HealthPath> {
        if self.has_query || self.pattern.contains('*') {
            self.example.clone()
        } else {
            self.pattern.parse().ok()
        }
    }
}

/// The least recently read page comes first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct PopularPages(Vec<Page>);

impl PopularPages {
    pub(super) fn learn(&mut self, visit: &Visit<'_>, names: &mut PublicNames) {
        let Visit { target, status, .. } = *visit;
        let pattern = pattern_path(target);
        let is_anonymous = visit.is_anonymous();
        let position = self.0.iter().position(|page| page.is_for(&pattern, target));
        let is_unavailable = matches!(status, 404 | 410) || (is_anonymous && matches!(status, 401 | 403));
        if is_unavailable && visit.request.is_read() {
            self.0.retain(|page| page.url().is_none_or(|url| url.as_str() != target));
        }

        // Many sites give each visitor a cookie, whereas an API that gets one needs it.
        let is_page = |content| content == Content::Html || (is_anonymous && content != Content::File);
        if !visit.checkable_content().is_some_and(is_page)
            || visit.request.values("authorization").next().is_some()
            || visit.duration > SLOW_RESPONSE
            || words::may_act(target)
            || may_have_secret(target)
        {
            return;
        }

        let has_query = target.contains('?');
        let new = Page { pattern, has_query, ..Page::default() };
        let mut page = position.map_or(new, |position| self.0.remove(position));
        page.reads += 1;
        page.has_anonymous_reads |= is_anonymous;
        vote(&mut page.reader, &mut page.votes, Reader::of(visit));
        // What users search for or open after a login is private, however many of them do.
        if page.pattern != target
            && (names.learn_url(visit) || has_only_numbers(target, &page.pattern))
            && is_anonymous
        {
            page.example = target.parse().ok().or(page.example);
        }
        self.insert(page);
    }

    /// Returns how visitors read the URLs that are like this one.
    pub(crate) fn reader(&self, target: &str) -> Option<&Reader> {
        let pattern = pattern_path(target);
        self.0.iter().find(|page| page.is_for(&pattern, target)).map(|page| &page.reader)
    }

    fn insert(&mut self, page: Page) {
        if self.0.len() >= PAGES_MAX {
            let older = self.0[..PAGES_MAX / 2].iter().zip(0..);
            self.0.remove(older.min_by_key(|(page, _)| page.reads).map_or(0, |(_, index)| index));
        }

        let is_full = page.reads >= READS_MAX;
        self.0.push(page);
        if is_full {
            self.0.iter_mut().for_each(|page| page.reads /= 2);
        }
    }

    /// Returns a public URL of each page that is unlike the `checked` URLs, the best first.
    pub(crate) fn unchecked(&self, names: &PublicNames, checked: &[&str]) -> Vec<UncheckedPage> {
        let checked = Vec::from_iter(checked.iter().map(|target| (pattern_path(target), target)));
        let mut pages = Vec::from_iter(self.0.iter().filter(|page| {
            page.reads >= READS_MIN
                && (page.has_anonymous_reads || words::are_all_common(&page.pattern))
                && !checked.iter().any(|(pattern, target)| page.is_for(pattern, target))
                && names.conceal(&page.pattern, &[].into()) == page.pattern
        }));
        pages.sort_by_key(|page| (!page.has_anonymous_reads, Reverse(page.reads), &page.pattern));

        let urls = pages.into_iter().filter_map(|page| Some(UncheckedPage::new(page.url()?, page.reads)));
        urls.take(UncheckedPage::COUNT_MAX).collect()
    }
}

/// Returns whether a URL differs from its pattern only in numbers, which anyone can guess unless they are long.
fn has_only_numbers(target: &str, pattern: &str) -> bool {
    let is_number = |segment: &str| segment.parse::<u16>().is_ok();
    target.split('/').map(|segment| if is_number(segment) { "*" } else { segment }).eq(pattern.split('/'))
}

#[cfg(test)]
mod tests {
    use crate::routing::versions::history::Sample;
    use crate::routing::versions::history::visit::example;

    const HTML: &str = "200|Content-Type: text/html";

    /// Each of this many visitors sends the request twice.
    fn read(sample: &mut Sample, visitors: u8, request: &str, response: &str) {
        for visitor in (0..visitors).chain(0..visitors) {
            let request = request.replace("VISITOR", &visitor.to_string());
            example(&format!("{request}|x-real-ip: 127.0.0.{visitor}"), response, 0, |visit| {
                sample.names.learn(visit);
                sample.learn_from_stable(visit, false);
            });
        }
    }

    fn suggested(sample: &Sample, checked: &[&str]) -> Vec<String> {
        sample.pages.unchecked(&sample.names, checked).iter().map(|page| page.path.to_string()).collect()
    }

    #[test]
    fn only_a_public_page_that_a_check_can_read_is_suggested() {
        for (visitors, request, response, expected) in [
            (1, "GET /products/7", "200", true),
            (1, "GET /about|Cookie: a=1", HTML, true),
            (3, "GET /doku.php?id=start", "200|Cache-Control: no-store", true),
            (1, "GET /search?q=ann", HTML, false),
            (1, "GET /wiki/ann", HTML, false),
            (1, "GET /orders/7|Cookie: a=1", HTML, false),
            (3, "GET /search?name=ann", HTML, true),
            (3, "GET /search?name=ann|Cookie: a=VISITOR", HTML, false),
            (3, "GET /orders/7|Cookie: a=VISITOR", HTML, false),
            (3, "GET /wiki/ann|Cookie: a=VISITOR", HTML, false),
            (3, "GET /about|Authorization: VISITOR", HTML, false),
            (3, "GET /api/orders|Authorization: a", "200", false),
            (3, "GET /feed?token=a", "200", false),
            (3, "GET /vote/3", "200", false),
            (3, "GET /logo.png", "200|Content-Type: image/png", false),
            (3, "GET /old", "301", false),
            (3, "POST /cart", HTML, false),
        ] {
            let mut sample = Sample::default();
            read(&mut sample, visitors, request, response);
            let target = request.split([' ', '|']).nth(1).filter(|_| expected);
            assert_eq!(suggested(&sample, &[]), target.as_slice(), "{request}");
        }
    }

    #[test]
    fn the_most_read_pages_come_first_and_outlast_a_crawler() {
        let mut sample = Sample::default();
        for (visitors, path) in
            [(3, "/about"), (9, "/"), (2, "/posts/1"), (2, "/posts/2"), (5, "/?page=2"), (7, "/old")]
        {
            read(&mut sample, visitors, &format!("GET {path}"), HTML);
        }
        read(&mut sample, 1, "GET /old", "404");
        for (first, second) in ('a'..='z').flat_map(|first| ('a'..='j').map(move |second| (first, second))) {
            read(&mut sample, 1, &format!("GET /wiki/x{first}{second}"), HTML);
        }

        assert_eq!(suggested(&sample, &["/"]), ["/?page=2", "/posts/2", "/about"]);
        assert_eq!(suggested(&sample, &["/posts/9", "/?a"]), ["/", "/about"]);
        assert_eq!(sample.pages.0.len(), super::PAGES_MAX);

        let stored = serde_json::to_string(&sample).unwrap();
        assert!(!stored.contains("/posts/2") && !stored.contains("page=2"), "{stored}");
        assert_eq!(suggested(&serde_json::from_str(&stored).unwrap(), &["/"]), ["/about"]);
    }
}
