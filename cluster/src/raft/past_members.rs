//! Remembers which data directories have belonged to the cluster. That tells a removed member from one whose addition was lost.

use std::collections::BTreeSet;
use std::sync::Arc;

use kenger_types::Incarnation;
use openraft::alias::StoredMembershipOf;
use parking_lot::{Mutex, MutexGuard};

use crate::raft_types::TypeConfig;

/// The data directories in the memberships that this process has applied. It grows by one with each addition. A restart forgets
/// those from before the snapshot, so only a true result is certain. Clones share the content.
#[derive(Debug, Clone, Default)]
pub(crate) struct PastMembers(Arc<Mutex<Directories>>);

#[derive(Debug, Default)]
struct Directories {
    added: BTreeSet<u128>,
    current: BTreeSet<u128>,
}

impl PastMembers {
    pub(super) fn record(&self, committed: &StoredMembershipOf<TypeConfig>) {
        let directories = &mut *self.lock();
        directories.current = committed.membership().nodes().map(|(_, node)| node.incarnation.0).collect();
        directories.added.extend(&directories.current);
    }

    pub(crate) fn was_added(&self, incarnation: Incarnation) -> bool {
        self.lock().added.contains(&incarnation.0)
    }

    pub(crate) fn was_removed(&self, incarnation: Incarnation) -> bool {
        let directories = self.lock();
        directories.added.contains(&incarnation.0) && !directories.current.contains(&incarnation.0)
    }

    fn lock(&self) -> MutexGuard<'_, Directories> {
        self.0.lock()
    }
}
