//! Responses that say "this version does not have it, and nothing ran", and how they count.
//!
//! A 404 says so for a read. For a write it does not, because a handler may have run. Only Next.js's header does, which it sets
//! before it decodes the arguments of a Server Action.

use kenger_types::Reason;

use super::memory::Fact;
use super::pin::{Phase, VersionPin};
use super::references::Owners;
use super::request::Purpose;
use crate::fault::AssetDefect;
use crate::head::values;
use crate::routing::versions::release::Side;

const ACTION_NOT_FOUND: &str = "x-nextjs-action-not-found";

/// The result of the retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OtherVersion {
    Served,
    Lacks,
    /// There was no retry, or no response to it.
    Unknown,
}

/// How a miss counts for the version that has responded with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Blame {
    /// A page of the other version has made the request.
    Excused,
    /// An ordinary 4xx response.
    Status(u16),
    Fault(Reason),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Action,
    ScriptOrStyle(AssetDefect),
    Other,
}

/// The page that has made a request, as seen from the version that has responded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Caller {
    OwnPage,
    /// The client has just loaded a page of this version, but an older tab with the same URL may want this hashed asset.
    RecentPage,
    /// The pages of both versions refer to the asset.
    AnyPage,
    OtherPage,
    /// The path seems to have the id of another build.
    OtherBuild,
    Unknown,
}

