//! Records in a response which version has served it, and keeps shared caches from mixing versions.

use std::sync::Arc;

use super::cookie::{CookieFormat, Page, VersionCookie};
use super::memory::{Fact, HomePage, SiteMemory};
use super::path::Path;
use super::references::{Owners, PageScanner, ScanBudget};
use super::request::{Purpose, RequestClass, split_url};
use super::tabs::Tabs;
use crate::head::{RequestHead, remove_fields, values};
use crate::routing::nodes::client_response::{ClientResponse, Content};
use crate::routing::versions::release::Side;

/// The state that all steps of a rollout share.
#[derive(Debug)]
pub(super) struct Site {
    pub(super) format: CookieFormat,
    pub(super) memory: Arc<SiteMemory>,
    pub(super) tabs: Tabs,
    pub(super) home: Arc<HomePage>,
    /// By version, and by whether the request is a navigation, so that the GETs of programs cannot displace pages.
    pub(super) scans: [[ScanBudget; 2]; 2],
    pub(super) retries_calls: bool,
}

impl Site {
    pub(super) fn has_pages(&self) -> bool {
        self.memory.knows_of_either(Fact::ServesPages)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The rollout is active, but the canary has no share.
    Closed,
    Open,
    /// The old version still serves its open pages.
    Done,
    /// One version serves everything. Only the cookie remains to be removed.
    Ended,
}

impl Phase {
    pub(super) fn is_active(self) -> bool {
        matches!(self, Self::Closed | Self::Open)
    }
}

/// What skew protection keeps of a request until its response.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the properties are independent")]
pub(crate) struct VersionPin {
    pub(super) site: Arc<Site>,
    pub(super) phase: Phase,
    pub(super) class: RequestClass,
    pub(super) cookie: Option<VersionCookie>,
    pub(super) rank: u16,
    pub(super) has_key: bool,
    pub(super) host_hash: u32,
    pub(super) path_hash: u32,
    pub(super) page_hash: u32,
    /// Present if the path has an id.
    pub(super) shape_hash: Option<u32>,
    pub(super) owners: Owners,
    /// The version of the client's last page, if it is known.
    pub(super) page: Option<Side>,
    /// That page has made the request while it loads, and not another tab.
    pub(super) is_from_last_page: bool,
    /// The client may have a page of the new version in some tab.
    pub(super) may_have_new_page: bool,
    /// The client belongs to the canary, but a hold moves it to the stable version.
    pub(super) is_withdrawn: bool,
    /// The response of the current attempt is scanned if it is a page.
    pub(super) is_sampled: bool,
}

impl VersionPin {
    /// Returns whether the request is for an asset, which may follow its page to another version than the client's.
    pub(crate) fn is_asset(&self) -> bool {
        self.class.purpose == Purpose::Asset
    }

    /// Returns whether the gateway needs to see the body of the request or of the response.
    pub(crate) fn needs_bodies(&self) -> bool {
        self.is_sampled || self.keeps_body()
    }

    /// Edits a request for a page before it is sent to `side`. `now` returns the Unix time in seconds.
    pub(crate) fn prepare(&mut self, side: Side, now: impl Fn() -> u32, head: &mut RequestHead) {
        if matches!(self.class.purpose, Purpose::Asset | Purpose::Call)
            || !head.as_bytes().starts_with(b"GET ")
        {
            return;
        }

        // The validators of two versions are not comparable, and a 304 would combine the page of one with the assets of the other.
        let is_navigation = self.class.purpose == Purpose::Navigation;
        let may_move = self.class.uses_cache || (is_navigation && side != self.previous_side());
        if may_move && (self.phase.is_active() || self.cookie.is_some()) {
            head.remove(&["if-modified-since", "if-none-match"]);
        }

        let budget = &self.site.scans[side as usize][usize::from(is_navigation)];
        self.is_sampled = self.phase != Phase::Ended && budget.take(now());
        // Browsers list gzip first, and it is the only coding that the scanner reads.
        if self.is_sampled
            && is_navigation
            && head.values("accept-encoding").any(|list| list.starts_with(b"gzip,"))
        {
            head.replace("accept-encoding", b"gzip");
        }
    }

    /// Returns a scanner for the body of the response with this head, if it is a sampled page.
    pub(crate) fn scanner(&self, side: Side, head: &[u8]) -> Option<PageScanner> {
        if self.is_sampled { PageScanner::new(&self.site.memory, side, head) } else { None }
    }

