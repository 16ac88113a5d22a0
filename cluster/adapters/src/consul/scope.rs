//! What a query depends on, and since when that is unchanged. The state cannot tell, because a deletion leaves no trace in it.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use kenger_api::adapter::View;
use kenger_cluster::state::NodeRecord;
use kenger_types::{NamespaceName, Revision};
use parking_lot::Mutex;

/// Beyond this, a random half is forgotten. Their next index is higher than necessary.
const SCOPES_MAX: usize = 100_000;

/// The changes that wake a query.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) enum Scope<'a> {
    /// Of one namespace, or of all.
    Nodes(Option<&'a NamespaceName>),
    /// Of the configuration keys with this prefix.
    Keys(&'a str),
}

impl Scope<'_> {
    /// Returns a hash of its records' revisions; `None` if they depend on the caller's rights.
    fn content(self, view: &View, hasher: &RandomState) -> Option<u64> {
        match self {
            Self::Nodes(ns) => {
                let Some(namespace) = view.namespace(ns?).ok()? else { return Some(0) };
                // A node keeps its revision when it expires.
                let revision = |node: &Arc<NodeRecord>| (node.id, node.mod_revision);
                let nodes: Vec<_> = view.nodes(namespace).map(revision).collect();
                let expired: Vec<_> = view.expired_nodes(namespace).map(revision).collect();
                Some(hasher.hash_one((
                    namespace.mod_revision,
                    view.policy_revision(namespace),
                    nodes,
                    expired,
                )))
            }
            Self::Keys(prefix) => {
                let prefix = prefix.parse().ok().filter(|prefix| view.config(prefix).is_ok())?;
                let revisions: Vec<_> =
                    view.configs(&prefix).ok()?.iter().map(|it| it.mod_revision).collect();
                Some(hasher.hash_one(revisions))
            }
        }
    }
}

#[derive(Default)]
pub(super) struct Changes {
    hasher: RandomState,
    /// By the hash of a scope: the hash of its content, and the revision at which this member first saw that.
    seen: Mutex<HashMap<u64, (u64, Revision)>>,
}

impl Changes {
    /// Returns an index that stays the same while the scope does. With `at_least`, members converge on a client's index.
    pub(super) fn index(&self, scope: Scope<'_>, view: &View, at_least: Revision) -> Revision {
        let Some(content) = scope.content(view, &self.hasher) else { return view.revision() };
        let current = (content, view.revision());

        let mut seen = self.seen.lock();
        if seen.len() >= SCOPES_MAX {
            seen.retain(|_, _| fastrand::bool());
        }
        let (content, since) = seen.entry(self.hasher.hash_one(scope)).or_insert(current);
        if *content != current.0 && *since <= view.revision() {
            (*content, *since) = current;
        }
        *since = at_least.min(view.revision()).max(*since);
        view.revision().min(*since)
    }
}