impl Caller {
    fn is_own_page(self) -> bool {
        matches!(self, Self::OwnPage | Self::RecentPage | Self::AnyPage)
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Miss {
    pub(crate) may_retry: bool,
    pub(crate) other: OtherVersion,
    kind: Kind,
    caller: Caller,
    status: u16,
    /// The stable version's pages have a dead reference like this one, so it is older than the rollout.
    is_old_defect: bool,
}

impl Miss {
    /// A successful retry alone excuses nothing, or it would hide a path that the canary has lost.
    pub(crate) fn blame(self) -> Blame {
        use OtherVersion::{Lacks, Served, Unknown};

        match (self.kind, self.caller, self.other) {
            (_, Caller::OtherPage, Served | Unknown)
            | (_, Caller::OtherBuild, Served)
            // No page of this version names it. A cached page may be older than both versions.
            | (Kind::ScriptOrStyle(_), Caller::RecentPage, Served)
            | (Kind::ScriptOrStyle(_), Caller::OtherBuild | Caller::OtherPage, _)
            | (Kind::Action, _, Served)
            | (Kind::Action, Caller::Unknown | Caller::OtherBuild, Unknown) => Blame::Excused,
            (_, _, Lacks | Unknown) if self.is_old_defect => Blame::Status(self.status),
            (_, Caller::AnyPage, Lacks) | (_, Caller::RecentPage, Served) => Blame::Status(self.status),
            (Kind::ScriptOrStyle(defect), caller, other) if caller.is_own_page() || (other == Served && defect != AssetDefect::Missing) => {
                Blame::Fault(defect.reason())
            }
            _ => Blame::Status(self.status),
        }
    }
}

impl VersionPin {
    /// Returns whether the request body should be kept for a retry.
    pub(crate) fn keeps_body(&self) -> bool {
        self.class.may_be_action && matches!(self.phase, Phase::Open | Phase::Done)
    }

    /// Returns whether the retry of a read has succeeded. A redirect counts only if the client would have got it without a hold.
    pub(crate) fn replaces_miss(&self, status: u16) -> bool {
        matches!(status, ..300 | 304) || (self.is_withdrawn && status < 400)
    }

    /// Learns from the response of `side`, and returns whether it is a miss.
    pub(crate) fn inspect(&self, side: Side, status: u16, head: &[u8]) -> Option<Miss> {
        if self.phase == Phase::Ended {
            return None;
        }
        let Some(kind) = self.kind_of_miss(side, status, head) else {
            self.learn(side, status);
            return None;
        };

        let is_plausible = match side {
            _ if kind == Kind::Action => true,
            Side::Old => self.may_have_new_page || self.is_withdrawn,
            // After the rollout, what the new version has removed on purpose stays removed.
            Side::New => {
                self.phase.is_active()
                    || self.page == Some(Side::Old)
                    || self.class.is_fingerprinted
                    || self.has_foreign_id(side)
            }
        };
        let is_allowed = self.site.retries_calls
            || self.is_asset()
            || (self.is_withdrawn && side == Side::Old && status == 404);
        let caller = self.caller(side);
        Some(Miss {
            may_retry: self.phase != Phase::Closed && is_plausible && is_allowed,
            other: OtherVersion::Unknown,
            kind,
            caller,
            status: if status == 200 { 404 } else { status },
            is_old_defect: self.class.is_script_or_style && self.track_dead_reference(side, caller),
        })
    }

    /// Returns whether the stable version's pages have such a dead reference.
    fn track_dead_reference(&self, side: Side, caller: Caller) -> bool {
        let fact = Fact::HasDeadReference(self.shape_hash.unwrap_or(self.path_hash));
        if caller.is_own_page() {
            self.site.memory.learn(side, fact);
        }
        self.site.memory.knows(Side::Old, fact)
    }

    fn kind_of_miss(&self, side: Side, status: u16, head: &[u8]) -> Option<Kind> {
        let class = &self.class;
        if !class.is_read {
            let is_unknown =
                matches!(status, 404 | 409) && values(head, ACTION_NOT_FOUND).any(|value| value == b"1");
            return (is_unknown && self.keeps_body()).then_some(Kind::Action);
        }
        if class.is_script_or_style {
            let content_type = values(head, "content-type").last().unwrap_or_default();
            let type_options = values(head, "x-content-type-options").next().unwrap_or_default();
            if let Some(defect) = AssetDefect::of(class.asset_kind, status, content_type, type_options) {
                return Some(Kind::ScriptOrStyle(defect));
            }
        }

        let has_left_canary = self.is_withdrawn && side == Side::Old;
        match (class.purpose, status) {
            // The canary may have linked or redirected to a page that only it has, or may have begun the session.
            (_, 400 | 404 | 405 | 410) if has_left_canary => Some(Kind::Other),
            (_, 400..) if has_left_canary && self.page == Some(Side::New) => Some(Kind::Other),
            (Purpose::Asset, 404 | 410) => Some(Kind::Other),
            // Object stores respond with 403. For other files, it may be a new restriction.
            (Purpose::Asset, 403) if class.is_script_or_style => Some(Kind::Other),
            (Purpose::Call | Purpose::Embedded, 404 | 410) if class.is_from_page => Some(Kind::Other),
            // An unknown id in the query or in a header.
            (Purpose::Call, 400 | 409) if self.page == Some(side.other()) => Some(Kind::Other),
            _ => None,
        }
    }

    fn learn(&self, side: Side, status: u16) {
        let memory = &self.site.memory;
        let is_call = self.class.purpose == Purpose::Call && self.class.is_from_page;
        if status < 400 && (is_call || self.is_asset()) {
            memory.learn(side, Fact::Serves(self.path_hash));
            self.shape_hash.inspect(|shape| memory.learn(side, Fact::ServesShape(*shape)));
        } else if status == 404 && is_call {
            memory.learn(side, Fact::Lacks(self.path_hash));
        }
    }

    fn caller(&self, side: Side) -> Caller {
        let is_hashed_asset = self.is_asset() && self.class.is_fingerprinted;
        if self.owners == Owners::Both {
            Caller::AnyPage
        } else if self.owners.include(side) {
            Caller::OwnPage
        } else if self.is_from_last_page && self.page == Some(side) {
            if is_hashed_asset { Caller::RecentPage } else { Caller::OwnPage }
        } else if self.page == Some(side.other()) && (self.cookie.is_some() || !self.is_asset()) {
            Caller::OtherPage
        } else if self.has_foreign_id(side)
            || (is_hashed_asset
                && (self.page.is_some() || self.site.has_pages() || self.site.home.is_of(self.host_hash)))
        {
            Caller::OtherBuild
        } else {
            Caller::Unknown
        }
    }

    /// Returns whether a version serves this path, but only with other ids in it.
    fn has_foreign_id(&self, side: Side) -> bool {
        let knows = |fact| self.site.memory.knows(side, fact);
        self.shape_hash.is_some_and(|shape| knows(Fact::ServesShape(shape)))
            && !knows(Fact::Serves(self.path_hash))
    }

    /// Returns whether a write, which cannot be retried, should avoid a version that has only ever responded to it with 404.
    pub(super) fn should_avoid(&self, side: Side) -> bool {
        let memory = &self.site.memory;
        let lacks = |side| {
            memory.knows(side, Fact::Lacks(self.path_hash))
                && !memory.knows(side, Fact::Serves(self.path_hash))
        };
        let is_plausible =
            || if side == Side::Old { self.may_have_new_page } else { self.has_foreign_id(side) };
        lacks(side) && !lacks(side.other()) && is_plausible()
    }
}
