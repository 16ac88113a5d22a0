//! The restrictions of a route: allowed networks, maintenance, and Basic authentication (RFC 7617).
//!
//! A password hash is slow on purpose, so the gateway computes one at a time, off the workers, and only until a user's password
//! was right once. From then on a fast digest decides, and no guesses from other addresses can delay that user.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use kenger_tls::password;
use kenger_types::address::Network;
use kenger_types::route::{PasswordHash, Resolution, Route};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::allow_list;
use super::rate_limit::{Limit, RateLimiter};
use crate::proxy::error::ProxyError;
use crate::proxy::message::{LocalResponse, Request};
use crate::routing::{HiddenClients, NamedRoute};

/// Different wrong passwords of one client for one user of a route: this many without a pause, then one per interval.
const FAILURES_BURST: u32 = 20;
const FAILURE_INTERVAL: Duration = Duration::from_secs(3);
/// For this time, a client that repeats a wrong password makes no new guess.
const REPEAT_WINDOW: Duration = Duration::from_hours(1);
/// Longest wait for the turn to compute a hash. The limits of connections and streams bound the queue.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) type Resolved<'t, 'r> = Resolution<'t, 'r, (usize, Arc<NamedRoute>)>;

pub(super) fn specs<'t>(resolved: &Resolved<'t, '_>) -> impl Iterator<Item = &'t Route> {
    resolved.values().map(|(_, route)| &route.spec)
}

#[inline]
pub(super) fn require_open(
    resolved: &Resolved<'_, '_>,
    request: &Request,
    hidden: &HiddenClients,
) -> Result<(), ProxyError> {
    let lists_client = |networks: &[Network]| allow_list::admits(networks, request.origin, hidden);
    let admitting = resolved.admitting(|(_, route)| route.spec.allow_from.is_some());
    if !admitting.filter_map(|(_, route)| route.spec.allow_from.as_deref()).all(lists_client) {
        return Err(ProxyError::Forbidden);
    }

    let is_closed = |route: &Route| {
        route.maintenance && !route.maintenance_allow_from.as_deref().is_some_and(lists_client)
    };
    match specs(resolved).find(|route| is_closed(route)) {
        Some(route) if route.is_withheld() => Err(ProxyError::SecretsWithheld),
        Some(_) => Err(ProxyError::Maintenance),
        None => Ok(()),
    }
}

/// Returns whether the route serves only some of the clients that may share a cache. Allowed networks may be those of the cache.
pub(super) fn is_exclusive(route: &Route) -> bool {
    route.passwords.is_some() || route.maintenance
}

/// Returns the routes of which the request needs a password.
pub(super) fn logins<'t>(resolved: &Resolved<'t, '_>) -> impl Iterator<Item = &'t Arc<NamedRoute>> {
    resolved.admitting(|(_, route)| route.spec.passwords.is_some()).map(|(_, route)| route)
}

/// The routes may have changed since the password was checked.
pub(super) fn require_login(resolved: &Resolved<'_, '_>, request: &Request) -> Result<(), ProxyError> {
    for users in logins(resolved).filter_map(|route| route.spec.passwords.as_ref()) {
        if !users.values().any(|hash| request.passwords.contains(hash)) {
            return Err(ProxyError::PasswordRequired);
        }
    }
    Ok(())
}

#[derive(Debug)]
pub(super) struct PasswordChecker {
    failures: RateLimiter,
    /// Admits each wrong login of a client once per [`REPEAT_WINDOW`].
    wrong_logins: RateLimiter,
    turn: Arc<Semaphore>,
}

struct Login {
    route: Arc<NamedRoute>,
    client: IpAddr,
    user: String,
    password: String,
}

type Verdict = Result<PasswordHash, LocalResponse>;

impl PasswordChecker {
    pub(super) fn new() -> Self {
        Self {
            failures: RateLimiter::new(),
            wrong_logins: RateLimiter::new(),
            turn: Arc::new(Semaphore::new(1)),
        }
    }

    /// Returns the hash that the request's password matches.
    pub(super) async fn check(self: &Arc<Self>, request: &Request, route: &Arc<NamedRoute>) -> Verdict {
        let login = Login::read(request, route).ok_or(ProxyError::PasswordRequired)?;
        if let Some(verdict) = self.decide(&login, |_| None) {
            return verdict;
        }
        let Ok(Ok(turn)) = timeout(QUEUE_TIMEOUT, Arc::clone(&self.turn).acquire_owned()).await else {
            return Err(too_many());
        };

        // A separate task, so that a client that leaves neither frees the turn early nor evades the count.
        let checker = Arc::clone(self);
        let checking = tokio::spawn(async move {
            let began = Instant::now();
            let verdict = spawn_blocking(move || {
                checker.decide(&login, |hash| Some(password::verify(hash, &login.password)))
            });
            let verdict = verdict.await.ok()??;
            if verdict.is_err() {
                // Guesses get at most half of one core.
                sleep(began.elapsed()).await;
            }
            drop(turn);
            Some(verdict)
        });
        checking.await.ok().flatten().unwrap_or_else(|| Err(too_many()))
    }

    /// Calls `verify` only if the slow hash is needed, and returns `None` if that does.
    fn decide(&self, login: &Login, verify: impl FnOnce(&PasswordHash) -> Option<bool>) -> Option<Verdict> {
        let Login { route, client, user, password } = login;
        let hash = route.spec.passwords.as_ref().and_then(|users| users.get(user.as_str()));
        let salt = hash.map_or(user.as_str(), PasswordHash::as_str);
        let digest: [u8; 32] = Sha256::new_with_prefix(salt).chain_update(password).finalize().into();

        // A script that polls with an old password learns nothing, and must not lock out the people at its address.
        let once = Limit::new((&route.name, user, digest), REPEAT_WINDOW, 1);
        if self.wrong_logins.is_exceeded(&once, *client, Instant::now()) {
            return Some(Err(ProxyError::PasswordRequired.into()));
        }

        // Unknown users share one limit, so that a client cannot fill the table.
        let limit = Limit::new((&route.name, hash.and(Some(user))), FAILURE_INTERVAL, FAILURES_BURST);
        // Also for the right password, or the status would still tell it from the wrong ones.
        if self.failures.is_exceeded(&limit, *client, Instant::now()) {
            return Some(Err(too_many()));
        }

        if let Some((hash, verified)) = hash.zip(route.verified.get(user.as_str()))
            && verified.get().map(|known| bool::from(known.ct_eq(&digest))).or_else(|| verify(hash))?
        {
            verified.get_or_init(|| digest);
            return Some(Ok(hash.clone()));
        }

        if self.wrong_logins.admit(&once, *client, Instant::now()).is_ok() {
            let _ = self.failures.admit(&limit, *client, Instant::now());
        }
        Some(Err(ProxyError::PasswordRequired.into()))
    }
}

impl Login {
    fn read(request: &Request, route: &Arc<NamedRoute>) -> Option<Self> {
        let (scheme, encoded) =
            request.head.values("authorization").next()?.split_at_checked("basic ".len())?;
        let decoded =
            BASE64.decode(encoded.trim_ascii()).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic "))?;
        let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
        Some(Self {
            route: Arc::clone(route),
            client: request.origin.address,
            user: user.to_owned(),
            password: password.to_owned(),
        })
    }
}

fn too_many() -> LocalResponse {
    LocalResponse::rate_limited(FAILURE_INTERVAL.as_secs())
}
