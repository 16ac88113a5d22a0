//! The authenticated sender of a request, and what it may do.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use kenger_cluster::state::Actor;
use kenger_cluster::{FeedFilter, RouteSecrets};
use kenger_types::config::API_TOKENS;
use kenger_types::token::{KeyPrefix, Rights, Role, TokenSource};
use kenger_types::{ConfigKey, ErrorCode, NamespaceName};

use super::origin::Origin;
use super::table::KnownToken;
use crate::error::HttpError;
use crate::token::TokenHash;

/// The sender of a request. Without a token everything is allowed: either the member runs with
/// `--insecure-no-auth`, or the path needs no token.
#[derive(Debug, Clone, Default)]
pub(crate) struct Caller {
    token: Option<Arc<KnownToken>>,
    /// The id of the dashboard session that stands in for the token.
    session: Option<String>,
    origin: Origin,
    /// A configuration key that an adapter lets this request write.
    granted_key: Option<ConfigKey>,
}

impl Caller {
    pub(super) fn new(token: Arc<KnownToken>, session: Option<String>) -> Self {
        Self { token: Some(token), session, ..Self::default() }
    }

    pub(crate) fn with_origin(self, origin: Origin) -> Self {
        Self { origin, ..self }
    }

    pub(crate) fn with_granted_key(self, key: ConfigKey) -> Self {
        Self { granted_key: Some(key), ..self }
    }

    pub(crate) fn is_granted(&self, key: &ConfigKey) -> bool {
        self.granted_key.as_ref() == Some(key)
    }

    /// Returns the caller as the audit log names it.
    pub(crate) fn actor(&self) -> Actor {
        self.origin.actor(self.token.as_ref().map(|token| token.name.as_str()), self.is_admin())
    }

    pub(crate) fn has_reason(&self, text: &str) -> bool {
        self.origin.reason.as_ref().is_some_and(|reason| reason.as_str() == text)
    }

    /// Returns the remote address of the connection, unless that is a proxy's.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.origin.address.filter(|_| self.origin.is_from_peer)
    }

    /// Returns true if the caller's validity depends on the time.
    pub(crate) fn expires(&self) -> bool {
        self.session().is_some() || self.token().is_some_and(|token| token.expires_at.is_some())
    }

    /// Returns the token's name for logs; a dash without a token.
    pub(crate) fn name(&self) -> &str {
        self.token.as_ref().map_or("-", |token| &token.name)
    }

    pub(crate) fn token_hash(&self) -> Option<TokenHash> {
        self.token.as_ref().map(|token| token.hash)
    }

    pub(super) fn token(&self) -> Option<&Arc<KnownToken>> {
        self.token.as_ref()
    }

    pub(crate) fn session(&self) -> Option<&str> {
        self.session.as_deref()
    }

    /// Returns true if a change of the replicated state can end the caller's token or session.
    pub(crate) fn is_revocable(&self) -> bool {
        self.session.is_some() || self.token().is_some_and(|token| token.source != TokenSource::Settings)
    }

    fn rights(&self) -> Option<&Rights> {
        self.token.as_ref().map(|token| &token.rights)
    }

    fn require(&self, is_allowed: bool, otherwise: impl Display) -> Result<(), HttpError> {
        if is_allowed {
            return Ok(());
        }
        Err(HttpError::new(ErrorCode::PermissionDenied, format!("the token {:?} {otherwise}", self.name())))
    }
}

/// Roles and namespaces.
impl Caller {
    pub(crate) fn check_role(&self, needed: Role) -> Result<(), HttpError> {
        let Some(rights) = self.rights().filter(|rights| !rights.role.includes(needed)) else {
            return Ok(());
        };
        let message =
            format!("this request needs the role {needed}; the token {:?} has {}", self.name(), rights.role);
        Err(HttpError::new(ErrorCode::PermissionDenied, message))
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.rights().is_none_or(|rights| rights.role == Role::Admin)
    }

    pub(crate) fn is_cluster_admin(&self) -> bool {
        self.rights().is_none_or(Rights::is_cluster_admin)
    }

