//! Where the name server gets its nodes from.

use std::sync::Arc;

use kenger_api::adapter::Registry;
use kenger_types::standing::Standings;
use kenger_types::{NamespaceName, Node, Revision, Split};

/// A copy of the registry. It must keep its last state while the cluster has no leader.
pub trait Source: Send + Sync + 'static {
    /// Returns `None` while the state is unknown.
    fn revision(&self) -> Option<Revision>;

    fn names(&self) -> Vec<NamespaceName>;

    fn pool(&self, name: &NamespaceName) -> Option<Pool>;

    /// Notes that a client was sent the nodes of a namespace, and may call them.
    fn note_lookup(&self, _name: &NamespaceName) {}

    /// Returns which versions of a namespace may serve.
    fn standings(&self, _name: &NamespaceName) -> Standings {
        Standings::default()
    }
}

/// The nodes of a namespace.
#[derive(Debug, Clone, Default)]
pub struct Pool {
    pub split: Option<Arc<Split>>,
    pub nodes: Vec<Arc<Node>>,
}

impl Source for Registry {
    fn revision(&self) -> Option<Revision> {
        self.view().map(|view| view.revision())
    }

    fn names(&self) -> Vec<NamespaceName> {
        self.view()
            .iter()
            .flat_map(|view| view.namespaces())
            .map(|namespace| namespace.name.clone())
            .collect()
    }

    fn pool(&self, name: &NamespaceName) -> Option<Pool> {
        let view = self.view()?;
        let namespace = view.namespace(name).ok()??;
        Some(Pool {
            split: namespace.split.clone(),
            nodes: view.nodes(namespace).map(|node| node.view().into()).collect(),
        })
    }

    fn note_lookup(&self, name: &NamespaceName) {
        Registry::note_lookup(self, name);
    }

    fn standings(&self, name: &NamespaceName) -> Standings {
        self.view().and_then(|view| Some(view.standings(view.namespace(name).ok()??))).unwrap_or_default()
    }
}
