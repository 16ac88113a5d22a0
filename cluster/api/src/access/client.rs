//! The client of a connection, attached to each of its requests.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::HeaderMap;
use kenger_cluster::connections::Activity;
use kenger_net::proxied;

use crate::tls::Security;

#[derive(Debug, Clone)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    /// True if only programs on this machine can reach the listener.
    pub(crate) is_local: bool,
    /// True if the connection comes from the address that it goes to.
    pub(crate) is_same_machine: bool,
    /// True if a gateway has opened the connection for its own clients.
    pub(crate) is_proxied: bool,
    /// Records when the connection was last used. At the limit of connections, idle
    /// connections are closed, the least recently used first.
    pub(crate) activity: Arc<Activity>,
    pub(crate) security: Arc<Security>,
}

impl Client {
    /// Adds the sign of a proxy that a gateway's TCP listener cannot add.
    pub(crate) fn mark_if_proxied(&self, headers: &mut HeaderMap) {
        if self.is_proxied {
            proxied::mark(headers);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use kenger_cluster::connections::ConnectionLimit;

    use super::*;

    /// Returns a local client whose connection has ended.
    pub(crate) fn client() -> Client {
        let place = ConnectionLimit::new("tests", 1).try_place().unwrap();
        let activity = Arc::clone(&place.open().activity);
        Client {
            address: SocketAddr::from(([127, 0, 0, 1], 1)),
            is_local: true,
            is_same_machine: true,
            is_proxied: false,
            activity,
            security: Arc::default(),
        }
    }
}
