//! Finds the targets of a service name, and caches them until the next revision.

use std::collections::HashMap;
use std::sync::Arc;

use kenger_api::adapter::Candidate;
use kenger_types::{Host, NamespaceName, Node, NodeStatus, Port, Revision, Weight};

use super::source::{Pool, Source};
use crate::instance::effective_weights;

/// Clients choose the names, also unknown ones. A full cache is emptied.
const CACHE_MAX_NAMES: usize = 16_384;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) host: Host,
    pub(super) port: Port,
    /// Scaled so that the heaviest has the largest value: HAProxy reads only the upper byte.
    pub(super) weight: u16,
}

struct Found {
    targets: Arc<[Target]>,
    /// The namespace whose split they follow. `None` if the client has named a version.
    ns: Option<NamespaceName>,
}

pub(super) struct Directory {
    source: Arc<dyn Source>,
    revision: Option<Revision>,
    targets: HashMap<String, Option<Found>>,
    /// All namespaces by their names in lower case. Built for the first query that needs it.
    lower_case: Option<HashMap<String, NamespaceName>>,
}

impl Directory {
    pub(super) fn new(source: Arc<dyn Source>) -> Self {
        Self { source, revision: None, targets: HashMap::new(), lower_case: None }
    }

    /// Returns the current revision, and forgets what is older.
    pub(super) fn refresh(&mut self) -> Option<Revision> {
        let revision = self.source.revision();
        if revision != self.revision || self.targets.len() >= CACHE_MAX_NAMES {
            self.revision = revision;
            self.targets.clear();
            self.lower_case = None;
        }
        revision
    }

    /// `name` is `NAMESPACE` or `VERSION.NAMESPACE`, in lower case. Returns `None` if there is no such namespace or version.
    pub(super) fn find(&mut self, name: &str) -> Option<Arc<[Target]>> {
        if !self.targets.contains_key(name) {
            let found = self.resolve(name);
            self.targets.insert(name.to_owned(), found);
        }

        let Found { targets, ns } = self.targets.get(name)?.as_ref()?;
        ns.iter().for_each(|ns| self.source.note_lookup(ns));
        Some(Arc::clone(targets))
    }

    /// Both parts of a name may contain dots. The longest namespace wins.
    fn resolve(&mut self, name: &str) -> Option<Found> {
        if let Some(pool) = self.pool(name) {
            let ns = pool.nodes.first().map(|node| node.ns.clone());
            return Some(Found { targets: targets(&self.without_withheld(pool)), ns });
        }

        let mut dots = name.match_indices('.');
        let targets = dots.find_map(|(dot, _)| of_version(self.pool(&name[dot + 1..])?, &name[..dot]))?;
        Some(Found { targets, ns: None })
    }

    /// Keeps the versions that have a share or are a fallback.
    fn without_withheld(&self, mut pool: Pool) -> Pool {
        let standings = pool.nodes.first().map(|node| self.source.standings(&node.ns)).unwrap_or_default();
        pool.nodes.retain(|node| standings.of(candidate(node).version).may_serve());
        pool
    }

    fn pool(&mut self, name: &str) -> Option<Pool> {
        self.source.pool(&name.parse().ok()?).or_else(|| {
            let by_lower_case = |name: NamespaceName| (name.as_str().to_ascii_lowercase(), name);
            let names = self
                .lower_case
                .get_or_insert_with(|| self.source.names().into_iter().map(by_lower_case).collect());
            self.source.pool(names.get(name)?)
        })
    }
}

/// A client that names a version gets it, whatever its share is.
fn of_version(Pool { mut nodes, .. }: Pool, version: &str) -> Option<Arc<[Target]>> {
    nodes.retain(|node| node.metadata.version().is_some_and(|own| own.eq_ignore_ascii_case(version)));
    (!nodes.is_empty()).then(|| targets(&Pool { split: None, nodes }))
}

fn targets(Pool { split, nodes }: &Pool) -> Arc<[Target]> {
    let candidates: Vec<_> = nodes.iter().map(|node| candidate(node)).collect();
    let weights = effective_weights(split.as_deref(), &candidates);
    let heaviest = weights.iter().map(|weight| u32::from(weight.get())).max().unwrap_or_default();

    let serving = nodes.iter().zip(weights).filter(|(_, weight)| *weight > Weight::ZERO);
    let target = |(node, weight): (&Arc<Node>, Weight)| Target {
        host: node.host.clone(),
        port: node.port,
        weight: u16::try_from(u32::from(weight.get()) * u32::from(u16::MAX) / heaviest).unwrap_or(u16::MAX),
    };
    serving.map(target).collect()
}

fn candidate(node: &Node) -> Candidate<'_> {
    Candidate {
        id: node.id,
        version: node.metadata.version().unwrap_or_default(),
        weight: node.weight,
        is_online: node.status == NodeStatus::Online,
        is_unhealthy: node.unhealthy,
    }
}
