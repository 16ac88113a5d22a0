//! Assigns a request to the version of its page. All times are Unix times in seconds.

use std::sync::Arc;
use std::time::Duration;

use kenger_judge::Client;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{ClusterId, NamespaceName, Share, Shares};

use super::cookie::{CookieFormat, LIFETIME_SECONDS, Page, VersionCookie};
use super::memory::{Fact, HomePage};
use super::pin::{Phase, Site, VersionPin};
use super::references::Owners;
use super::request::{ClientRequest, Purpose};
use super::tabs::Tabs;
use crate::clock::unix_seconds;
use crate::head::RequestHead;
use crate::routing::versions::assignment::Assignment;
use crate::routing::versions::release::Side;

/// For this long after a page, a request is taken to be made by it, and not by another tab.
pub(super) const PAGE_LOAD_SECONDS: u32 = 10;
/// Calls that only read follow their page for this long, and then the rank, so that clients that never navigate reach the canary too.
pub(super) const READ_PIN_SECONDS: u32 = 120;
/// For this long after the first step begins, subresource requests without a cookie are taken to come from earlier pages.
pub(super) const START_GRACE_SECONDS: u32 = 20;
/// Requests follow a page of the old version for this long after the rollout is done.
pub(super) const END_GRACE_SECONDS: u32 = 300;
/// The old version serves what the new one does not have for this long after the rollout is done.
pub(super) const END_RETRY_SECONDS: u32 = 3_600;

/// The namespace that is protected.
pub(in crate::routing) struct Scope<'a> {
    pub(in crate::routing) cluster_id: ClusterId,
    pub(in crate::routing) namespace: &'a NamespaceName,
    pub(in crate::routing) home: &'a Arc<HomePage>,
    /// Otherwise only requests for assets are retried.
    pub(in crate::routing) retries_calls: bool,
    /// The canary's clients move to the stable version with their next page.
    pub(in crate::routing) is_on_hold: bool,
}

/// Skew protection at one share of a rollout.
#[derive(Debug, Clone)]
pub(in crate::routing) struct SkewProtection {
    site: Arc<Site>,
    phase: Phase,
    share: Share,
    is_on_hold: bool,
    /// When the canary first had a share on this gateway.
    opened_at: Option<u32>,
    changed_at: u32,
}

impl SkewProtection {
    /// `shares` are those in effect on this gateway.
    pub(in crate::routing) fn new(
        scope: &Scope<'_>,
        rollout: &Rollout,
        shares: Option<&Shares>,
        previous: Option<&Self>,
        now: u32,
    ) -> Self {
        let share = shares.map_or(Share::NONE, |shares| shares.of(rollout.to.as_str()));
        let old_share = shares.map(|shares| shares.of(rollout.from.as_str()));
        let phase = match rollout.state {
            state if state.is_active() && share == Share::NONE => Phase::Closed,
            state if state.is_active() => Phase::Open,
            // An operator may have changed the split since.
            RolloutState::Done if (share, old_share) == (Share::ALL, Some(Share::NONE)) => Phase::Done,
            _ => Phase::Ended,
        };

        let Scope { retries_calls, is_on_hold, .. } = *scope;
        let format = CookieFormat::new(scope.cluster_id, scope.namespace, rollout);
        let previous =
            previous.filter(|Self { site, .. }| site.format == format && site.retries_calls == retries_calls);
        let site = match previous {
            Some(previous) => Arc::clone(&previous.site),
            None => Arc::new(Site {
                format,
                memory: Arc::default(),
                tabs: Tabs::default(),
                home: Arc::clone(scope.home),
                scans: Default::default(),
                retries_calls,
            }),
        };
        let opened_at =
            previous.and_then(|previous| previous.opened_at).or((share > Share::NONE).then_some(now));
        Self { site, phase, share, is_on_hold, opened_at, changed_at: unix_seconds(rollout.changed_at) }
    }

    /// Returns the protection for a routing table, and the time after which it changes. Returns `None` once all cookies have expired.
    pub(in crate::routing) fn at(&self, now: u32, has_old_nodes: bool) -> Option<(Self, Option<Duration>)> {
        let elapsed = now.abs_diff(self.changed_at);
        let (phase, end) = match self.phase {
            Phase::Closed | Phase::Open => return Some((self.clone(), None)),
            Phase::Done if has_old_nodes && elapsed < END_RETRY_SECONDS => (Phase::Done, END_RETRY_SECONDS),
            Phase::Done | Phase::Ended => (Phase::Ended, LIFETIME_SECONDS),
        };
        (elapsed < end)
            .then(|| (Self { phase, ..self.clone() }, Some(Duration::from_secs((end - elapsed).into()))))
    }

