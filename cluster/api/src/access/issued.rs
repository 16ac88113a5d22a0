//! The resource kind `token`: tokens that the cluster has issued, stored under their names.

use kenger_cluster::Member;
use kenger_types::problem::{Problem, Subject};
use kenger_types::reason::{self, Reason};
use kenger_types::resource::{Descriptor, Kind, Quota, Scope, Visibility};
use kenger_types::token::{RIGHTS_MAX_BYTES, Rights, TokenInfo, TokenSource, TokenStatus};
use kenger_types::{Invalid, Timestamp};
use serde::{Deserialize, Serialize};

use crate::error::HttpError;
use crate::token::{TOKENS_MAX, TokenHash};

/// Starts every issued secret, so that members and secret scanners recognize one.
pub(crate) const SECRET_PREFIX: &str = "kgt_";
/// Number of earlier tokens of a name that still get their own error.
const PREDECESSORS_MAX: usize = 4;
/// No record is larger, so the byte quota never rejects a revocation.
const RECORD_MAX_BYTES: usize = RIGHTS_MAX_BYTES + (2 << 10);

const DAY_MS: u64 = 86_400_000;
/// A token with at most this lifetime is meant to expire, as that of a CI job is.
const SHORT_LIFETIME_MS: u64 = DAY_MS;
/// A token is about to expire in the last quarter of its lifetime, and for at most this time.
const WARNING_MAX_MS: u64 = 14 * DAY_MS;

/// An issued token. The record outlives the token, so that its clients learn why they are rejected.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct IssuedToken {
    pub(crate) hash: TokenHash,
    #[serde(rename = "audited")]
    pub(crate) terms: Terms,
    pub(crate) created_at: Timestamp,
    pub(crate) created_by: String,
    /// Earlier tokens of this name, newest first.
    pub(crate) predecessors: Vec<(TokenHash, TokenEnd)>,
}

/// What a token allows, and until when. The audit log shows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Terms {
    pub(crate) rights: Rights,
    pub(crate) expires_at: Option<Timestamp>,
    pub(crate) revoked_at: Option<Timestamp>,
    /// The leader has seen `expires_at` pass, so no clock revives the token. Since schema V5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) expired: bool,
}

impl Kind for IssuedToken {
    const NAME: &str = "token";
    const DESCRIPTOR: Descriptor = Descriptor::new(
        Scope::Cluster,
        Visibility::Secret,
        Quota { count: TOKENS_MAX as u64, bytes: (TOKENS_MAX * RECORD_MAX_BYTES) as u64 },
    );

    fn validate(&self) -> Result<(), Invalid> {
        self.terms.rights.validate()
    }
}

impl IssuedToken {
    /// Returns `None` while the token is active.
    pub(crate) fn end(&self, now: Timestamp) -> Option<TokenEnd> {
        self.final_end().or(self.terms.expires_at.filter(|at| *at <= now).map(TokenEnd::Expired))
    }

    /// Returns the end that holds whatever the time is.
    pub(crate) fn final_end(&self) -> Option<TokenEnd> {
        let expired = self.terms.expires_at.filter(|_| self.terms.expired).map(TokenEnd::Expired);
        self.terms.revoked_at.map(TokenEnd::Revoked).or(expired)
    }

    /// Returns `None` if its end needs no attention: it has none, or is an invitation.
    pub(crate) fn lifetime(&self) -> Option<Lifetime> {
        let end = self.terms.expires_at.filter(|_| self.terms.rights.invites.is_empty())?;
        Some(Lifetime { end, length_ms: end.unix_ms().saturating_sub(self.created_at.unix_ms()) })
    }

    /// Returns the predecessors of a token that takes over the name; `None` while this one is active.
    pub(crate) fn into_predecessors(mut self, now: Timestamp) -> Option<Vec<(TokenHash, TokenEnd)>> {
        self.predecessors.insert(0, (self.hash, self.end(now)?));
        self.predecessors.truncate(PREDECESSORS_MAX);
        Some(self.predecessors)
    }

    /// Returns the hashes of this token and its predecessors.
    pub(super) fn hashes(&self) -> impl Iterator<Item = TokenHash> {
        self.predecessors.iter().map(|(hash, _)| *hash).chain([self.hash])
    }

    pub(crate) fn info(&self, name: &str, now: Timestamp) -> TokenInfo {
        let mut info = TokenInfo::new(name.to_owned(), TokenSource::Issued, self.terms.rights.clone());
        info.status = match self.end(now) {
            None => TokenStatus::Active,
            Some(TokenEnd::Expired(_)) => TokenStatus::Expired,
            Some(TokenEnd::Revoked(_)) => TokenStatus::Revoked,
        };
        info.created_at = Some(self.created_at);
        info.created_by = Some(self.created_by.clone());
        info.expires_at = self.terms.expires_at;
        info.revoked_at = self.terms.revoked_at;
        info
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lifetime {
    pub(crate) end: Timestamp,
    length_ms: u64,
}

impl Lifetime {
    pub(crate) fn is_short(self) -> bool {
        self.length_ms <= SHORT_LIFETIME_MS
    }

    pub(crate) fn warning_ms(self) -> u64 {
        WARNING_MAX_MS.min(self.length_ms / 4)
    }

    /// Returns the problem of a token that is about to expire.
    pub(crate) fn warning(self, name: &str, now: Timestamp) -> Option<Problem> {
        (self.end.unix_ms() <= now.unix_ms() + self.warning_ms()).then(|| {
            Problem::new(
                Subject::Token,
                name,
                reason::token_expiring(name, self.end),
                reason::replace_token(name),
            )
        })
    }
}

/// How and when a token became invalid.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TokenEnd {
    Expired(Timestamp),
    Revoked(Timestamp),
}

impl TokenEnd {
    pub(crate) fn at(self) -> Timestamp {
        let (Self::Expired(at) | Self::Revoked(at)) = self;
        at
    }

    pub(super) fn error(self, name: &str) -> HttpError {
        HttpError::ended_token(match self {
            Self::Expired(at) => reason::token_expired(name, at),
            Self::Revoked(at) => reason::token_revoked(name, at),
        })
    }
}

/// Returns the token that a rejection is about, if it has expired and was neither revoked nor replaced since.
pub(crate) fn expired_token(member: &Member, rejection: &Reason) -> Option<IssuedToken> {
    let name = rejection.argument("name")?.text();
    let token = member.state().resource::<IssuedToken>(name)?.value;
    let TokenEnd::Expired(at) = token.end(member.cluster_time())? else { return None };
    (*rejection == reason::token_expired(name, at)).then_some(token)
}

/// Returns 256 random bits as hexadecimal digits. They cannot be guessed, so a fast hash protects them.
pub(crate) fn random_secret(member: &Member) -> String {
    format!("{:032x}{:032x}", member.random_u128(), member.random_u128())
}
