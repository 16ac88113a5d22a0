//! A client connection, and the authentication of its requests.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use axum::http::header::{ORIGIN, USER_AGENT};
use kenger_cluster::read_pool;
use kenger_net::proxied::is_proxied;
use kenger_types::limits::BODY_MAX_BYTES;
use kenger_types::{ApiError, ErrorCode, Host, parse};

use super::{Principal, Result};
use crate::access::{Caller, Client, Origin, Reservation, ticket};
use crate::admission::{body, host, plaintext, rejection};
use crate::api::Api;
use crate::error::HttpError;

#[derive(Clone)]
pub struct Connection {
    api: Api,
    client: Client,
    /// From the first authenticated request.
    token_name: Arc<OnceLock<String>>,
}

/// Counts a body against the limit of all bodies until it is dropped.
pub struct BodyMemory {
    _reservation: Reservation,
}

impl Connection {
    pub(crate) fn new(api: Api, client: Client) -> Self {
        Self { api, client, token_name: Arc::default() }
    }

    /// Must be called for each request of [`serve_http2`](crate::serve_http2), so that a gateway lends its address to nobody.
    pub fn mark_if_proxied(&self, headers: &mut HeaderMap) {
        self.client.mark_if_proxied(headers);
    }

    /// Identifies the sender of a request by `token`, or else by the headers that the API accepts. The audit log names the
    /// sender's changes `operation`.
    ///
    /// # Errors
    /// The token is missing or invalid, or the request is in plaintext although the cluster requires TLS.
    pub async fn authenticate(
        &self,
        token: Option<&str>,
        headers: &HeaderMap,
        operation: &'static str,
    ) -> Result<Principal> {
        let config = self.api.config();
        let anonymous = config.anonymous.as_ref().filter(|access| {
            // Behind a gateway, both addresses count: a client can claim to be a gateway.
            let mut senders =
                plaintext::relayed_sender(headers).into_iter().chain([self.client.address.ip()]);
            senders.all(|sender| access.networks.iter().any(|network| network.contains(sender)))
                && !is_proxied(headers)
                && !is_browser(headers)
        });
        let anonymous = anonymous.map(|access| access.token_name.as_str());

        let token = token.map(|token| token.trim().as_bytes());
        self.admit(
            self.api.authenticator.authenticate_token(token, headers, anonymous).await,
            headers,
            operation,
        )
    }

    /// As [`Connection::authenticate`], and also accepts a [`Principal::ticket`]. A login must not, or tickets would never end.
    pub async fn resume(
        &self,
        token: Option<&str>,
        headers: &HeaderMap,
        operation: &'static str,
    ) -> Result<Principal> {
        match token.filter(|token| token.starts_with(ticket::PREFIX)) {
            Some(ticket) => self.admit(self.api.authenticator.by_ticket(ticket).await, headers, operation),
            None => self.authenticate(token, headers, operation).await,
        }
    }

    /// Tells the operator of an error that a retry will not end, because clients hide theirs. `relayed` is a gateway's client.
    pub fn note_rejection(&self, relayed: Option<IpAddr>, error: &ApiError) {
        let sender = relayed.unwrap_or(self.client.address.ip()).to_canonical();
        rejection::note_adapter_client(&self.api, sender, self.token_name.get().map(String::as_str), error);
    }

    fn admit(
        &self,
        caller: std::result::Result<Caller, HttpError>,
        headers: &HeaderMap,
        operation: &'static str,
    ) -> Result<Principal> {
        let Self { api, client, token_name } = self;
        if client.is_local && api.authenticator.is_open() {
            host::check_is_direct(headers)?;
        }

        let caller = caller.inspect_err(|error| rejection::note_token(api, client, operation, error));
        plaintext::check(api, client, operation, headers, caller.as_ref().ok())?;

        let is_confidential = plaintext::plaintext_sender(client, operation, headers).is_none();
        let caller = caller?.with_origin(Origin::new(client.address, operation, headers, is_confidential)?);
        token_name.get_or_init(|| caller.name().to_owned());
        client.activity.recognize();
        client.activity.touch();
        Ok(Principal::new(api.clone(), client.clone(), caller))
    }

    /// Returns the machine that has sent a request, also through a gateway. A client can claim any, so it must grant nothing.
    ///
    /// # Errors
    /// The member does not know its own address yet.
    pub fn sender(&self, headers: &HeaderMap) -> Result<Host> {
        let address =
            plaintext::relayed_sender(headers).unwrap_or_else(|| self.client.address.ip().to_canonical());
        let member = self.api.member();
        let own = || {
            let own = member.members().into_iter().find(|it| it.id == member.id())?;
            parse::split_host_port(&own.api).ok().map(|(host, _)| host)
        };
        machine(address, own)
            .ok_or_else(|| ApiError::new(ErrorCode::NotReady, "this member belongs to no cluster yet"))
    }

    /// Receives a whole body.
    ///
    /// # Errors
    /// It is too large or too slow, or other bodies take all memory.
    pub async fn receive(&self, body: Body) -> Result<(Bytes, BodyMemory)> {
        let mut reservation = self.api.limits.reserve_adapter_body();
        let bytes = body::read_in_time(body, BODY_MAX_BYTES, &mut reservation).await?;
        // It may list thousands of keys to watch, and is no heartbeat.
        if bytes.len() > body::SMALL_BODY_MAX_BYTES {
            read_pool::enter().await;
        }
        Ok((bytes.into(), BodyMemory { _reservation: reservation }))
    }

    /// Returns when the connection must be closed: the member is stopping, or its TLS settings forbid the connection now.
    pub async fn must_close(&self) {
        tokio::select! {
            () = self.api.stopping.cancelled() => {}
            () = self.api.tls.forbids(&self.client.security, self.api.member()) => {}
        }
    }
}

/// A browser in a trusted network sends the requests of any web page.
fn is_browser(headers: &HeaderMap) -> bool {
    headers.contains_key(ORIGIN)
        || headers.get(USER_AGENT).is_some_and(|name| name.as_bytes().starts_with(b"Mozilla/"))
}

/// Loopback is another machine on each member, so it stands for the member's `own` host.
fn machine(address: IpAddr, own: impl FnOnce() -> Option<Host>) -> Option<Host> {
    if address.is_loopback() {
        let own = own()?;
        if own.as_str() != "localhost" && !own.address().is_some_and(|own| own.is_loopback()) {
            return Some(own);
        }
    }
    address.to_string().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_on_loopback_is_on_the_member_s_machine() {
        for (address, own, expected) in [
            ("127.0.0.1", "192.0.2.1", "192.0.2.1"),
            ("::1", "member-1", "member-1"),
            ("192.0.2.9", "192.0.2.1", "192.0.2.9"),
            ("127.0.0.9", "127.0.0.1", "127.0.0.9"),
        ] {
            assert_eq!(machine(address.parse().unwrap(), || own.parse().ok()).unwrap().as_str(), expected);
        }
    }
}
