//! Events of the feed.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use bytes::Bytes;
use kenger_state::{Applied, ConfigEffect, ConfigRecord, ResourceEffect, State};
use kenger_types::feed::{self, Change, NamespaceExtension, NamespaceExtensions};
use kenger_types::policy::Policy;
use kenger_types::resource::Kind;
use kenger_types::{NamespaceName, Node, NodeId, Revision, Split};

use super::filter::FeedFilter;

/// Estimate for an encoded change without the texts in it: field names, numbers and times.
const ENCODED_CHANGE_BYTES: usize = 400;
/// The same for a share or a rule of a split.
const ENCODED_SHARE_BYTES: usize = 60;

/// All changes of one revision. A revision that changes the configuration changes nothing else.
#[derive(Debug)]
pub struct FeedEvent {
    pub revision: Revision,
    /// Subscribers apply the changes in this order.
    pub changes: Vec<Change>,
    pub config: Vec<ConfigEffect>,
    /// Only those of public kinds.
    pub resources: Vec<ResourceEffect>,
    /// Completes the namespaces in `changes`.
    pub namespace_extensions: NamespaceExtensions,
    /// Those of the nodes in `changes` that are static.
    pub static_nodes: BTreeSet<NodeId>,
    encoded: OnceLock<Bytes>,
}

impl FeedEvent {
    /// Returns the namespaces whose lookups may have changed. See [`FeedFilter::for_lookups`](super::FeedFilter::for_lookups).
    pub fn changed_lookups(&self) -> impl Iterator<Item = &NamespaceName> {
        let records = self.resources.iter().map(ResourceEffect::record);
        let policies = records.filter(|record| record.key.kind.as_str() == Policy::NAME);
        self.changes.iter().map(Change::namespace).chain(policies.filter_map(|policy| policy.owner()))
    }

    pub fn new(revision: Revision, changes: Vec<Change>, config: Vec<ConfigEffect>) -> Self {
        Self {
            revision,
            changes,
            config,
            resources: Vec::new(),
            namespace_extensions: NamespaceExtensions::new(),
            static_nodes: BTreeSet::new(),
            encoded: OnceLock::new(),
        }
    }

    /// Returns the event of a command. `state` is the state after it.
    pub(super) fn of(applied: Applied, state: &State) -> Self {
        let Applied { revision, changes, config, mut resources, .. } = applied;
        resources.retain(|effect| effect.record().descriptor.visibility.is_in_feed());

        let changed = changes.iter().filter_map(|change| match change {
            Change::NamespacePut { namespace } => state.namespace_by_id(namespace.id),
            _ => None,
        });
        let namespace_extensions = feed::namespace_extensions(
            changed.map(|namespace| (namespace.name.clone(), namespace.extension())),
        );

        let put = changes.iter().filter_map(|change| match change {
            Change::NodePut { node, .. } => state.node_by_id(node.id),
            _ => None,
        });
        let static_nodes = put.filter(|node| node.is_static).map(|node| node.id).collect();
        Self { resources, namespace_extensions, static_nodes, ..Self::new(revision, changes, config) }
    }

    /// Returns the encoded event. The first call encodes it with `encode`; all subscribers that want all of its
    /// changes (see [`FeedEvent::is_wanted_whole`]) share the result.
    pub fn encoded(&self, encode: impl FnOnce(&FeedEvent) -> Bytes) -> Bytes {
        self.encoded.get_or_init(|| encode(self)).clone()
    }

    /// Returns whether the filter selects all changes.
    pub fn is_wanted_whole(&self, filter: &FeedFilter) -> bool {
        self.config.is_empty() != filter.is_config()
            && self.config.iter().all(|effect| filter.wants_key(&effect.record().key))
            && self.changes.iter().all(|change| filter.wants(change.namespace()))
            && self.resources.iter().all(|effect| filter.wants_resource(effect.record()))
            && self.resources.iter().all(|effect| filter.shows_whole(effect.record()))
    }

    /// Returns whether the subscriber needs the event. Subscribers to all namespaces check that no revision is missing,
    /// so they need every event.
    pub fn is_wanted(&self, filter: &FeedFilter) -> bool {
        filter.is_all()
            || self.config.iter().any(|effect| filter.wants_key(&effect.record().key))
            || self.changes.iter().any(|change| filter.wants(change.namespace()))
            || self.resources.iter().any(|effect| filter.wants_resource(effect.record()))
    }

    /// Estimates the memory that the event and its encoding need.
    pub(super) fn estimated_bytes(&self) -> usize {
        let config: usize = self.config.iter().map(config_bytes).sum();
        let extensions: usize = self.namespace_extensions.values().map(extension_bytes).sum();
        let resources: usize = self.resources.iter().map(resource_bytes).sum();
        let changes: usize = self.changes.iter().map(estimated_bytes_of).sum();
        size_of::<Self>() + config + extensions + resources + changes
    }
}

fn estimated_bytes_of(change: &Change) -> usize {
    let texts = match change {
        Change::NamespacePut { namespace } => {
            namespace.name.as_str().len()
                + namespace.description.as_str().len()
                + namespace.health_path.as_str().len()
                + namespace.split.as_deref().map_or(0, split_bytes)
        }
        Change::NamespaceDeleted { name, .. } => name.as_str().len(),
        Change::NodePut { node, .. } => text_bytes(node),
        Change::NodeDeleted { ns, host, .. } => ns.as_str().len() + host.as_str().len(),
    };
    size_of::<Change>() + ENCODED_CHANGE_BYTES + texts
}

fn config_bytes(effect: &ConfigEffect) -> usize {
    let ConfigRecord { key, value, description, .. } = &**effect.record();
    ENCODED_CHANGE_BYTES + 2 * ConfigRecord::bytes_of(key, value, description)
}

fn resource_bytes(effect: &ResourceEffect) -> usize {
    let records = effect.before().into_iter().chain(effect.after());
    records
        .map(|record| ENCODED_CHANGE_BYTES + 2 * (record.key.name.as_str().len() + record.spec.json().len()))
        .sum()
}

fn extension_bytes(extension: &NamespaceExtension) -> usize {
    let options = &extension.rollout_options;
    let texts: usize = options.flags().iter().chain(&options.accepted).map(String::len).sum();
    let versions: usize = extension.rejected_versions.iter().map(|version| version.as_str().len()).sum();
    ENCODED_CHANGE_BYTES + 2 * (texts + versions)
}

fn split_bytes(split: &Split) -> usize {
    let shares = split.shares.iter().map(|(version, _)| version.as_str().len());
    let rules = split.rules.iter().map(|rule| rule.value.as_str().len() + rule.version.as_str().len());
    shares.chain(rules).map(|text| text + ENCODED_SHARE_BYTES).sum()
}

/// Counts the texts once, for the encoding: in memory the event shares them with the state.
fn text_bytes(node: &Node) -> usize {
    let metadata: usize =
        node.metadata.iter().map(|(key, value)| key.len() + value.len() + "\"\":\"\",".len()).sum();
    node.ns.as_str().len()
        + node.host.as_str().len()
        + node.health_path.as_ref().map_or(0, |path| path.as_str().len())
        + node.zone.as_ref().map_or(0, |zone| zone.as_str().len())
        + metadata
}