    /// Returns whether [`SkewProtection::remove_cookie`] applies instead of [`SkewProtection::assign`].
    pub(in crate::routing) fn has_ended(&self) -> bool {
        self.phase == Phase::Ended
    }

    /// Returns a pin if the response should remove the cookie. That of an asset does not, so that it remains cacheable.
    pub(in crate::routing) fn remove_cookie(&self, head: &RequestHead) -> Option<VersionPin> {
        head.values("cookie").find_map(|header| self.site.format.find(header))?;
        let request = ClientRequest::read(head, &self.site.format);
        Some(self.pin(&request)).filter(|pin| !pin.is_asset())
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

        let mut pin = self.pin(&request);
        pin.rank = ranked.rank;
        pin.has_key = has_key;
        pin.page = self.last_page(&request, now);
        pin.is_from_last_page = request.cookie.is_some_and(|cookie| is_from_last_page(&request, cookie, now));
        pin.may_have_new_page = match request.cookie {
            Some(cookie) => cookie.side == Side::New || ranked.side == Side::New,
            None => pin.is_asset() || self.site.has_pages(),
        };

        pin.is_withdrawn = self.is_on_hold && ranked.side == Side::New && may_withdraw(&request, has_key);
        let ranked = if pin.is_withdrawn { ranked.withdraw() } else { ranked };

        // The ranks differ if the key is newer than the page, as after a login.
        let knows_page = !has_key || request.cookie.is_some_and(|cookie| cookie.rank == ranked.rank);
        let assignment = match request.class.purpose {
            Purpose::Asset => {
                pin.owners = Owners::of(&self.site.memory, request.prefix, request.target);
                self.assign_asset(&request, &pin, ranked)
            }
            Purpose::Call | Purpose::Embedded if !has_key || pin.is_withdrawn => {
                self.assign_call(&request, &pin, ranked, now)
            }
            // Only the version that has rendered a form knows its fields.
            _ if (knows_page || pin.is_withdrawn) && !request.class.is_read => {
                self.assign_form(&request, &pin, ranked)
            }
            // Only the version that has processed a form may have its result.
            _ if knows_page && is_announced(&pin, now) => self.follow_page(&pin, ranked),
            _ => ranked,
        };
        (if self.phase == Phase::Closed { ranked } else { assignment }, Some(pin))
    }

    /// Returns a pin that knows nothing about the client's pages.
    fn pin(&self, request: &ClientRequest<'_>) -> VersionPin {
        VersionPin {
            site: Arc::clone(&self.site),
            phase: self.phase,
            class: request.class,
            cookie: request.cookie,
            rank: 0,
            has_key: false,
            host_hash: request.host_hash,
            path_hash: request.path.hash(),
            page_hash: request.path.page_hash(request.prefix),
            shape_hash: request.path.shape_hash(),
            owners: Owners::Unknown,
            page: None,
            is_from_last_page: false,
            may_have_new_page: false,
            is_withdrawn: false,
            is_sampled: false,
        }
    }

    fn last_page(&self, request: &ClientRequest<'_>, now: u32) -> Option<Side> {
        if let Some(cookie) = request.cookie {
            let is_valid = self.phase.is_active() || now.abs_diff(self.changed_at) < END_GRACE_SECONDS;
            return (is_valid && cookie.page.is_some()).then_some(cookie.side);
        }

        // Any page of this namespace would have set the cookie, unless it is older than the rollout.
        let is_older = self.phase.is_active()
            && request.is_same_origin
            && !request.is_from_varnish
            && (self.is_starting(now) || self.serves_page_of(request));
        is_older.then_some(Side::Old)
    }

    /// An API whose pages are served elsewhere never gets the cookie, and its calls must still reach the canary.
    fn serves_page_of(&self, request: &ClientRequest<'_>) -> bool {
        let Site { home, memory, .. } = &*self.site;
        home.is_of(request.host_hash)
            || memory.knows_of_either(Fact::ServesHome(request.host_hash))
            || request
                .referer
                .is_some_and(|page| memory.knows_of_either(Fact::ServesPage(page.page_hash(b""))))
    }

    fn is_starting(&self, now: u32) -> bool {
        self.opened_at.is_some_and(|at| now.abs_diff(at) < START_GRACE_SECONDS)
    }

