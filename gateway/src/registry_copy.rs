//! Read access to the gateway's copy of the registry, for other parts of the program.

use std::sync::Arc;

use kenger_types::standing::Standings;
use kenger_types::{NamespaceName, Node, Revision, Split};

use crate::routing::Router;

type SplitAndNodes = (Option<Arc<Split>>, Vec<Arc<Node>>);

/// The last known state. It outlasts an outage of the registry and, with a cache file, a restart during one.
#[derive(Debug, Clone)]
pub struct RegistryCopy(pub(crate) Arc<Router>);

impl RegistryCopy {
    /// Returns `None` until all namespaces are known; see [`Config::follows_all_namespaces`](crate::Config).
    pub fn revision(&self) -> Option<Revision> {
        self.0.read_all_namespaces(|view| view.revision())
    }

    pub fn names(&self) -> Vec<NamespaceName> {
        self.0.read_all_namespaces(|view| view.names().cloned().collect()).unwrap_or_default()
    }

    /// Returns which versions of a namespace may serve.
    pub fn standings(&self, name: &NamespaceName) -> Standings {
        let standings = self.0.read_all_namespaces(|view| Some(view.namespace(name)?.standings()));
        standings.flatten().unwrap_or_default()
    }

    /// Returns the split of a namespace, and its online nodes.
    pub fn online_nodes(&self, name: &NamespaceName) -> Option<SplitAndNodes> {
        self.0.read_all_namespaces(|view| {
            let view = view.namespace(name)?;
            let online = view.nodes.values().filter(|record| record.is_online());
            Some((view.namespace.split.clone(), online.map(|record| Arc::clone(&record.node)).collect()))
        })?
    }
}
