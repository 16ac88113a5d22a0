//! The client of a connection, attached to each of its requests.

use std::net::SocketAddr;
use std::sync::Arc;

use kenger_cluster::connections::Activity;

use crate::tls::Security;

#[derive(Debug, Clone)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    /// True if only programs on this machine can reach the listener.
    pub(crate) is_local: bool,
    /// True if the connection comes from the address that it goes to.
    pub(crate) is_same_machine: bool,
    /// Records when the connection was last used. At the limit of connections, idle
    /// connections are closed, the least recently used first.
    pub(crate) activity: Arc<Activity>,
    pub(crate) security: Arc<Security>,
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
            activity,
            security: Arc::default(),
        }
    }
}
