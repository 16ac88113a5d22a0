//! Authenticates requests by their token.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use kenger_cluster::FeedFilter;
use kenger_cluster::state::Actor;
use kenger_types::api::header::API_TOKEN;
use kenger_types::config::API_TOKENS;
use kenger_types::{ConfigKey, ErrorCode, NamespaceName};

use super::origin::Origin;
use crate::error::HttpError;
use crate::token::{self, Role, Token, TokenHash};

/// The sender of a request. Without a token everything is allowed: either the member runs with
/// `--insecure-no-auth`, or the path needs no token.
#[derive(Debug, Clone, Default)]
pub(crate) struct Caller {
    token: Option<Arc<Token>>,
    origin: Origin,
}

impl Caller {
    /// Finds the token of a request and checks its role.
    pub(crate) fn authenticate(
        tokens: &[Arc<Token>],
        headers: &HeaderMap,
        needed: Role,
    ) -> Result<Self, HttpError> {
        if tokens.is_empty() {
            return Ok(Self::default());
        }
        let presented = presented(headers).ok_or_else(HttpError::missing_token)?;
        let token = token::find(tokens, presented).ok_or_else(HttpError::unknown_token)?;
        let caller = Self { token: Some(token.clone()), ..Self::default() };
        caller.check_role(needed)?;
        Ok(caller)
    }

    pub(crate) fn check_role(&self, needed: Role) -> Result<(), HttpError> {
        let Some(token) = self.token.as_ref().filter(|token| !token.role.includes(needed)) else {
            return Ok(());
        };
        let message =
            format!("this request needs the role {needed}; the token {:?} has {}", token.name, token.role);
        Err(HttpError::new(ErrorCode::PermissionDenied, message))
    }

    pub(crate) fn is_cluster_admin(&self) -> bool {
        self.is_admin() && !self.is_scoped()
    }

    pub(crate) fn may_write(&self, namespace: &NamespaceName) -> bool {
        self.allows(namespace)
    }

    pub(crate) fn check_read(&self, namespace: &NamespaceName) -> Result<(), HttpError> {
        self.check(namespace)
    }

    pub(crate) fn may_read_key(&self, _key: &str) -> bool {
        self.check_config().is_ok()
    }

    pub(crate) fn check_write_key(&self, key: &ConfigKey) -> Result<(), HttpError> {
        if key.as_str() != API_TOKENS || self.is_cluster_admin() {
            return self.check_config();
        }
        let message = format!("only a token with the role admin for all namespaces may change {API_TOKENS}");
        Err(HttpError::new(ErrorCode::PermissionDenied, message))
    }

    pub(crate) fn with_origin(self, origin: Origin) -> Self {
        Self { origin, ..self }
    }

    /// Returns the caller as the audit log names it.
    pub(crate) fn actor(&self) -> Actor {
        self.origin.actor(self.token.as_ref().map(|token| token.name.as_str()), self.is_admin())
    }

    pub(crate) fn token_hash(&self) -> Option<TokenHash> {
        self.token.as_ref().map(|token| token.hash)
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.token.as_ref().is_none_or(|token| token.role == Role::Admin)
    }

    /// Returns true if the caller would be recognized with these tokens, too.
    pub(crate) fn is_among(&self, tokens: &[Arc<Token>]) -> bool {
        self.token.as_ref().map_or(tokens.is_empty(), |token| tokens.contains(token))
    }

    /// Returns the token's name for logs; a dash without a token.
    pub(crate) fn name(&self) -> &str {
        self.token.as_ref().map_or("-", |token| &token.name)
    }

    /// Returns true if the token is valid for some namespaces only.
    pub(crate) fn is_scoped(&self) -> bool {
        self.token.as_ref().is_some_and(|token| !token.namespaces.is_empty())
    }

    pub(crate) fn allows(&self, namespace: &NamespaceName) -> bool {
        self.token.as_ref().is_none_or(|token| token.allows(namespace))
    }

    /// Fails unless the token is valid for this namespace.
    pub(crate) fn check(&self, namespace: &NamespaceName) -> Result<(), HttpError> {
        if self.allows(namespace) {
            return Ok(());
        }
        Err(HttpError::new(
            ErrorCode::PermissionDenied,
            format!("the token {:?} is not valid for the namespace {namespace:?}", self.name()),
        ))
    }

    /// Fails if the token is valid for some namespaces only, because the request concerns the whole cluster.
    pub(crate) fn check_unscoped(&self) -> Result<(), HttpError> {
        if !self.is_scoped() {
            return Ok(());
        }
        Err(HttpError::new(
            ErrorCode::PermissionDenied,
            format!(
                "the token {:?} is valid for some namespaces only; this needs a token for all",
                self.name()
            ),
        ))
    }

    /// Fails unless the token is valid for the configuration.
    pub(crate) fn check_config(&self) -> Result<(), HttpError> {
        let allows =
            |token: &Token| token.allows_config || (token.role == Role::Admin && token.namespaces.is_empty());
        if self.token.as_ref().is_none_or(|token| allows(token)) {
            return Ok(());
        }
        Err(HttpError::new(
            ErrorCode::PermissionDenied,
            format!(
                "the token {:?} is not valid for the configuration; this needs the role admin for all namespaces, or \
                 `config = true` in the settings of the token",
                self.name()
            ),
        ))
    }

