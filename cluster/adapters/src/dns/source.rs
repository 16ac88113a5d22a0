//! Where the name server gets its nodes from.

use std::sync::Arc;

use kenger_api::adapter::Registry;
use kenger_types::{NamespaceName, Node, Revision, ServiceVersion, Split};

/// A copy of the registry. It must keep its last state while the cluster has no leader.
pub trait Source: Send + Sync + 'static {
    /// Returns `None` while the state is unknown.
    fn revision(&self) -> Option<Revision>;

    fn names(&self) -> Vec<NamespaceName>;

    fn pool(&self, name: &NamespaceName) -> Option<Pool>;

    /// Returns the versions of a namespace that rollouts have rejected.
    fn rejected_versions(&self, _name: &NamespaceName) -> Vec<ServiceVersion> {
        Vec::new()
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

    fn rejected_versions(&self, name: &NamespaceName) -> Vec<ServiceVersion> {
        let extension = self.view().and_then(|view| Some(view.namespace(name).ok()??.extension()));
        extension.unwrap_or_default().rejected_versions
    }
}
