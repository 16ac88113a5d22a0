//! Assigns a request to the version of its page. All times are Unix times in seconds.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use kenger_judge::Client;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{ClusterId, NamespaceName, Share, Shares};

use super::cookie::{CookieFormat, VersionCookie};
use super::memory::{Availability, SiteMemory};
use super::pin::{Site, VersionPin};
use super::request::{ClientRequest, Purpose};
use crate::clock::unix_seconds;
use crate::head::RequestHead;
use crate::routing::versions::assignment::Assignment;
use crate::routing::versions::release::Side;

/// For this long after a page, a request for an asset is taken to be made by it, and not by another tab.
pub(super) const PAGE_LOAD_SECONDS: u32 = 10;
/// API calls follow their page for this long, and then the rank, so that clients that never navigate reach the canary too.
pub(super) const CALL_PIN_SECONDS: u32 = 120;
/// The same for assets and frames.
pub(super) const ASSET_PIN_SECONDS: u32 = 1_800;
/// For this long after the first step begins, subresource requests without a cookie are taken to come from earlier pages.
pub(super) const START_GRACE_SECONDS: u32 = 20;
/// The old version serves the assets of its pages for this long after the rollout is done.
pub(super) const END_GRACE_SECONDS: u32 = 300;

/// Skew protection at one share of a rollout.
#[derive(Debug, Clone)]
pub(in crate::routing) struct SkewProtection {
    site: Arc<Site>,
    share: Share,
    /// When the canary first had a share on this gateway.
    opened_at: Option<u32>,
    done_at: Option<u32>,
}

impl SkewProtection {
    /// `shares` are those in effect on this gateway. Returns `None` if only one version may serve.
    pub(in crate::routing) fn new(
        cluster_id: ClusterId,
        namespace: &NamespaceName,
        rollout: &Rollout,
        shares: &Shares,
        previous: Option<&Self>,
        now: u32,
    ) -> Option<Self> {
        let share = shares.of(rollout.to.as_str());
        let changed_at = unix_seconds(rollout.changed_at);
        let is_in_grace = rollout.state == RolloutState::Done
            && now.abs_diff(changed_at) < END_GRACE_SECONDS
            // An operator may have changed the split since.
            && (share, shares.of(rollout.from.as_str())) == (Share::ALL, Share::NONE);
        if !rollout.state.is_active() && !is_in_grace {
            return None;
        }

        let format = CookieFormat::new(cluster_id, namespace, rollout);
        let previous = previous.filter(|previous| previous.site.format == format);
        let site = match previous {
            Some(previous) => Arc::clone(&previous.site),
            None => Arc::new(Site { format, memory: SiteMemory::new() }),
        };
        let opened_at =
            previous.and_then(|previous| previous.opened_at).or((share > Share::NONE).then_some(now));
        Some(Self { site, share, opened_at, done_at: is_in_grace.then_some(changed_at) })
    }

    /// Returns the rest of the grace period if the rollout is done.
    pub(in crate::routing) fn remaining(&self, now: u32) -> Option<Duration> {
        let elapsed = now.abs_diff(self.done_at?);
        Some(Duration::from_secs(END_GRACE_SECONDS.saturating_sub(elapsed).into()))
    }

    /// Revises `drawn`, the assignment by a sticky key or by chance.
    pub(in crate::routing) fn assign(
        &self,
        head: &RequestHead,
        drawn: Assignment,
        now: u32,
    ) -> (Assignment, Option<VersionPin>) {
        let request = ClientRequest::read(head, &self.site.format);
        let has_key = matches!(drawn.client, Some(Client::Sticky(_)));
        let ranked = match request.cookie {
            Some(cookie) if !has_key => Assignment::sticky(cookie.rank, self.share),
            _ => drawn,
        };

        let is_asset = request.purpose == Purpose::Asset;
        let is_done = self.done_at.is_some();
        let assignment = match request.cookie {
            _ if self.share == Share::NONE => ranked,
            _ if !is_asset && (has_key || is_done) => ranked,
            // The ranks differ if the key is newer than the page, as after a login.
            Some(cookie) if cookie.rank != ranked.rank && !request.path.is_fingerprinted() => ranked,
            Some(cookie) => self.with_cookie(&request, cookie, now),
            None if has_key => self.with_key(&request, ranked),
            None => self.without_cookie(&request, ranked, now),
        };

        let pin = (!is_done || is_asset || request.cookie.is_some()).then(|| VersionPin {
            site: Arc::clone(&self.site),
            purpose: request.purpose,
            cookie: request.cookie,
            rank: ranked.rank,
            path_hash: request.path.hash(),
            page_hash: request.path.page_hash(request.prefix),
            address_hash: request.address_hash,
            has_key,
            is_root: request.path.is_root(),
            is_from_browser: request.is_from_browser,
            is_https: request.is_https,
        });
        (assignment, pin)
    }

