//! Turns a token or a session into a [`Caller`], and notices when it is no longer valid.

use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use kenger_cluster::Member;
use kenger_types::api::header::API_TOKEN;
use kenger_types::trust::token_secret;
use kenger_types::{ErrorCode, Timestamp};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::caller::Caller;
use super::issued::SECRET_PREFIX;
use super::session::SessionSecret;
use super::session_store::SessionStore;
use super::table::{KnownToken, TokenTable};
use super::ticket;
use crate::error::HttpError;
use crate::token::{Token, TokenHash};

/// Maximum number of requests with unknown credentials that wait for the leader. Anyone can send them.
const LOOKUPS_MAX: usize = 256;
/// A stream whose token will expire rereads the cluster's time at least this often, because it may jump.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A dashboard stream checks its session this often.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A token counts as in use for this time after a request. It spans two heartbeats, but is too short for one request to reach
/// the webhook.
const IN_USE_FOR: Duration = Duration::from_secs(25);

pub(crate) struct Authenticator {
    member: Member,
    /// Rebuilt by the first request after a change, so it is never older than the member's state.
    table: watch::Sender<Arc<TokenTable>>,
    sessions: SessionStore,
    lookups: Semaphore,
}

impl Authenticator {
    pub(crate) fn new(member: Member, settings: Vec<Arc<Token>>) -> Self {
        Self {
            table: watch::Sender::new(TokenTable::new(settings, &member.state()).into()),
            sessions: SessionStore::new(member.clone()),
            lookups: Semaphore::new(LOOKUPS_MAX),
            member,
        }
    }

    /// Replaces the tokens of the settings.
    pub(crate) fn reconfigure(&self, settings: Vec<Arc<Token>>) {
        self.table.send_replace(TokenTable::new(settings, &self.member.state()).into());
    }

    pub(crate) fn tokens(&self) -> Arc<TokenTable> {
        let table = Arc::clone(&self.table.borrow());
        if table.is_current(&self.member.state()) {
            return table;
        }

        self.table.send_if_modified(|table| {
            // Another request may have rebuilt the table while this one waited for the lock.
            let state = self.member.state();
            let is_stale = !table.is_current(&state);
            if is_stale {
                *table = table.rebuilt(&state).into();
            }
            is_stale
        });
        Arc::clone(&self.table.borrow())
    }

    /// Returns true if the member accepts every client.
    pub(crate) fn is_open(&self) -> bool {
        self.table.borrow().is_open()
    }

    pub(crate) fn sessions(&self) -> &SessionStore {
        &self.sessions
    }

    /// Identifies the sender of a request. A token in its headers takes precedence over a session.
    pub(crate) async fn authenticate(
        &self,
        headers: &HeaderMap,
        session: Option<&SessionSecret>,
    ) -> Result<Caller, HttpError> {
        self.identify(presented(headers), session).await
    }

    /// As [`Self::authenticate`], for a protocol that may carry the token elsewhere than in the headers. A request without
    /// any gets the rights of the token with the name `anonymous`.
    pub(crate) async fn authenticate_token(
        &self,
        token: Option<&[u8]>,
        headers: &HeaderMap,
        anonymous: Option<&str>,
    ) -> Result<Caller, HttpError> {
        match (token.filter(|token| !token.is_empty()).or_else(|| presented(headers)), anonymous) {
            (None, Some(name)) => {
                self.by_reference(
                    |table| table.named(name),
                    "`anonymous_token_name` must name exactly one active token",
                )
                .await
            }
            (token, _) => self.identify(token, None).await,
        }
    }

    pub(crate) async fn by_ticket(&self, ticket: &str) -> Result<Caller, HttpError> {
        self.require_cluster_time().await?;
        let message = "the login has expired, or is from another cluster; log in again";
        self.by_reference(|_| ticket::open(&self.member, ticket), message).await
    }