    /// Amends the complete response head for the client. `side` has sent it.
    pub(crate) fn respond(&self, side: Side, status: u16, now: impl Fn() -> u32, head: &mut Vec<u8>) {
        head.truncate(head.len().saturating_sub(b"\r\n".len()));
        let mut response = ClientResponse::read(head);
        let is_page = self.is_page(status, response.content);

        if self.is_asset() {
            if !self.may_share_asset(side, status, response.content) {
                remove_last_modified(side, &mut response);
                response.make_private();
            }
        } else if !self.phase.is_active() {
            // An open page of the old version still needs the cookie.
            if self.cookie.is_some() && (is_page || self.page != Some(Side::Old)) {
                response.make_private();
                self.site.format.write_removal(response.head);
            }
        } else if is_page {
            self.respond_with_page(side, status, now(), &mut response);
        } else if let Some(target) = self.result_page(status, response.head) {
            let page = Page { loaded_at: now(), path_hash: Page::announced(target), has_moved: false };
            self.set_cookie(side, Some(page), &mut response);
        } else if self.needs_cookie(side) && !matches!(status, 101 | 304) && !response.is_cacheable() {
            self.set_cookie(side, None, &mut response);
        } else if response.content == Content::Html && status == 200 {
            // It refers to the assets of its version.
            response.make_private();
        }
        head.extend_from_slice(b"\r\n");
    }

    /// Returns whether a cache may serve this response to the clients of both versions, and after the rollout.
    fn may_share_asset(&self, side: Side, status: u16, content: Content) -> bool {
        let is_active = self.phase.is_active();
        if matches!(status, 403 | 404 | 410) || (status == 200 && content == Content::Html) {
            false
        } else if self.class.is_versioned_by_query {
            self.owners.include(side) || (self.owners == Owners::Unknown && !is_active && side == Side::New)
        } else {
            // If both versions use the URL, the cache gets the file of the proven one.
            let proven = if is_active { Side::Old } else { Side::New };
            side == proven || self.shape_hash.is_some() || !self.class.is_script_or_style
        }
    }

    fn respond_with_page(&self, side: Side, status: u16, now: u32, response: &mut ClientResponse<'_>) {
        if status == 200 && response.content == Content::Html {
            let is_home = self.page_hash == Path::new(b"/").page_hash(b"");
            let page =
                if is_home { Fact::ServesHome(self.host_hash) } else { Fact::ServesPage(self.page_hash) };
            self.site.memory.learn(side, page);
            self.site.memory.learn(side, Fact::ServesPages);
        }
        remove_last_modified(side, response);

        if self.class.uses_cache && !response.sets_cookie {
            return response.shorten_lifetime();
        }
        self.site.tabs.record(self.rank, self.page_hash, side);
        let has_moved = self.cookie.is_some_and(|cookie| cookie.side != side);
        self.set_cookie(side, Some(Page { loaded_at: now, path_hash: self.page_hash, has_moved }), response);
    }

    /// Returns whether the response replaces the client's page.
    fn is_page(&self, status: u16, content: Content) -> bool {
        let is_last_page = || {
            self.cookie.and_then(|cookie| cookie.page).is_some_and(|page| page.path_hash == self.page_hash)
        };
        match (self.class.purpose, status) {
            (Purpose::Navigation, 200..=203 | 304 | 400..) => content != Content::File,
            (Purpose::Unknown, 200) => {
                content == Content::Html || (content == Content::Text && self.class.is_root)
            }
            (Purpose::Unknown, 304) => self.class.is_root || is_last_page(),
            _ => false,
        }
    }

    /// Returns the page to which a submitted form redirects. A way back to the form does not count, or a broken login would keep its
    /// visitors on the canary.
    fn result_page(&self, status: u16, head: &[u8]) -> Option<u32> {
        let is_form =
            !self.class.is_read && (self.class.purpose == Purpose::Navigation || !self.class.is_from_browser);
        let form = self.cookie?.page.filter(|_| is_form && matches!(status, 301..=303))?;
        let location = values(head, "location").next()?.split(|byte| *byte == b'#').next()?;
        let path = if location.starts_with(b"/") { Path::new(location) } else { split_url(location)?.1 };
        Some(path.page_hash(b"")).filter(|target| *target != form.path_hash)
    }

    /// Returns whether a response that is no page should set the cookie. The calls of a browser never do: a late response would
    /// overwrite the cookie of a newer page.
    fn needs_cookie(&self, side: Side) -> bool {
        !self.has_key
            && !self.class.uses_cache
            && (self.class.purpose == Purpose::Navigation || !self.class.is_from_browser)
            && self.cookie.is_none_or(|cookie| cookie.page.is_none() && cookie.side != side)
    }

    /// Returns the version of the pages that the client may have cached.
    fn previous_side(&self) -> Side {
        self.cookie.filter(|cookie| cookie.page.is_some()).map_or(Side::Old, |cookie| cookie.side)
    }

    fn set_cookie(&self, side: Side, page: Option<Page>, response: &mut ClientResponse<'_>) {
        response.make_private();
        self.site.format.write(
            VersionCookie { rank: self.rank, side, page },
            self.class.is_https,
            response.head,
        );
    }
}

/// After a rollback, the stable version would confirm a newer file with 304 (RFC 9110, section 13.1.3).
fn remove_last_modified(side: Side, response: &mut ClientResponse<'_>) {
    if side == Side::New {
        remove_fields(response.head, |name| name.eq_ignore_ascii_case(b"last-modified"));
    }
}