    /// Limits a read to the requested namespaces; without any, to all that the token is valid for.
    pub(crate) fn filter(&self, requested: Option<BTreeSet<NamespaceName>>) -> Result<FeedFilter, HttpError> {
        match (requested, &self.token) {
            (Some(names), _) => {
                names.iter().try_for_each(|name| self.check(name))?;
                Ok(FeedFilter::namespaces(names))
            }
            (None, Some(token)) => Ok(FeedFilter::namespaces(token.namespaces.iter().cloned())),
            (None, None) => Ok(FeedFilter::all()),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.get::<Caller>().cloned().unwrap_or_default())
    }
}

/// Returns the token in a request's headers. `Authorization` with another scheme than Bearer is ignored: it
/// may be for a proxy in front of the member.
fn presented(headers: &HeaderMap) -> Option<&[u8]> {
    let bearer = headers.get(AUTHORIZATION).and_then(|value| {
        let (scheme, token) = value.as_bytes().split_at_checked(7)?;
        scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
    });
    let token = bearer.or_else(|| headers.get(API_TOKEN).map(|value| value.as_bytes().trim_ascii()))?;
    (!token.is_empty()).then_some(token)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns a token whose text is its name.
    fn token(name: &str, role: Role, namespaces: &[&str]) -> Arc<Token> {
        Arc::new(Token {
            name: name.to_owned(),
            role,
            namespaces: namespaces.iter().map(|ns| ns.parse().unwrap()).collect(),
            allows_config: false,
            hash: TokenHash::of(name.as_bytes()),
        })
    }

    pub(crate) fn caller(name: &str) -> Caller {
        Caller { token: Some(token(name, Role::Register, &[])), ..Caller::default() }
    }

    fn tokens() -> Vec<Arc<Token>> {
        vec![
            token("r", Role::Read, &[]),
            token("w", Role::Register, &["shop"]),
            token("g", Role::Gateway, &[]),
            token("a", Role::Admin, &[]),
        ]
    }

    fn authenticate(name: &'static str, value: &str, needed: Role) -> Result<Caller, ErrorCode> {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        Caller::authenticate(&tokens(), &headers, needed).map_err(|error| error.code())
    }

    #[test]
    fn a_token_is_read_from_either_header() {
        assert_eq!(authenticate("authorization", "Bearer a", Role::Admin).unwrap().name(), "a");
        assert_eq!(authenticate("authorization", "bEARER  a ", Role::Admin).unwrap().name(), "a");
        assert_eq!(authenticate("x-api-token", "a", Role::Admin).unwrap().name(), "a");
        for (name, value) in [
            ("authorization", "a"),
            ("authorization", "Bearer"),
            ("authorization", "Bearer "),
            ("authorization", "Basic a"),
            ("authorization", "Bearer b"),
            ("x-api-token", ""),
            ("x-api-token", "Bearer a"),
        ] {
            assert_eq!(
                authenticate(name, value, Role::Read).unwrap_err(),
                ErrorCode::Unauthenticated,
                "{name}: {value}"
            );
        }
        let nothing = Caller::authenticate(&tokens(), &HeaderMap::new(), Role::Read);
        assert_eq!(nothing.unwrap_err().code(), ErrorCode::Unauthenticated);
    }

    #[test]
    fn every_role_includes_read_and_only_admin_includes_all() {
        use Role::{Admin, Gateway, Read, Register};
        for (token, allowed) in [
            ("r", &[Read][..]),
            ("w", &[Read, Register]),
            ("g", &[Read, Gateway]),
            ("a", &[Read, Register, Gateway, Admin]),
        ] {
            for role in [Read, Register, Gateway, Admin] {
                let result =
                    authenticate("x-api-token", token, role).map(|_| ()).map_err(|code| code.status());
                let expected = if allowed.contains(&role) { Ok(()) } else { Err(403) };
                assert_eq!(result, expected, "{token} as {role}");
            }
        }
    }

    #[test]
    fn a_scoped_token_is_valid_for_its_namespaces_only() {
        let caller = authenticate("x-api-token", "w", Role::Read).unwrap();
        let [shop, other]: [NamespaceName; 2] = ["shop", "other"].map(|ns| ns.parse().unwrap());
        assert!(caller.check(&shop).is_ok());
        assert_eq!(caller.check(&other).unwrap_err().code(), ErrorCode::PermissionDenied);
        let all = caller.filter(None).unwrap();
        assert!(all.wants(&shop) && !all.wants(&other));
        assert!(caller.filter(Some([shop, other.clone()].into())).is_err());
        let everywhere = authenticate("x-api-token", "r", Role::Read).unwrap();
        assert!(everywhere.filter(None).unwrap().wants(&other));
    }

    #[test]
    fn without_any_token_everything_is_allowed() {
        let caller = Caller::authenticate(&[], &HeaderMap::new(), Role::Admin).unwrap();
        assert!(caller.check(&"any".parse().unwrap()).is_ok() && !caller.is_scoped());
    }
}