    async fn by_reference(
        &self,
        find: impl Fn(&TokenTable) -> Option<TokenHash>,
        otherwise: &str,
    ) -> Result<Caller, HttpError> {
        if self.is_open() {
            return Ok(Caller::default());
        }
        let look_up = || {
            let table = self.tokens();
            self.caller(&table, &find(&table)?, None)
        };

        self.member.learn_cluster_time().await;
        if let Some(found) = look_up() {
            return found;
        }
        self.catch_up().await?;
        look_up().unwrap_or_else(|| Err(HttpError::invalid_token(otherwise)))
    }

    async fn identify(
        &self,
        token: Option<&[u8]>,
        session: Option<&SessionSecret>,
    ) -> Result<Caller, HttpError> {
        match (token, session) {
            _ if self.is_open() => Ok(Caller::default()),
            (Some(token), _) => self.by_token(token).await,
            (None, Some(session)) => self.by_session(session).await,
            (None, None) => Err(HttpError::missing_token()),
        }
    }

    async fn by_token(&self, presented: &[u8]) -> Result<Caller, HttpError> {
        let look_up = || {
            let table = self.tokens();
            table.find(presented).map(|hash| (table, hash))
        };
        let mut found = look_up();

        // Without a leader this fails with 503, not 401, so that the client tries another member.
        if found.is_none()
            && str::from_utf8(presented).is_ok_and(|text| token_secret(text).starts_with(SECRET_PREFIX))
        {
            self.catch_up().await?;
            found = look_up();
        }
        let (table, hash) = found.ok_or_else(HttpError::unknown_token)?;

        // This member's own clock suffices for a stale read, but not to tell a client that its token has expired.
        let caller = || self.caller(&table, &hash, None).unwrap_or_else(|| Err(HttpError::unknown_token()));
        if table.expires(&hash) && !self.member.learn_cluster_time().await && caller().is_err() {
            self.require_cluster_time().await?;
        }
        caller()
    }

    async fn by_session(&self, secret: &SessionSecret) -> Result<Caller, HttpError> {
        let id = secret.id();
        self.member.learn_cluster_time().await;
        self.catch_up_for_session(&id).await;
        let session = self.sessions.get(&id).ok_or_else(session_ended)?;

        let table = self.tokens();
        let hash = table.hashes().find(|hash| session.belongs_to(secret, hash));
        // The token's own error would list the browser as a client that still sends it, which it does not.
        hash.and_then(|hash| self.caller(&table, &hash, Some(id))?.ok()).ok_or_else(session_ended)
    }

    fn caller(
        &self,
        table: &TokenTable,
        hash: &TokenHash,
        session: Option<String>,
    ) -> Option<Result<Caller, HttpError>> {
        let now = self.member.cluster_time();
        let token = table.get(hash, now)?.inspect(|token| self.note_use(token, now));
        Some(token.map(|token| Caller::new(Arc::clone(token), session)))
    }

    /// The end of a short-lived token matters only if a client still sends it.
    fn note_use(&self, token: &KnownToken, now: Timestamp) {
        if let Some(lifetime) = token.lifetime.filter(|lifetime| lifetime.is_short())
            && let Some(problem) = lifetime.warning(&token.name, now)
        {
            let left = Duration::from_millis(lifetime.end.unix_ms().saturating_sub(now.unix_ms()));
            self.member.raise_problem(problem, left.min(IN_USE_FOR));
        }
    }

    /// Ends a session, even one that another member has only just created.
    pub(crate) async fn log_out(&self, secret: &SessionSecret) {
        self.catch_up_for_session(&secret.id()).await;
        self.sessions.log_out(secret).await;
    }

    /// Ignores errors: a browser with an unknown session must reach the login form, also without a quorum.
    async fn catch_up_for_session(&self, id: &str) {
        if self.sessions.get(id).is_none() && self.sessions.can_replicate() {
            let _ = self.catch_up().await;
        }
    }

