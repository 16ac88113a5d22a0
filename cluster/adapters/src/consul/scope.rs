//! What a query depends on, and since when that is unchanged. The state cannot tell, because a deletion leaves no trace in it.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use kenger_api::adapter::View;
use kenger_cluster::state::{ConfigVersion, NodeRecord};
use kenger_types::consul_kv::PREFIX;
use kenger_types::{ConfigKey, NamespaceName, Revision};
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

#[derive(Default)]
pub(super) struct Changes {
    hasher: RandomState,
    /// By the hash of a scope: the hash of its content, and the revision at which this member first saw that.
    seen: Mutex<HashMap<u64, (u64, Revision)>>,
    /// The hash of all keys, on which each query for an empty prefix depends.
    all_keys: Mutex<Option<(ConfigVersion, u64)>>,
}

impl Changes {
    /// Returns a hash of the revisions of a scope's records; `None` if they depend on the caller's rights.
    fn content(&self, scope: Scope<'_>, view: &View) -> Option<u64> {
        match scope {
            Scope::Nodes(ns) => {
                let Some(namespace) = view.namespace(ns?).ok()? else { return Some(0) };
                // A node keeps its revision when it expires.
                let revision = |node: &Arc<NodeRecord>| (node.id, node.mod_revision);
                let nodes: Vec<_> = view.nodes(namespace).map(revision).collect();
                let expired: Vec<_> = view.expired_nodes(namespace).map(revision).collect();
                Some(self.hasher.hash_one((
                    namespace.mod_revision,
                    view.policy_revision(namespace),
                    nodes,
                    expired,
                )))
            }
            Scope::Keys(prefix) => {
                self.keys(&prefix.parse().ok().filter(|prefix| view.config(prefix).is_ok())?, view)
            }
        }
    }

    fn keys(&self, prefix: &ConfigKey, view: &View) -> Option<u64> {
        let is_all = prefix.as_str() == PREFIX;
        let version = view.config_version();
        if let Some((_, hash)) = self.all_keys.lock().filter(|(known, _)| is_all && *known == version) {
            return Some(hash);
        }

        let revisions: Vec<_> = view.configs(prefix).ok()?.iter().map(|it| it.mod_revision).collect();
        let hash = self.hasher.hash_one(revisions);
        if is_all {
            *self.all_keys.lock() = Some((version, hash));
        }
        Some(hash)
    }

    /// Returns an index that stays the same while the scope does. With `at_least`, members converge on a client's index.
    pub(super) fn index(&self, scope: Scope<'_>, view: &View, at_least: Revision) -> Revision {
        let Some(content) = self.content(scope, view) else { return view.revision() };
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