    /// Returns the namespaces to which the role is limited; nothing if it applies to all.
    pub(crate) fn own_namespaces(&self) -> impl Iterator<Item = &NamespaceName> {
        self.rights().into_iter().flat_map(|rights| &rights.namespaces)
    }

    /// Returns true if the role applies to some namespaces only.
    pub(crate) fn is_scoped(&self) -> bool {
        self.own_namespaces().next().is_some()
    }

    /// Fails if the role applies to some namespaces only, because the request concerns the whole cluster.
    pub(crate) fn check_unscoped(&self) -> Result<(), HttpError> {
        self.require(!self.is_scoped(), "is valid for some namespaces only; this needs a token for all")
    }

    /// Returns true if the role applies to the namespace.
    pub(crate) fn may_write(&self, namespace: &NamespaceName) -> bool {
        self.rights()
            .is_none_or(|rights| rights.namespaces.is_empty() || rights.namespaces.contains(namespace))
    }

    /// Returns true if the caller may read the namespace, as its own or by a grant.
    pub(crate) fn allows(&self, namespace: &NamespaceName) -> bool {
        let is_granted =
            |rights: &Rights| rights.read_all_namespaces || rights.read_namespaces.contains(namespace);
        self.may_write(namespace) || self.rights().is_some_and(is_granted)
    }

    /// Fails unless the role applies to the namespace. Every change needs this.
    pub(crate) fn check(&self, namespace: &NamespaceName) -> Result<(), HttpError> {
        self.check_read(namespace)?;
        self.require(self.may_write(namespace), format_args!("may only read the namespace {namespace:?}"))
    }

    pub(crate) fn check_read(&self, namespace: &NamespaceName) -> Result<(), HttpError> {
        self.require(self.allows(namespace), format_args!("is not valid for the namespace {namespace:?}"))
    }

    /// Limits a read to the requested namespaces; without any, to all that the caller may read.
    pub(crate) fn filter(&self, requested: Option<BTreeSet<NamespaceName>>) -> Result<FeedFilter, HttpError> {
        if let Some(names) = requested.filter(|names| !names.is_empty()) {
            names.iter().try_for_each(|name| self.check_read(name))?;
            return Ok(FeedFilter::namespaces(names));
        }

        Ok(match self.rights() {
            Some(rights) if self.is_scoped() && !rights.read_all_namespaces => {
                FeedFilter::namespaces(&rights.namespaces | &rights.read_namespaces)
            }
            _ => FeedFilter::all(),
        })
    }
}

/// Private keys and other secrets.
impl Caller {
    /// Only admins and gateways need them. A grant to read another namespace does not extend the role to it.
    pub(crate) fn route_secrets(&self) -> RouteSecrets {
        match self.rights() {
            Some(rights) if !rights.role.includes(Role::Gateway) => RouteSecrets::None,
            Some(rights) if self.is_scoped() => RouteSecrets::Of(rights.namespaces.clone()),
            _ => RouteSecrets::All,
        }
    }

    /// An admin of the cluster needs no grant, because it could create a token with one. A browser never gets keys.
    pub(crate) fn check_keys(&self) -> Result<(), HttpError> {
        self.require(self.session.is_none(), "may not fetch private keys through the dashboard")?;
        self.require(
            self.is_cluster_admin() || self.rights().is_some_and(|rights| rights.keys),
            "may not fetch private keys; give the gateway a token from `kengerctl token create NAME --role gateway \
             --keys`, or set `keys = true` in the settings of the token",
        )
    }

    /// Fails unless the request has come by TLS or from loopback, whether or not `tls require` is in effect.
    pub(crate) fn check_confidential(&self) -> Result<(), HttpError> {
        if self.origin.is_confidential {
            return Ok(());
        }
        let message = "private keys require TLS: use a pinned token, or set KENGER_PIN to the output of `kenger pin` on a \
                       member, and replace any key or token that was sent in plaintext";
        Err(HttpError::new(ErrorCode::PermissionDenied, message))
    }
}

