//! Enforces `tls require`, and records the clients that depend on plaintext or on a pin.

use std::net::IpAddr;

use axum::http::HeaderMap;
use axum::http::header::{USER_AGENT, VIA};
use kenger_net::proxied::{ADMIN_API_VIA, is_proxied};
use kenger_types::ErrorCode;
use kenger_types::api::header::PLAINTEXT_CLIENT;

use crate::access::{Caller, Client};
use crate::api::Api;
use crate::error::HttpError;
use crate::tls::{Channel, TlsMode};

/// A member's own machine may use these paths in plaintext. They undo a lockout, and the member may not listen on
/// loopback.
const RECOVERY_PREFIX: &str = "/api/tls/";

/// `caller` is `None` unless the request is authenticated. Only then is the client recorded, so that a stranger can
/// neither fill the list nor hold up `tls require`. A rejection does not tell whether the token was valid.
pub(crate) fn check(
    api: &Api,
    client: &Client,
    path: &str,
    headers: &HeaderMap,
    caller: Option<&Caller>,
) -> Result<(), HttpError> {
    let record = |channel, address| {
        if let Some(caller) = caller {
            client.security.presence.get_or_init(|| {
                let user_agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
                api.tls.clients.connect(
                    channel,
                    address,
                    caller.token_hash().map(|_| caller.name()),
                    user_agent,
                )
            });
        }
    };

    let Some(sender) = plaintext_sender(client, path, headers) else {
        if let Some(pin) = client.security.pin {
            record(Channel::Pinned(pin), client.address.ip().to_canonical());
        }
        return Ok(());
    };
    record(Channel::Plaintext, sender);
    api.tls.metrics.plaintext_requests.inc();

    if TlsMode::of(&api.member().state()).required {
        tracing::warn!(target: kenger_types::log::THROTTLED, "rejected a plaintext request of {sender}: TLS is required");
        let message = "this cluster requires TLS: connect to a member with a pinned token, a pin (KENGER_PIN) or \
                       https://, and replace any token that was sent in plaintext. A proxy that terminates TLS must \
                       send X-Forwarded-Proto: https";
        return Err(HttpError::new(ErrorCode::PermissionDenied, message));
    }
    // Fails if an earlier request has set it.
    let _ = client.security.exposed.set(());
    Ok(())
}

/// Returns the machine that has sent this request over a network in plaintext, to this member or to a gateway.
/// A proxy stands for its client.
pub(crate) fn plaintext_sender(client: &Client, path: &str, headers: &HeaderMap) -> Option<IpAddr> {
    let peer = client.address.ip().to_canonical();
    let is_exempt = peer.is_loopback() || (client.is_same_machine && path.starts_with(RECOVERY_PREFIX));
    if !client.security.is_tls && !is_exempt {
        return Some(peer);
    }
    if headers.contains_key(PLAINTEXT_CLIENT) {
        return Some(relayed_sender(headers).unwrap_or(peer));
    }

    // The exemption of loopback, here or at a gateway's admin API, does not extend to a proxy's clients.
    let needs_exemption =
        !client.security.is_tls || headers.get_all(VIA).iter().any(|via| via == ADMIN_API_VIA);
    (needs_exemption && is_proxied(headers) && !reports_https(headers)).then_some(peer)
}

/// Returns true if the proxies say that they have received the request over TLS.
fn reports_https(headers: &HeaderMap) -> bool {
    let lines = headers.get_all("x-forwarded-proto").iter();
    let mut schemes = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).peekable();
    schemes.peek().is_some() && schemes.all(|scheme| scheme.trim_ascii().eq_ignore_ascii_case(b"https"))
}

/// Returns the remote client for which a gateway has forwarded this request.
pub(crate) fn relayed_sender(headers: &HeaderMap) -> Option<IpAddr> {
    headers.get(PLAINTEXT_CLIENT)?.to_str().ok()?.parse().ok()
}
