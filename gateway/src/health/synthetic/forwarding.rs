//! Adds to a check what the gateway and the route add to a visitor's request.

use std::net::IpAddr;

use kenger_types::route::HeaderEdits;

use crate::config::ClientConfig;
use crate::head::RequestHead;
use crate::proxy::{Forwarded, Peer, request_id};

pub(super) struct Forwarding<'a> {
    pub(super) config: &'a ClientConfig,
    pub(super) host: &'a str,
    pub(super) is_https: bool,
    /// The operator has chosen the host for checks, so the route does not replace it.
    pub(super) keeps_host: bool,
    pub(super) route: Option<RouteEdits>,
}

/// What a route changes in a request.
pub(super) struct RouteEdits {
    pub(super) stripped_prefix: String,
    pub(super) headers: HeaderEdits,
}

impl Forwarding<'_> {
    /// `address` is the gateway's end of the connection. A made-up client could gain or lose rights.
    pub(super) fn write(&self, head: &mut RequestHead, address: IpAddr) {
        let peer = Peer { address, port: if self.is_https { 443 } else { 80 }, is_tls: self.is_https };
        Forwarded::new(self.config, peer).write_own(head, self.host.as_bytes(), self.config);
        if self.config.request_id || self.route.is_some() {
            request_id::assign(head, &mut fastrand::Rng::new());
        }

        let Some(RouteEdits { stripped_prefix, headers }) = &self.route else { return };
        if !stripped_prefix.is_empty() {
            head.push_line(b"x-forwarded-prefix", stripped_prefix.as_bytes());
        }
        head.remove_if(|name| headers.drops(name));
        headers.added().for_each(|(name, value)| head.push_line(name.as_bytes(), value.as_bytes()));
        if self.keeps_host {
            head.replace("host", self.host.as_bytes());
        }
    }
}