    /// Waits until this member knows the credentials that other members have just created.
    async fn catch_up(&self) -> Result<(), HttpError> {
        let _permit = self.lookups.try_acquire().map_err(|_| {
            HttpError::new(ErrorCode::TooManyRequests, "too many requests with unknown tokens; try again")
        })?;
        // Boxed, so that this rare path does not enlarge the future of every request.
        Ok(Box::pin(self.member.read_barrier()).await?)
    }

    /// Fails while this member knows no clock of the others.
    pub(crate) async fn require_cluster_time(&self) -> Result<(), HttpError> {
        if self.member.learn_cluster_time().await {
            return Ok(());
        }

        self.catch_up().await?;
        if self.member.learn_cluster_time().await {
            return Ok(());
        }
        Err(HttpError::new(
            ErrorCode::NotReady,
            "this member does not know the cluster's time yet; ask another member",
        ))
    }

    /// Fails unless the caller would be authenticated again, with the same rights.
    pub(crate) fn verify(&self, caller: &Caller) -> Result<(), HttpError> {
        if caller.session().is_some_and(|id| self.sessions.get(id).is_none()) {
            return Err(session_ended());
        }

        let table = self.tokens();
        let is_unchanged = match caller.token() {
            Some(token) => table.get(&token.hash, self.member.cluster_time()).transpose()? == Some(token),
            None => table.is_open(),
        };
        if is_unchanged { Ok(()) } else { Err(HttpError::invalid_token("the token was changed")) }
    }

    /// Follows the validity of a caller, for a stream or a long poll.
    pub(crate) fn watch(self: &Arc<Self>, caller: Caller) -> CallerWatch {
        let mut table = self.table.subscribe();
        // The tokens may have changed since the caller was authenticated.
        table.mark_changed();
        CallerWatch {
            authenticator: Arc::clone(self),
            caller,
            table,
            state: self.member.access_changes(),
            check_at: None,
        }
    }
}

/// Notices when a caller's token or session ends.
pub(crate) struct CallerWatch {
    authenticator: Arc<Authenticator>,
    caller: Caller,
    table: watch::Receiver<Arc<TokenTable>>,
    state: watch::Receiver<()>,
    /// `None` if time alone cannot end the caller's validity.
    check_at: Option<Instant>,
}

impl CallerWatch {
    /// Waits until the caller is no longer valid, and returns the reason. Cancel-safe.
    pub(crate) async fn ended(&mut self) -> HttpError {
        loop {
            let check_at = self.check_at;
            let is_due = async {
                match check_at {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Ok(()) = self.table.changed() => {}
                Ok(()) = self.state.changed() => {}
                () = is_due => {}
            }

            if let Err(error) = self.authenticator.verify(&self.caller) {
                return error;
            }
            if let Some(token) = self.caller.token() {
                self.authenticator.note_use(token, self.authenticator.member.cluster_time());
            }
            self.check_at = self.check_interval().map(|interval| Instant::now() + interval);
        }
    }

    fn check_interval(&self) -> Option<Duration> {
        if self.caller.session().is_some() {
            return Some(SESSION_CHECK_INTERVAL);
        }
        let expires_at = self.caller.token()?.expires_at?;
        let left_ms = expires_at.unix_ms().saturating_sub(self.authenticator.member.cluster_time().unix_ms());
        Some(Duration::from_millis(left_ms).min(CLOCK_CHECK_INTERVAL))
    }
}

fn session_ended() -> HttpError {
    HttpError::invalid_token("the session has ended; log in again")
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
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_from_either_header() {
        for (name, value, expected) in [
            ("authorization", "Bearer a", Some("a")),
            ("authorization", "bEARER  a ", Some("a")),
            ("authorization", "a", None),
            ("authorization", "Bearer", None),
            ("authorization", "Bearer ", None),
            ("authorization", "Basic a", None),
            ("x-api-token", "a", Some("a")),
            ("x-api-token", "", None),
            ("x-api-token", "Bearer a", Some("Bearer a")),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, value.parse().unwrap());
            assert_eq!(presented(&headers), expected.map(str::as_bytes), "{name}: {value}");
        }
    }
}
