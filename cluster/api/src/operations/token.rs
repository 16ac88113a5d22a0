//! Creates, lists and revokes tokens. Only admins of the whole cluster may, so no token can create a stronger one.

use std::sync::Arc;

use kenger_cluster::state::{Command, ResourceWrite, State, Typed};
use kenger_types::config::API_TOKENS;
use kenger_types::token::{
    CreatedToken, INVITATION_MAX_SECONDS, Rights, TokenCreate, TokenInfo, TokenName, TokenRevoke, TokenSource,
};
use kenger_types::trust::Pin;
use kenger_types::{ErrorCode, Revision, Timestamp};

use super::{At, Authorized, ReadQuery, Result, current_state, propose, read, role};
use crate::access::Caller;
use crate::access::issued::{IssuedToken, SECRET_PREFIX, Terms, random_secret};
use crate::api::Api;
use crate::error::HttpError;
use crate::token::{TOKENS_MAX, TokenHash};

/// Lists the tokens of all sources by name.
pub(crate) async fn list(
    api: &Api,
    _caller: &Authorized<role::ClusterAdmin>,
    query: ReadQuery,
) -> Result<At<Vec<TokenInfo>>> {
    Ok(read(api, query.consistency).await?.map(|state| all(api, &state)))
}

pub(crate) fn all(api: &Api, state: &State) -> Vec<TokenInfo> {
    let now = api.member().cluster_time();
    let table = api.authenticator.tokens();
    let issued =
        state.resources::<IssuedToken>().map(|token| token.value.info(token.record.key.name.as_str(), now));
    let configured = table
        .configured()
        .map(|token| TokenInfo::new(token.name.clone(), token.source, token.rights.clone()));

    let mut tokens: Vec<_> = issued.chain(configured).collect();
    tokens.sort_by(|a, b| (&a.name, a.source).cmp(&(&b.name, b.source)));
    tokens
}

pub(crate) async fn create(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    request: TokenCreate,
) -> Result<At<CreatedToken>> {
    check_request(api, &request)?;
    let mut issuer = Issuer::new(api, caller).await?;
    let created = issuer.issue(&request.name, request.rights, request.ttl_seconds)?;
    let committed = propose(api, caller, Command::write_resources(issuer.into_writes())).await?;
    Ok(At::new(committed.revision, created))
}

/// Collects the writes that create tokens.
pub(super) struct Issuer<'a> {
    api: &'a Api,
    caller: &'a Caller,
    pin: Pin,
    state: Arc<State>,
    writes: Vec<ResourceWrite>,
    /// The number of names that the writes add.
    added: usize,
}

impl<'a> Issuer<'a> {
    pub(super) async fn new(api: &'a Api, caller: &'a Caller) -> Result<Self> {
        let pin = pin(api).await?;
        let state = current_state(api, caller).await?;
        Ok(Self { api, caller, pin, state, writes: Vec::new(), added: 0 })
    }

    /// Returns a token that becomes valid with [`Self::into_writes`].
    pub(super) fn issue(
        &mut self,
        name: &TokenName,
        rights: Rights,
        ttl_seconds: Option<u32>,
    ) -> Result<CreatedToken> {
        let latest = self.api.member().cluster_time();
        let now = self.api.member().earliest_cluster_time();
        let name = name.as_str();

        let (predecessors, if_revision) = match self.state.resource::<IssuedToken>(name) {
            Some(Typed { value, record }) => {
                let in_use = || {
                    conflict(format!("the token {name:?} exists; revoke it first, or choose another name"))
                };
                (value.into_predecessors(now).ok_or_else(in_use)?, record.mod_revision)
            }
            None => {
                self.writes.extend(eviction(&self.state, self.added, now)?);
                self.added += 1;
                (Vec::new(), Revision(0))
            }
        };

        let secret = format!("{SECRET_PREFIX}{}", random_secret(self.api.member()));
        let expires_at =
            ttl_seconds.map(|ttl| Timestamp::from_unix_ms(now.unix_ms() + u64::from(ttl) * 1_000));
        if expires_at.is_some_and(|at| at < latest) {
            let message = "the members' clocks differ by more than the token's lifetime; synchronize them, or start the \
                           members that are down";
            return Err(HttpError::new(ErrorCode::NotReady, message));
        }

        let token = IssuedToken {
            hash: TokenHash::of(secret.as_bytes()),
            created_at: now,
            created_by: self.caller.name().to_owned(),
            terms: Terms { rights, expires_at, revoked_at: None, expired: false },
            predecessors,
        };
        self.writes.push(put(name, &token, if_revision)?);
        Ok(CreatedToken::new(self.pin.token(&secret), token.info(name, now)))
    }

