//! Selects what a subscriber follows: namespaces and resources, or the configuration.

use std::collections::BTreeSet;
use std::sync::Arc;

use kenger_state::{NamespaceRecord, ResourceRecord, State};
use kenger_types::resource::{Kind, KindName, Resource, Spec};
use kenger_types::route::{self, Route};
use kenger_types::token::{KeyPrefix, ReadablePrefixes};
use kenger_types::{ConfigKey, FeedDigest, NamespaceName, Revision};

/// A set of namespaces, or the configuration. The empty set selects all namespaces.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct FeedFilter {
    namespaces: BTreeSet<NamespaceName>,
    kinds: BTreeSet<KindName>,
    secrets: RouteSecrets,
    is_config: bool,
    /// `None` selects the whole configuration.
    key_prefixes: Option<BTreeSet<KeyPrefix>>,
}

/// The routes whose password hashes and request headers a reader gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum RouteSecrets {
    #[default]
    None,
    /// Those to these namespaces.
    Of(BTreeSet<NamespaceName>),
    All,
}

impl RouteSecrets {
    /// `target` is the namespace of the route; a redirect has none.
    pub fn includes(&self, target: Option<&NamespaceName>) -> bool {
        match self {
            Self::None => false,
            Self::Of(namespaces) => target.is_some_and(|target| namespaces.contains(target)),
            Self::All => true,
        }
    }

    /// Returns a resource as the reader sees it.
    pub fn view(&self, record: &ResourceRecord) -> Resource {
        let mut view = record.view();
        if self.excludes(record)
            && let Some(spec) = route::without_secrets(&record.spec)
        {
            view.spec = spec;
        }
        view
    }

    fn excludes(&self, record: &ResourceRecord) -> bool {
        record.key.kind.as_str() == Route::NAME && !self.includes(record.reference())
    }
}

impl FeedFilter {
    pub fn all() -> Self {
        Self::default()
    }

    /// Selects these namespaces, or all if there are none.
    pub fn namespaces(namespaces: impl IntoIterator<Item = NamespaceName>) -> Self {
        Self { namespaces: namespaces.into_iter().collect(), ..Self::default() }
    }

    /// Selects the configuration, and no namespace.
    pub fn config() -> Self {
        Self { is_config: true, ..Self::default() }
    }

    /// Selects the configuration keys that these prefixes cover, and no namespace.
    pub fn config_keys(prefixes: impl IntoIterator<Item = KeyPrefix>) -> Self {
        Self { key_prefixes: Some(prefixes.into_iter().collect()), ..Self::config() }
    }

    /// Also selects the public resources of these kinds: those of the selected namespaces and of the cluster.
    #[must_use]
    pub fn with_kinds(self, kinds: impl IntoIterator<Item = KindName>) -> Self {
        Self { kinds: kinds.into_iter().collect(), ..self }
    }

    /// Also selects these secrets of the routes. Call it after [`FeedFilter::with_kinds`].
    #[must_use]
    pub fn with_secrets(self, secrets: RouteSecrets) -> Self {
        // Subscribers share their snapshots only if their filters are equal.
        if self.kinds.is_empty() { self } else { Self { secrets, ..self } }
    }

    pub fn is_config(&self) -> bool {
        self.is_config
    }

    /// Returns true if all namespaces are selected. Such a subscriber needs an event for each revision.
    pub(super) fn is_all(&self) -> bool {
        self.namespaces.is_empty() && !self.is_config
    }

    /// Returns the selected namespaces; nothing if all are selected.
    pub fn selected(&self) -> impl Iterator<Item = &NamespaceName> {
        self.namespaces.iter()
    }

    /// Returns the selected namespaces that exist, ordered by name.
    pub fn namespaces_in<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Arc<NamespaceRecord>> {
        let all = self.is_all().then(|| state.namespaces());
        all.into_iter().flatten().chain(self.selected().filter_map(|name| state.namespace(name)))
    }

    pub fn wants(&self, namespace: &NamespaceName) -> bool {
        self.is_all() || self.namespaces.contains(namespace)
    }

    pub fn wants_key(&self, key: &ConfigKey) -> bool {
        let covers = |prefix: &KeyPrefix| prefix.covers(key.as_str());
        self.is_config && self.key_prefixes.as_ref().is_none_or(|prefixes| prefixes.iter().any(covers))
    }

    /// Returns `None` unless only a part of the configuration is selected.
    pub fn key_prefixes(&self) -> Option<ReadablePrefixes> {
        Some(self.key_prefixes.as_ref()?.iter().cloned().collect())
    }

    pub fn wants_resource(&self, record: &ResourceRecord) -> bool {
        record.descriptor.visibility.is_in_feed()
            && self.kinds.contains(&record.key.kind)
            && record.owner().is_none_or(|ns| self.wants(ns))
    }

    /// Returns whether the resource refers to a namespace that is not selected.
    pub fn hides_spec(&self, record: &ResourceRecord) -> bool {
        record.reference().is_some_and(|ns| !self.wants(ns))
    }

    /// Returns whether the subscriber gets all of a wanted resource.
    pub(super) fn shows_whole(&self, record: &ResourceRecord) -> bool {
        !self.hides_spec(record) && self.closed_spec(record).is_none()
    }

    /// Returns a wanted resource as a list has it.
    ///
    /// A route to another namespace keeps only its name. If it were omitted, a gateway would send its requests to a less
    /// specific route, and so to the wrong service.
    pub fn view(&self, record: &ResourceRecord) -> Resource {
        let mut view = self.secrets.view(record);
        if self.hides_spec(record) {
            view.ns = None;
            view.spec = Spec::default();
        }
        view
    }

    /// Returns a wanted resource as the feed has it.
    ///
    /// Gateways serve requests by it, so a route without its secrets is closed. Its revision is 0: the digest then differs when
    /// a subscriber resumes with other rights, and the subscriber fetches a snapshot.
    pub fn feed_view(&self, record: &ResourceRecord) -> Resource {
        let Some(spec) = self.closed_spec(record) else { return self.view(record) };
        let mut view = record.view();
        view.spec = spec;
        view.mod_revision = Revision(0);
        view
    }

    /// Returns `None` unless the subscriber gets the route, but not its secrets.
    fn closed_spec(&self, record: &ResourceRecord) -> Option<Spec> {
        let lacks_secrets = self.secrets.excludes(record) && !self.hides_spec(record);
        lacks_secrets.then(|| route::closed_without_secrets(&record.spec))?
    }

    /// Returns the selected resources, ordered by kind and name.
    pub fn resources<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a ResourceRecord> {
        let records = self.kinds.iter().flat_map(|kind| state.resource_records(kind.as_str()));
        records.map(AsRef::as_ref).filter(|record| self.wants_resource(record))
    }

    /// Returns the digest of the selected resources; `None` if no kind is selected.
    pub fn resource_digest(&self, state: &State) -> Option<FeedDigest> {
        let parts = self.resources(state).map(|record| {
            let revision = self.closed_spec(record).map_or(record.mod_revision, |_| Revision(0));
            FeedDigest::of_resource(&record.key, revision)
        });
        (!self.kinds.is_empty()).then(|| parts.sum())
    }
}
