//! Remembers which served namespace has last come to an address.
//!
//! The registry reports claims too, also those of other namespaces. But it compares hosts as text, and never sees a name move.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use kenger_types::NamespaceId;
use tokio::time::Instant;

use crate::routing::nodes::endpoint::Endpoint;

/// A claim may precede the failed check that reveals the end of the previous owner. It is kept for at least this long.
const KEPT_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(in crate::routing) struct Claims {
    latest: HashMap<SocketAddr, (NamespaceId, Instant)>,
    has_new: bool,
    cleaned_up_at: Option<Instant>,
}

impl Claims {
    /// Records that the endpoint's node came to its address this long ago.
    pub(super) fn add(&mut self, endpoint: &Endpoint, age: Duration) {
        let now = Instant::now();
        let at = now.checked_sub(age).filter(|_| age < KEPT_FOR);
        let Some((address, at)) = endpoint.address.zip(at) else { return };

        if self.cleaned_up_at.is_none_or(|at| now - at >= KEPT_FOR) {
            self.cleaned_up_at = Some(now);
            self.latest.retain(|_, (_, at)| now - *at < KEPT_FOR);
        }
        self.latest.insert(address, (endpoint.namespace, at));
        self.has_new = true;
    }

    /// Returns when another namespace has claimed the endpoint's address.
    pub(super) fn against(&self, endpoint: &Endpoint) -> Option<Instant> {
        let (namespace, at) = self.latest.get(&endpoint.address?)?;
        (*namespace != endpoint.namespace).then_some(*at)
    }

    /// Returns whether a claim was added since the last call.
    pub(super) fn take_new(&mut self) -> bool {
        std::mem::take(&mut self.has_new)
    }
}
