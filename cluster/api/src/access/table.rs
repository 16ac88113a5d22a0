//! The tokens of all three sources in one table: settings, issued tokens and `api_tokens`.

use std::collections::HashMap;
use std::sync::Arc;

use kenger_cluster::state::{State, Typed};
use kenger_types::config::API_TOKENS;
use kenger_types::token::{KeyPrefix, Rights, Role, TokenSource};
use kenger_types::trust::token_secret;
use kenger_types::{Revision, Timestamp};

use super::api_tokens;
use super::issued::{IssuedToken, Lifetime, Terms, TokenEnd};
use crate::error::HttpError;
use crate::token::{Token, TokenHash};

/// A token of any source that has not been revoked.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct KnownToken {
    pub(crate) name: String,
    pub(crate) source: TokenSource,
    pub(crate) rights: Rights,
    pub(super) hash: TokenHash,
    pub(super) expires_at: Option<Timestamp>,
    pub(super) lifetime: Option<Lifetime>,
}

impl From<&Token> for KnownToken {
    fn from(token: &Token) -> Self {
        let mut rights = Rights::new(token.role);
        rights.namespaces.clone_from(&token.namespaces);
        rights.keys = token.allows_keys;
        rights.write_config.extend(token.allows_config.then_some(KeyPrefix::ALL));
        Self {
            name: token.name.clone(),
            source: TokenSource::Settings,
            rights,
            hash: token.hash,
            expires_at: None,
            lifetime: None,
        }
    }
}

enum Entry {
    Known(Arc<KnownToken>),
    Ended { name: String, end: TokenEnd },
}

/// Tokens by their SHA-256. A client cannot choose a hash, and the map is keyed randomly, so the duration of a
/// lookup does not help to guess a token.
pub(crate) struct TokenTable {
    entries: HashMap<TokenHash, Entry>,
    settings: Vec<Arc<Token>>,
    version: Version,
}

/// Changes with the issued tokens and with `api_tokens`.
type Version = (u64, Option<Revision>);

fn version(state: &State) -> Version {
    (state.resource_version::<IssuedToken>(), state.config_entry(API_TOKENS).map(|entry| entry.mod_revision))
}

impl TokenTable {
    /// If several sources have a token, the issued record decides, so that a revocation is always effective. The
    /// settings come next.
    pub(super) fn new(settings: Vec<Arc<Token>>, state: &State) -> Self {
        let listed = api_tokens::hashes(state).into_iter().map(|hash| KnownToken {
            name: API_TOKENS.to_owned(),
            source: TokenSource::ApiTokens,
            rights: Rights::new(Role::Admin),
            hash,
            expires_at: None,
            lifetime: None,
        });
        let configured = listed.chain(settings.iter().map(|token| KnownToken::from(&**token)));
        let mut entries: HashMap<_, _> =
            configured.map(|token| (token.hash, Entry::Known(token.into()))).collect();

        for Typed { value, record } in state.resources::<IssuedToken>() {
            let end = value.final_end();
            let lifetime = value.lifetime();
            let IssuedToken { hash, terms: Terms { rights, expires_at, .. }, predecessors, .. } = value;
            let name = record.key.name.to_string();
            entries.extend(
                predecessors.into_iter().map(|(hash, end)| (hash, Entry::Ended { name: name.clone(), end })),
            );

            let source = TokenSource::Issued;
            let entry = match end {
                Some(end) => Entry::Ended { name, end },
                None => Entry::Known(KnownToken { name, source, rights, hash, expires_at, lifetime }.into()),
            };
            entries.insert(hash, entry);
        }
        Self { entries, settings, version: version(state) }
    }

    pub(super) fn is_current(&self, state: &State) -> bool {
        self.version == version(state)
    }

    /// Returns the table for the same settings and another state.
    pub(super) fn rebuilt(&self, state: &State) -> Self {
        Self::new(self.settings.clone(), state)
    }

    /// Returns true if the member accepts every client (`--insecure-no-auth`), whatever the cluster stores.
    pub(super) fn is_open(&self) -> bool {
        self.settings.is_empty()
    }

    /// Returns the hash under which the table has a presented token, pinned or not.
    pub(super) fn find(&self, presented: &[u8]) -> Option<TokenHash> {
        let secret = str::from_utf8(presented).map_or(presented, |text| token_secret(text).as_bytes());
        [presented, secret].into_iter().map(TokenHash::of).find(|hash| self.entries.contains_key(hash))
    }

    /// Returns the hash of the only token with this name that has not ended.
    pub(super) fn named(&self, name: &str) -> Option<TokenHash> {
        let mut named = self
            .entries
            .iter()
            .filter(|(_, entry)| matches!(entry, Entry::Known(token) if token.name == name));
        named.next().filter(|_| named.next().is_none()).map(|(hash, _)| *hash)
    }

    /// Returns the token if it is active, or the reason why it is not; `None` if the hash is unknown.
    pub(super) fn get(
        &self,
        hash: &TokenHash,
        now: Timestamp,
    ) -> Option<Result<&Arc<KnownToken>, HttpError>> {
        Some(match self.entries.get(hash)? {
            Entry::Ended { name, end } => Err(end.error(name)),
            Entry::Known(token) => match token.expires_at {
                Some(at) if at <= now => Err(TokenEnd::Expired(at).error(&token.name)),
                _ => Ok(token),
            },
        })
    }

    /// Returns true if the token's validity depends on the time.
    pub(super) fn expires(&self, hash: &TokenHash) -> bool {
        matches!(self.entries.get(hash), Some(Entry::Known(token)) if token.expires_at.is_some())
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = TokenHash> {
        self.entries.keys().copied()
    }

    /// Returns the tokens of the settings and of `api_tokens`, in no particular order.
    pub(crate) fn configured(&self) -> impl Iterator<Item = &KnownToken> {
        self.entries.values().filter_map(|entry| match entry {
            Entry::Known(token) if token.source != TokenSource::Issued => Some(&**token),
            _ => None,
        })
    }
}