/// The configuration.
impl Caller {
    /// Returns `None` if the caller may read every key, even `api_tokens`, as `config = true` in the settings allows.
    fn readable_prefixes(&self) -> Option<impl Iterator<Item = &KeyPrefix>> {
        let KnownToken { rights, source, .. } = &**self.token()?;
        let reads_all = rights.is_cluster_admin()
            || (*source == TokenSource::Settings && rights.write_config.contains(&KeyPrefix::ALL));
        (!reads_all).then(|| rights.read_config.union(&rights.write_config))
    }

    /// Fails unless the caller may read any part of the configuration.
    pub(crate) fn check_config(&self) -> Result<(), HttpError> {
        self.require(
            self.readable_prefixes().is_none_or(|mut prefixes| prefixes.next().is_some()),
            "is not valid for the configuration; this needs the role admin for all namespaces, a token created \
             with --read-config or --write-config, or `config = true` in the settings of the token",
        )
    }

    /// Returns true if the caller may write any part of the configuration.
    pub(crate) fn may_write_config(&self) -> bool {
        self.is_cluster_admin() || self.rights().is_some_and(|rights| !rights.write_config.is_empty())
    }

    /// Returns the prefixes of the keys that the caller may write; `None` if that is the whole configuration.
    pub(crate) fn writable_prefixes(&self) -> Option<&BTreeSet<KeyPrefix>> {
        let prefixes = &self.rights().filter(|rights| !rights.is_cluster_admin())?.write_config;
        (!prefixes.contains(&KeyPrefix::ALL)).then_some(prefixes)
    }

    /// A session never reaches `api_tokens`, because a stolen cookie must not yield a lasting credential.
    pub(crate) fn may_read_key(&self, key: &str) -> bool {
        if key == API_TOKENS && self.session.is_some() {
            return false;
        }
        self.readable_prefixes().is_none_or(|mut prefixes| prefixes.any(|prefix| prefix.covers(key)))
    }

    pub(crate) fn check_write_key(&self, key: &ConfigKey) -> Result<(), HttpError> {
        if key.as_str() == API_TOKENS {
            self.require(
                self.session.is_none(),
                format_args!("may not change {API_TOKENS} through the dashboard"),
            )?;
            return self.require(
                self.is_cluster_admin(),
                format_args!("may not change {API_TOKENS}; this needs the role admin for all namespaces"),
            );
        }

        let is_granted =
            |rights: &Rights| rights.write_config.iter().any(|prefix| prefix.covers(key.as_str()));
        self.require(
            self.is_cluster_admin() || self.is_granted(key) || self.rights().is_some_and(is_granted),
            format_args!("may not write the configuration key {key:?}"),
        )
    }

    /// Selects the changes of the keys that the caller may read.
    pub(crate) fn config_filter(&self) -> FeedFilter {
        self.readable_prefixes()
            .map_or_else(FeedFilter::config, |prefixes| FeedFilter::config_keys(prefixes.cloned()))
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, HttpError> {
        // The default caller may do everything, so a route that bypasses admission must fail.
        parts.extensions.get().cloned().ok_or_else(|| HttpError::unexpected(&"a request without a caller"))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn with_rights(name: &str, rights: Rights) -> Caller {
        let hash = TokenHash::of(name.as_bytes());
        let token = KnownToken {
            name: name.to_owned(),
            source: TokenSource::Issued,
            rights,
            hash,
            expires_at: None,
            lifetime: None,
        };
        Caller::new(token.into(), None)
    }

    pub(crate) fn caller(name: &str) -> Caller {
        with_rights(name, Rights::new(Role::Register))
    }

    /// Returns a caller for the namespace of its name.
    pub(crate) fn scoped(name: &str, role: Role) -> Caller {
        let mut rights = Rights::new(role);
        rights.namespaces.insert(name.parse().unwrap());
        with_rights(name, rights)
    }

    #[test]
    fn an_empty_selection_does_not_widen_a_scoped_token() {
        let [shop, other]: [NamespaceName; 2] = ["shop", "other"].map(|ns| ns.parse().unwrap());
        let mut rights = Rights::new(Role::Read);
        rights.namespaces.insert(shop.clone());

        for requested in [None, Some(BTreeSet::new())] {
            let filter = with_rights("shop", rights.clone()).filter(requested).unwrap();
            assert!(filter.wants(&shop) && !filter.wants(&other));
        }
    }
}