    fn assign_call(
        &self,
        request: &ClientRequest<'_>,
        pin: &VersionPin,
        ranked: Assignment,
        now: u32,
    ) -> Assignment {
        let is_recent = match request.cookie.and_then(|cookie| cookie.page) {
            Some(page) => self.phase.is_active() && page.age_seconds(now) < READ_PIN_SECONDS,
            None => self.is_starting(now),
        };
        // A read may leave its page's version, because it can be retried there.
        let is_read = request.class.is_read;
        let may_leave =
            is_read && request.class.purpose == Purpose::Call && !is_recent && !request.path.has_hash();

        let own = if may_leave && !pin.is_withdrawn { ranked } else { self.follow_page(pin, ranked) };
        if !is_read && request.class.is_from_page && pin.should_avoid(own.side) {
            own.divert(own.side.other())
        } else {
            own
        }
    }

    /// A form of another tab goes to the version that the client has left, if that has served its page. The referrer `/` does not
    /// count, because a referrer policy may reduce any page to it.
    fn assign_form(&self, request: &ClientRequest<'_>, pin: &VersionPin, ranked: Assignment) -> Assignment {
        let own = self.follow_page(pin, ranked);
        let earlier = ranked.side.other();
        let is_earlier_tab = self.phase == Phase::Open
            && request.is_same_origin
            && request.cookie.is_some_and(|cookie| is_from_other_page(request, cookie))
            && request.referer.is_some_and(|page| {
                !page.is_root() && self.site.tabs.has(pin.rank, page.page_hash(b""), earlier)
            });
        if is_earlier_tab { Assignment { side: earlier, ..own } } else { own }
    }

    fn assign_asset(&self, request: &ClientRequest<'_>, pin: &VersionPin, ranked: Assignment) -> Assignment {
        let class = request.class;
        let own = match request.cookie {
            // The ranks differ if the key is newer than the page, as after a login.
            Some(cookie) if cookie.rank != ranked.rank && !class.is_fingerprinted => ranked,
            Some(_) => self.follow_page(pin, ranked),
            // Both versions may have different files at this path.
            None if self.phase.is_active()
                && !pin.has_key
                && pin.shape_hash.is_none()
                && (pin.page.is_some() || (request.is_same_origin && self.serves_page_of(request))) =>
            {
                ranked.divert(Side::Old)
            }
            None => ranked,
        };

        // A version must serve what its own page refers to, and is judged by that.
        if pin.is_from_last_page || !(class.is_versioned_by_query || pin.shape_hash.is_some()) {
            return own;
        }
        match pin.owners {
            // Its page was drawn by the shares.
            Owners::Only(side) if ranked.client == Some(Client::Independent) => Assignment { side, ..ranked },
            Owners::Only(side) if side != own.side => own.divert(side),
            // The page came through another gateway. It is not of a version that uses another query.
            Owners::Unknown
                if class.is_versioned_by_query && request.cookie.is_none() && self.phase.is_active() =>
            {
                match Owners::of(&self.site.memory, request.prefix, &request.target[..=request.path.len()]) {
                    Owners::Only(side) => own.divert(side.other()),
                    Owners::Unknown | Owners::Both => own,
                }
            }
            _ => own,
        }
    }

    fn follow_page(&self, pin: &VersionPin, ranked: Assignment) -> Assignment {
        match (pin.page, pin.cookie) {
            (Some(side), Some(cookie)) => Assignment { side, ..Assignment::sticky(cookie.rank, self.share) },
            (Some(side), None) => ranked.divert(side),
            (None, _) => ranked,
        }
    }
}

/// Returns whether a hold can move a client without separating a write from the response that has prepared it.
fn may_withdraw(request: &ClientRequest<'_>, has_key: bool) -> bool {
    match request.cookie {
        Some(cookie) if cookie.page.is_some() || cookie.side == Side::Old => true,
        // A program moves with its next read, whose response updates the cookie.
        Some(_) => request.class.is_read && !has_key,
        // Without a key, each of its requests may get either version anyway.
        None => !has_key,
    }
}

fn is_announced(pin: &VersionPin, now: u32) -> bool {
    let page = pin.cookie.and_then(|cookie| cookie.page);
    page.is_some_and(|page| {
        page.path_hash == Page::announced(pin.page_hash) && page.age_seconds(now) < PAGE_LOAD_SECONDS
    })
}

/// Returns whether a request is made by the page that has set the cookie, while that page loads.
fn is_from_last_page(request: &ClientRequest<'_>, cookie: VersionCookie, now: u32) -> bool {
    cookie.page.is_some_and(|page| !page.has_moved && page.age_seconds(now) < PAGE_LOAD_SECONDS)
        && !is_from_other_page(request, cookie)
}

/// The referrer of a font or an imported module is another asset, which says nothing about the page.
fn is_from_other_page(request: &ClientRequest<'_>, cookie: VersionCookie) -> bool {
    let referer = request.referer.filter(|referer| !referer.is_asset());
    referer.zip(cookie.page).is_some_and(|(referer, page)| referer.page_hash(b"") != page.path_hash)
}