    pub(super) fn into_writes(self) -> Vec<ResourceWrite> {
        self.writes
    }
}

pub(crate) async fn revoke(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    request: TokenRevoke,
) -> Result<At<TokenInfo>> {
    let state = current_state(api, caller).await?;
    let now = api.member().cluster_time();
    let name = request.name.as_str();
    let Typed { value: mut token, record } =
        state.resource::<IssuedToken>(name).ok_or_else(|| not_issued(api, name))?;

    token.terms.revoked_at.get_or_insert(now);
    let write = put(name, &token, record.mod_revision)?;
    let committed = propose(api, caller, Command::write_resources([write])).await?;

    // This member must reject the token in the next request. It is revoked even if this fails.
    let _ = api.prepare_read(false).await;
    Ok(At::new(committed.revision, token.info(name, now)))
}

fn check_request(api: &Api, request: &TokenCreate) -> Result<()> {
    request.rights.validate().map_err(|error| HttpError::invalid("rights", error))?;
    if request.ttl_seconds == Some(0) {
        return Err(HttpError::invalid(
            "ttl_seconds",
            "must be at least 1; omit it for a token that never expires",
        ));
    }
    if !request.rights.invites.is_empty()
        && request.ttl_seconds.is_none_or(|ttl| ttl > INVITATION_MAX_SECONDS)
    {
        let message = format!("an invitation must expire within {INVITATION_MAX_SECONDS} seconds");
        return Err(HttpError::invalid("ttl_seconds", message));
    }

    // Anyone could plant a token that becomes valid when authentication is turned on.
    if api.authenticator.is_open() {
        return Err(conflict(
            "this member runs with --insecure-no-auth and checks no tokens; configure an admin token instead",
        ));
    }

    // The audit log identifies callers by name.
    let name = request.name.as_str();
    if name == API_TOKENS || configured_source(api, name).is_some() {
        return Err(conflict(format!("the name {name:?} belongs to a configured token; choose another one")));
    }
    Ok(())
}

async fn pin(api: &Api) -> Result<Pin> {
    // Catches up with the CA. A new cluster may still be creating it.
    api.prepare_read(false).await?;
    api.member().wait_for_first_revision().await;

    api.member().pin().ok_or_else(|| {
        HttpError::new(
            ErrorCode::NotReady,
            "this member has no CA for the token's pin; see `kengerctl tls status`",
        )
    })
}

/// At the quota, returns the deletion of the token that ended first. `added` tokens of the same write have made room already.
fn eviction(state: &State, added: usize, now: Timestamp) -> Result<Option<ResourceWrite>> {
    let tokens: Vec<_> = state.resources::<IssuedToken>().collect();
    let Some(evicted) = (tokens.len() + added).checked_sub(TOKENS_MAX) else { return Ok(None) };

    let ended = tokens.iter().filter_map(|token| Some((token.value.end(now)?.at(), &token.record)));
    let mut ended: Vec<_> = ended.collect();
    ended.sort_by_key(|(at, _)| *at);
    let full =
        || conflict(format!("the cluster has the maximum of {TOKENS_MAX} active tokens; revoke one first"));
    let (_, record) = ended.get(evicted).ok_or_else(full)?;

    let write = ResourceWrite::delete::<IssuedToken>(record.key.name.as_str());
    Ok(Some(write.map_err(|error| HttpError::unexpected(&error))?.if_revision(record.mod_revision)))
}

pub(super) fn put(name: &str, token: &IssuedToken, if_revision: Revision) -> Result<ResourceWrite> {
    let write = ResourceWrite::put(name, token).map_err(|error| HttpError::unexpected(&error))?;
    Ok(write.if_revision(if_revision))
}

fn configured_source(api: &Api, name: &str) -> Option<TokenSource> {
    api.authenticator.tokens().configured().find(|token| token.name == name).map(|token| token.source)
}

fn not_issued(api: &Api, name: &str) -> HttpError {
    match configured_source(api, name) {
        Some(TokenSource::ApiTokens) => {
            conflict(format!("to revoke these tokens, remove them from the configuration entry {API_TOKENS}"))
        }
        Some(_) => conflict(format!(
            "the token {name:?} is in the members' settings; remove it there and send each member SIGHUP"
        )),
        None => conflict(format!("there is no token {name:?}; `kengerctl token list` shows all")),
    }
}

fn conflict(message: impl Into<String>) -> HttpError {
    HttpError::new(ErrorCode::Conflict, message)
}
