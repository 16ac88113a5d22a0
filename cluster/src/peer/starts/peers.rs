//! Remembers the last start and position of each other member, in memory and in the store.

use std::io;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use kenger_types::{Incarnation, MemberId};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::super::identity::PeerIdentity;
use super::message::{Remembered, StartId};
use crate::codec::{self, Kind};
use crate::storage::{LogStore, Position};

/// Most members that are remembered, so that all of them fit into one value of the store. A cluster has at
/// most five. The removed member that was accepted first is forgotten first.
const PEERS_MAX: usize = 24;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StoredPeer {
    member: MemberId,
    incarnation: Incarnation,
    remembered: Remembered,
}

impl StoredPeer {
    fn is(&self, peer: &PeerIdentity) -> bool {
        self.member == peer.member && self.incarnation == peer.incarnation
    }
}

/// Ends when a start is durable. No connection of that start is used earlier.
type Stored = Shared<BoxFuture<'static, Result<(), String>>>;

#[derive(Clone)]
struct Known {
    peer: StoredPeer,
    /// Cancelled when a later start is accepted.
    valid: CancellationToken,
    stored: Stored,
}

pub(super) struct KnownPeers {
    /// In the order in which their starts were accepted.
    known: Mutex<Vec<Known>>,
    stop: CancellationToken,
}

impl KnownPeers {
    pub(super) fn read(stored: Option<&[u8]>, stop: CancellationToken) -> io::Result<Self> {
        let peers: Vec<StoredPeer> = match stored {
            Some(bytes) => codec::decode(Kind::KnownPeers, bytes)?,
            None => Vec::new(),
        };
        let stored = std::future::ready(Ok(())).boxed().shared();
        let known = peers
            .into_iter()
            .map(|peer| Known { peer, valid: stop.child_token(), stored: stored.clone() })
            .collect();
        Ok(Self { known: Mutex::new(known), stop })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Known>> {
        self.known.lock()
    }

    pub(super) fn get(&self, peer: &PeerIdentity) -> Option<Remembered> {
        self.lock().iter().find(|known| known.peer.is(peer)).map(|known| known.peer.remembered)
    }

    /// Stores a start of another member, and closes the connections of the start before it. The starts of several members
    /// can share one sync.
    pub(super) async fn accept(
        &self,
        log: &LogStore,
        peer: &PeerIdentity,
        start: StartId,
    ) -> io::Result<CancellationToken> {
        let Known { valid, stored, .. } = self.insert(log, peer, start)?;
        stored.await.map_err(io::Error::other)?;
        Ok(valid)
    }

    fn insert(&self, log: &LogStore, peer: &PeerIdentity, start: StartId) -> io::Result<Known> {
        let mut known = self.lock();
        let position = match known.iter().find(|known| known.peer.is(peer)) {
            Some(same) if same.peer.remembered.start == start => return Ok(same.clone()),
            Some(earlier) => earlier.peer.remembered.position,
            None => Position::default(),
        };

        for earlier in known.extract_if(.., |known| known.peer.member == peer.member) {
            earlier.valid.cancel();
        }
        let excess = (known.len() + 1).saturating_sub(PEERS_MAX);
        known.drain(..excess);

        let remembered = Remembered { start, position };
        let peer = StoredPeer { member: peer.member, incarnation: peer.incarnation, remembered };
        // Queued under the lock, so that no older list replaces a newer one in the store.
        let stored = log.put_peers(encode(known.iter().map(|known| &known.peer).chain([&peer]))?);
        let stored = stored.map(|result| result.map_err(|error| error.to_string())).boxed().shared();
        let added = Known { peer, valid: self.stop.child_token(), stored };
        known.push(added.clone());
        Ok(added)
    }

    /// Remembers the position of another member, without a sync.
    pub(super) fn note(&self, log: &LogStore, peer: &PeerIdentity, position: Position) {
        let mut known = self.lock();
        let Some(noted) = known.iter_mut().find(|known| known.peer.is(peer)) else { return };
        let further = noted.peer.remembered.position.max(position);
        if further == noted.peer.remembered.position {
            return;
        }
        noted.peer.remembered.position = further;
        // Queued under the lock, as in `insert`.
        let written =
            encode(known.iter().map(|known| &known.peer)).and_then(|encoded| log.put_peers_later(encoded));
        if let Err(error) = written {
            tracing::debug!("the position of member {} was not stored: {error}", peer.member);
        }
    }
}

/// Returns a stored list, for the golden bytes.
#[cfg(test)]
pub(crate) fn samples() -> Vec<crate::codec::tests::golden::Sample> {
    let remembered = super::tests::sample();
    let peers = vec![StoredPeer { member: MemberId(3), incarnation: Incarnation(5 << 90), remembered }];
    vec![crate::codec::tests::golden::Sample::new("known_peers", Kind::KnownPeers, &peers)]
}

fn encode<'a>(peers: impl Iterator<Item = &'a StoredPeer>) -> io::Result<Vec<u8>> {
    let peers: Vec<_> = peers.collect();
    Ok(codec::encode(Kind::KnownPeers, &peers)?)
}
