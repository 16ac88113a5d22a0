//! A temporary substitute for a token, for clients that log the result of their login. It is the token's hash and an expiry,
//! sealed with the peer secret. Unlike a session it is not stored, so any number of clients can log in, also without a leader.

use kenger_cluster::Member;

use crate::token::TokenHash;

pub(crate) const PREFIX: &str = "kgl_";
const SEALED_NAME: &str = "login ticket";
/// Five hours, as in Nacos.
const LIFETIME_MS: u64 = 18_000_000;

/// Returns `None` if this member cannot seal it.
pub(crate) async fn issue(member: &Member, token: TokenHash) -> Option<String> {
    member.learn_cluster_time().await;
    let expires_at_ms = member.cluster_time().unix_ms() + LIFETIME_MS;
    let sealed = member.seal_text(SEALED_NAME, &format!("{token:x} {expires_at_ms}"))?;

    // Some clients put it into URLs unescaped.
    Some(format!("{PREFIX}{}", sealed.replace('+', "-").replace('/', "_").replace('=', ".")))
}

/// Returns `None` if it has expired, or is not of this cluster.
pub(super) fn open(member: &Member, ticket: &str) -> Option<TokenHash> {
    let sealed = ticket.strip_prefix(PREFIX)?.replace('-', "+").replace('_', "/").replace('.', "=");
    let text = member.unseal_text(SEALED_NAME, sealed)?;
    let (token, expires_at_ms) = text.split_once(' ')?;
    (member.cluster_time().unix_ms() < expires_at_ms.parse().ok()?).then_some(token.parse().ok()?)
}
