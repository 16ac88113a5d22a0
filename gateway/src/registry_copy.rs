//! Read access to the gateway's copy of the registry, for other parts of the program.

use std::collections::BTreeSet;
use std::sync::Arc;

use kenger_types::standing::Standings;
use kenger_types::{NamespaceName, Node, Revision, Split};
use parking_lot::Mutex;

use crate::routing::Router;

type SplitAndNodes = (Option<Arc<Split>>, Vec<Arc<Node>>);

/// The last known state. It outlasts an outage of the registry and, with a cache file, a restart during one.
#[derive(Debug, Clone)]
pub struct RegistryCopy {
    pub(crate) router: Arc<Router>,
    pub(crate) lookups: Arc<Lookups>,
}

/// The namespaces that clients have looked up, until a report tells the registry of these direct callers.
#[derive(Debug, Default)]
pub(crate) struct Lookups(Mutex<BTreeSet<NamespaceName>>);

impl Lookups {
    /// Leaves the rest for the next report.
    pub(crate) fn take(&self, count_max: usize) -> Vec<NamespaceName> {
        self.0.lock().extract_if(.., |_| true).take(count_max).collect()
    }
}

impl RegistryCopy {
    /// Returns `None` until all namespaces are known; see [`Config::follows_all_namespaces`](crate::Config).
    pub fn revision(&self) -> Option<Revision> {
        self.router.read_all_namespaces(|view| view.revision())
    }

    pub fn names(&self) -> Vec<NamespaceName> {
        self.router.read_all_namespaces(|view| view.names().cloned().collect()).unwrap_or_default()
    }

    /// Notes that a client was sent the nodes of an existing namespace.
    pub fn note_lookup(&self, name: &NamespaceName) {
        self.lookups.0.lock().insert(name.clone());
    }

    /// Returns which versions of a namespace may serve.
    pub fn standings(&self, name: &NamespaceName) -> Standings {
        let standings = self.router.read_all_namespaces(|view| Some(view.namespace(name)?.standings()));
        standings.flatten().unwrap_or_default()
    }

    /// Returns the split of a namespace, and its online nodes.
    pub fn online_nodes(&self, name: &NamespaceName) -> Option<SplitAndNodes> {
        self.router.read_all_namespaces(|view| {
            let view = view.namespace(name)?;
            let online = view.nodes.values().filter(|record| record.is_online());
            Some((view.namespace.split.clone(), online.map(|record| Arc::clone(&record.node)).collect()))
        })?
    }
}
