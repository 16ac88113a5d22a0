//! Records in a response which version has served it.

use std::sync::Arc;

use super::cookie::{CookieFormat, Page, VersionCookie};
use super::memory::SiteMemory;
use super::request::Purpose;
use crate::head::{RequestHead, remove_fields};
use crate::routing::nodes::client_response::{ClientResponse, Content};
use crate::routing::versions::release::Side;

/// The state that all steps of a rollout share.
#[derive(Debug)]
pub(super) struct Site {
    pub(super) format: CookieFormat,
    pub(super) memory: SiteMemory,
}

/// What skew protection keeps of a request until its response.
#[derive(Debug)]
pub(crate) struct VersionPin {
    pub(super) site: Arc<Site>,
    pub(super) purpose: Purpose,
    pub(super) cookie: Option<VersionCookie>,
    pub(super) rank: u16,
    pub(super) path_hash: u32,
    pub(super) page_hash: u32,
    pub(super) address_hash: u32,
    pub(super) has_key: bool,
    pub(super) is_root: bool,
    pub(super) is_from_browser: bool,
    pub(super) is_https: bool,
}

impl VersionPin {
    /// Returns whether the request is for an asset, which may follow its page to another version than the client's.
    pub(crate) fn is_asset(&self) -> bool {
        self.purpose == Purpose::Asset
    }

    /// Makes a navigation unconditional if it changes the client's version. The validators of two versions are not comparable, and
    /// a 304 would combine the page of one with the assets of the other.
    pub(crate) fn prepare(&self, side: Side, head: &mut RequestHead) {
        if self.purpose == Purpose::Navigation
            && side != self.previous_side()
            && head.as_bytes().starts_with(b"GET ")
        {
            head.remove(&["if-modified-since", "if-none-match"]);
        }
    }

    /// Amends the complete response head for the client. `side` has sent it, and `now` returns the Unix time in seconds.
    pub(crate) fn respond(&self, side: Side, status: u16, now: impl Fn() -> u32, head: &mut Vec<u8>) {
        head.truncate(head.len().saturating_sub(b"\r\n".len()));
        let mut response = ClientResponse::read(head);

        if self.purpose == Purpose::Asset {
            self.respond_with_asset(side, status, &mut response);
        } else if self.is_page(status, response.content) {
            self.respond_with_page(side, now(), &mut response);
        } else if self.needs_cookie(side) && !matches!(status, 101 | 304) && !response.is_cacheable() {
            self.set_cookie(side, None, &mut response);
        } else if response.content == Content::Html && status == 200 {
            // It refers to the assets of its version.
            response.make_private();
        }
        head.extend_from_slice(b"\r\n");
    }

    fn respond_with_asset(&self, side: Side, status: u16, response: &mut ClientResponse<'_>) {
        let is_found = match status {
            // The server of a single-page application responds to unknown paths with its page.
            200..300 | 304 => response.content != Content::Html,
            // Object stores respond with 403.
            403 | 404 | 410 => false,
            _ => return,
        };
        self.site.memory.record_asset(self.path_hash, side, is_found);
        if !is_found {
            // A cache would serve the error to the clients of the other version too.
            response.make_private();
        }
    }

    fn respond_with_page(&self, side: Side, now: u32, response: &mut ClientResponse<'_>) {
        self.site.memory.record_page();
        if self.has_key {
            self.site.memory.set_moved(self.rank, side == Side::New);
        } else if self.cookie.is_none() {
            self.site.memory.set_last_page(self.address_hash, side);
        }
        if side == Side::New {
            // After a rollback, the stable version would confirm the newer page with 304 (RFC 9110, section 13.1.3).
            remove_fields(response.head, |name| name.eq_ignore_ascii_case(b"last-modified"));
        }

        let has_moved = self.cookie.is_some_and(|cookie| cookie.side != side);
        self.set_cookie(side, Some(Page { loaded_at: now, path_hash: self.page_hash, has_moved }), response);
    }

    /// Returns whether the response replaces the client's page.
    fn is_page(&self, status: u16, content: Content) -> bool {
        let is_last_page = || {
            self.cookie.and_then(|cookie| cookie.page).is_some_and(|page| page.path_hash == self.page_hash)
        };
        match (self.purpose, status) {
            (Purpose::Navigation, 200..=203 | 304 | 400..) => content != Content::File,
            (Purpose::Unknown, 200) => content == Content::Html || (content == Content::Text && self.is_root),
            (Purpose::Unknown, 304) => self.is_root || is_last_page(),
            _ => false,
        }
    }

    /// Returns whether a response that is no page should set the cookie. The calls of a browser never do: a late response would
    /// overwrite the cookie of a newer page.
    fn needs_cookie(&self, side: Side) -> bool {
        !self.has_key
            && (self.purpose == Purpose::Navigation || !self.is_from_browser)
            && self.cookie.is_none_or(|cookie| cookie.page.is_none() && cookie.side != side)
    }

    /// Returns the version of the pages that the client may have cached.
    fn previous_side(&self) -> Side {
        self.cookie.filter(|cookie| cookie.page.is_some()).map_or(Side::Old, |cookie| cookie.side)
    }

    fn set_cookie(&self, side: Side, page: Option<Page>, response: &mut ClientResponse<'_>) {
        response.make_private();
        self.site.format.write(VersionCookie { rank: self.rank, side, page }, self.is_https, response.head);
    }
}
