//! Addresses of members that have moved. The membership has their new addresses only after a leader could reach them there.

use std::collections::BTreeMap;

use kenger_types::{Incarnation, MemberId};
use parking_lot::{Mutex, MutexGuard};

use super::identity::{PeerAddress, PeerIdentity};
use crate::config::StaticMember;

/// The addresses of this member and of the others, as they are configured.
pub(crate) struct AddressBook {
    /// The static list of this member. All members can move at the same time if their lists have the new addresses.
    configured: Vec<StaticMember>,
    /// The addresses that each member has announced.
    announced: Mutex<BTreeMap<MemberId, (Incarnation, StaticMember)>>,
}

impl AddressBook {
    pub(super) fn new(configured: Vec<StaticMember>) -> Self {
        Self { configured, announced: Mutex::default() }
    }

    fn announced(&self) -> MutexGuard<'_, BTreeMap<MemberId, (Incarnation, StaticMember)>> {
        self.announced.lock()
    }

    /// Remembers the addresses that a member has announced.
    pub(crate) fn announce(&self, from: &PeerIdentity, addresses: StaticMember) {
        self.announced().insert(from.member, (from.incarnation, addresses));
    }

    /// Returns the addresses that a member with this data directory has announced.
    pub(crate) fn announced_by(&self, member: MemberId, incarnation: Incarnation) -> Option<StaticMember> {
        let announced = self.announced();
        announced.get(&member).filter(|(of, _)| *of == incarnation).map(|(_, addresses)| addresses.clone())
    }

    /// Returns the address for the next attempt to connect. Attempts alternate between the addresses that may be right;
    /// the handshake shows which member answers.
    pub(super) fn next(&self, to: &PeerAddress, failures: u32) -> String {
        let Some(incarnation) = to.incarnation else { return to.address.clone() };
        let configured = self.configured.iter().find(|listed| listed.id == to.member).cloned();
        let mut addresses = vec![to.address.clone()];
        for other in [self.announced_by(to.member, incarnation), configured].into_iter().flatten() {
            if !addresses.contains(&other.peer) {
                addresses.push(other.peer);
            }
        }
        let next = failures as usize % addresses.len();
        addresses.swap_remove(next)
    }
}
