//! Where a request comes from, and the reason that it gives for a change.

use std::net::SocketAddr;

use axum::http::{HeaderMap, HeaderValue};
use kenger_cluster::state::{Actor, ClientActor};
use kenger_net::proxied::is_proxied;
use kenger_types::api::header::PLAINTEXT_CLIENT;
use kenger_types::audit::{REASON_HEADER, Reason};

use crate::error::HttpError;

/// What the audit log records about a request besides its token.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origin {
    pub(super) address: Option<SocketAddr>,
    /// See [`is_from_peer`].
    pub(super) is_from_peer: bool,
    operation: Option<&'static str>,
    pub(super) reason: Option<Reason>,
    /// No network has seen the request in plaintext.
    pub(super) is_confidential: bool,
}

impl Origin {
    /// `address` is the remote address of the connection. Fails if the request has an invalid reason.
    pub(crate) fn new(
        address: SocketAddr,
        path: &'static str,
        headers: &HeaderMap,
        is_confidential: bool,
    ) -> Result<Self, HttpError> {
        let reason = headers.get(REASON_HEADER).map(decode_reason).transpose()?;

        // A dual-stack listener reports IPv4 clients as `::ffff:a.b.c.d`.
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let operation = path.trim_start_matches("/api/").trim_start_matches("upstream/");
        let is_from_peer = is_from_peer(headers);
        Ok(Self { address: Some(address), is_from_peer, operation: Some(operation), reason, is_confidential })
    }

    pub(super) fn actor(&self, token_name: Option<&str>, is_admin: bool) -> Actor {
        Actor::from(ClientActor {
            token: token_name.map(str::to_owned),
            address: self.address,
            operation: self.operation.map(str::to_owned),
            is_admin,
            reason: self.reason.as_ref().map(|reason| reason.as_str().to_owned()),
        })
    }
}

/// Returns true if the client is on the machine that has opened the connection. Only then may that address grant anything.
pub(crate) fn is_from_peer(headers: &HeaderMap) -> bool {
    !is_proxied(headers) && !headers.contains_key(PLAINTEXT_CLIENT)
}

fn decode_reason(value: &HeaderValue) -> Result<Reason, HttpError> {
    Reason::from_header(value.as_bytes()).map_err(|error| HttpError::invalid(REASON_HEADER, error))
}
