//! Orders the addresses of a host name, so that one that drops packets does not hide the others.
//!
//! The HTTP client tries addresses in sequence, each for a share of the connect timeout. Heartbeats and
//! failover give up earlier than that. So a connection starts at the address that responded last, and
//! until the next response each further connection starts one address later.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{io, vec};

use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::dns::Name;
use parking_lot::{Mutex, MutexGuard};
use tokio::net::lookup_host;
use tower::Service;

/// Maximum number of remembered names. Redirects can add names to the configured ones.
const NAMES_MAX: usize = 256;

/// The system's resolver, with the address of each name to try first. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Resolver(Arc<Mutex<HashMap<String, IpAddr>>>);

impl Resolver {
    /// Records that `host` has responded at `address`.
    pub(crate) fn prefer(&self, host: &str, address: IpAddr) {
        if let Some(first) = self.first_addresses().get_mut(host) {
            *first = address;
        }
    }

    fn order(&self, host: &str, addresses: &mut [SocketAddr]) {
        let mut first_addresses = self.first_addresses();
        let first = first_addresses.remove(host);
        let position = addresses.iter().position(|address| Some(address.ip()) == first);
        addresses.rotate_left(position.unwrap_or(0));

        if let Some(next) = addresses.iter().find(|address| **address != addresses[0])
            && first_addresses.len() < NAMES_MAX
        {
            first_addresses.insert(host.to_owned(), next.ip());
        }
    }

    fn first_addresses(&self) -> MutexGuard<'_, HashMap<String, IpAddr>> {
        self.0.lock()
    }
}

impl Service<Name> for Resolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let resolver = self.clone();
        Box::pin(async move {
            let mut addresses: Vec<_> = lookup_host((name.as_str(), 0)).await?.collect();
            resolver.order(name.as_str(), &mut addresses);
            Ok(addresses.into_iter())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_rotate_through_the_addresses_until_one_responds() {
        let resolver = Resolver::default();
        let [a, b, c] = [1, 2, 3].map(|last| SocketAddr::from(([127, 0, 0, last], 0)));
        let next_order = || {
            let mut addresses = [a, b, c];
            resolver.order("registry", &mut addresses);
            addresses
        };

        assert_eq!(next_order(), [a, b, c]);
        assert_eq!(next_order(), [b, c, a]);
        resolver.prefer("registry", b.ip());
        assert_eq!(next_order(), [b, c, a]);
        assert_eq!(next_order(), [c, a, b]);
    }
}
