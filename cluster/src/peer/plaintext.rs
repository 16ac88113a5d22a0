//! Decides when a member still speaks plaintext, which is only for peers of release 0.3 and earlier.
//!
//! In their handshake the callee proves the unstretched secret first, to whoever calls. So a member responds to it
//! only if it has a reason to expect such a peer. From schema V4 on there can be none.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt;
use kenger_state::Schema;
use tokio_util::io::{ReaderStream, StreamReader};
use tokio_util::sync::CancellationToken;

use crate::env::BoxStream;

#[derive(Default)]
pub(crate) struct PlaintextPolicy {
    forbidden: CancellationToken,
    expects_old_peers: AtomicBool,
}

impl PlaintextPolicy {
    /// Takes note of a stored or applied schema. V4 forbids plaintext for good, and ends open connections.
    pub(crate) fn observe(&self, schema: Schema) {
        if schema >= Schema::V4 {
            self.forbid();
        }
    }

    pub(super) fn forbid(&self) {
        self.forbidden.cancel();
    }

    pub(crate) fn is_forbidden(&self) -> bool {
        self.forbidden.is_cancelled()
    }

    /// Records that the cluster may have members of an old release.
    pub(crate) fn expect_old_peers(&self) {
        self.expects_old_peers.store(true, Ordering::SeqCst);
    }

    pub(crate) fn expects_old_peers(&self) -> bool {
        self.expects_old_peers.load(Ordering::SeqCst) && !self.is_forbidden()
    }

    /// Makes a plaintext stream end as soon as plaintext is forbidden.
    pub(super) fn limit(&self, stream: BoxStream) -> BoxStream {
        let (read, write) = tokio::io::split(stream);
        let read = ReaderStream::new(read).take_until(Box::pin(self.forbidden.clone().cancelled_owned()));
        Box::new(tokio::io::join(StreamReader::new(read), write))
    }
}