    fn with_cookie(&self, request: &ClientRequest<'_>, cookie: VersionCookie, now: u32) -> Assignment {
        let age = cookie.page.map(|page| page.age_seconds(now));
        let follows_cookie = match request.purpose {
            Purpose::Navigation | Purpose::Unknown => false,
            Purpose::Call => age.is_some_and(|age| age < CALL_PIN_SECONDS),
            Purpose::Asset | Purpose::Embedded => age.is_none_or(|age| age < ASSET_PIN_SECONDS),
        };
        let ranked = Assignment::sticky(cookie.rank, self.share);
        let own = if follows_cookie { Assignment { side: cookie.side, ..ranked } } else { ranked };

        // A version must serve what its own page refers to, and is judged by that.
        if request.purpose != Purpose::Asset || is_from_last_page(request, cookie, now) {
            return own;
        }
        // Without a fingerprint, the versions may have different files at one path.
        let may_divert = request.path.is_fingerprinted()
            || (is_from_other_page(request, cookie) && self.lacks(own.side, request));
        match self.locate(request, own.side) {
            Some(side) if may_divert && side != own.side => own.divert(side),
            _ => own,
        }
    }

    /// Assigns a request for an asset that has a sticky key, but no cookie.
    fn with_key(&self, request: &ClientRequest<'_>, own: Assignment) -> Assignment {
        let has_own_page = own.side == Side::Old || self.site.memory.has_moved(own.rank);
        if !request.path.is_fingerprinted() || (has_own_page && !self.lacks(own.side, request)) {
            return own;
        }

        let guess = if request.is_same_origin { self.default_side() } else { own.side };
        match self.locate(request, guess) {
            Some(side) if side != own.side && self.site.memory.take_expected_asset() => own.divert(side),
            _ => own,
        }
    }

    fn without_cookie(&self, request: &ClientRequest<'_>, drawn: Assignment, now: u32) -> Assignment {
        let is_starting = self.opened_at.is_some_and(|at| now.abs_diff(at) < START_GRACE_SECONDS);
        let is_active = self.done_at.is_none();

        // An asset that both versions lack counts against the one whose page refers to it. That page was drawn by the shares and is
        // used once, so a wrong attribution is still a fair draw.
        if is_active
            && request.purpose == Purpose::Asset
            && self.lacks(Side::Old, request)
            && self.lacks(Side::New, request)
            && let Some(side) = self.site.memory.take_last_page(request.address_hash)
        {
            return Assignment { side, ..drawn };
        }

        let side = match request.purpose {
            Purpose::Navigation | Purpose::Unknown => None,
            Purpose::Asset if request.path.is_fingerprinted() => {
                let has_page = self.site.memory.take_expected_asset() || is_starting;
                self.locate(request, self.default_side()).filter(|_| has_page)
            }
            _ if !request.is_same_origin || !is_active => None,
            Purpose::Asset if self.site.memory.take_expected_asset() || is_starting => {
                if self.lacks(Side::Old, request) { self.locate(request, Side::Old) } else { Some(Side::Old) }
            }
            Purpose::Asset | Purpose::Embedded | Purpose::Call => is_starting.then_some(Side::Old),
        };
        side.map_or(drawn, |side| drawn.divert(side))
    }

    /// Returns the version that is more likely to have an asset, or `guess` for an unknown one. Returns `None` if both have it or
    /// both lack it, so that they can be compared.
    fn locate(&self, request: &ClientRequest<'_>, guess: Side) -> Option<Side> {
        let path_hash = request.path.hash();
        let [old, new] = [Side::Old, Side::New].map(|side| self.site.memory.availability(path_hash, side));
        match old.cmp(&new) {
            Ordering::Greater => Some(Side::Old),
            Ordering::Less => Some(Side::New),
            Ordering::Equal => (old == Availability::Unknown).then_some(guess),
        }
    }

    fn lacks(&self, side: Side, request: &ClientRequest<'_>) -> bool {
        self.site.memory.availability(request.path.hash(), side) == Availability::Missing
    }

    /// Returns the version whose pages come without a cookie.
    fn default_side(&self) -> Side {
        if self.done_at.is_some() { Side::New } else { Side::Old }
    }
}

/// Returns whether an asset is requested by the page that has set the cookie, while that page loads.
fn is_from_last_page(request: &ClientRequest<'_>, cookie: VersionCookie, now: u32) -> bool {
    cookie.page.is_some_and(|page| !page.has_moved && page.age_seconds(now) < PAGE_LOAD_SECONDS)
        && !is_from_other_page(request, cookie)
}

/// The referrer of a font or an imported module is another asset, which says nothing about the page.
fn is_from_other_page(request: &ClientRequest<'_>, cookie: VersionCookie) -> bool {
    let referer = request.referer.filter(|referer| !referer.is_asset());
    referer.zip(cookie.page).is_some_and(|(referer, page)| referer.page_hash(b"") != page.path_hash)
}
