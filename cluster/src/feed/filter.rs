//! Selects what a subscriber follows: namespaces and resources, or the configuration.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use kenger_state::{ConfigRecord, NamespaceRecord, ResourceRecord, State};
use kenger_types::policy::Policy;
use kenger_types::resource::{Kind, KindName, PublicKind, Resource, ResourceKey, Scope, Spec};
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
    /// The keys that the subscriber may read. `None` for the whole configuration.
    key_prefixes: Option<BTreeSet<KeyPrefix>>,
    /// The starts of the selected keys. None of them starts with another.
    key_ranges: BTreeSet<String>,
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
        Self { is_config: true, key_ranges: [String::new()].into(), ..Self::default() }
    }

    /// Selects the configuration keys that these prefixes cover, and no namespace.
    pub fn config_keys(prefixes: impl IntoIterator<Item = KeyPrefix>) -> Self {
        let prefixes: BTreeSet<_> = prefixes.into_iter().collect();
        let key_ranges = outermost(prefixes.iter().map(KeyPrefix::as_str));
        Self { key_prefixes: Some(prefixes), key_ranges, ..Self::config() }
    }

    /// Selects only those of its keys that start with one of these texts.
    #[must_use]
    pub fn within<'a>(self, prefixes: impl IntoIterator<Item = &'a str>) -> Self {
        let mut common = Vec::new();
        for prefix in prefixes {
            common.extend(self.has_range_of(prefix).then_some(prefix));
            common.extend(self.key_ranges().filter(|range| range.starts_with(prefix)));
        }
        Self { key_ranges: outermost(common), ..self }
    }

    /// Also selects the public resources of these kinds: those of the selected namespaces and of the cluster.
    #[must_use]
    pub fn with_kinds(self, kinds: impl IntoIterator<Item = KindName>) -> Self {
        Self { kinds: kinds.into_iter().collect(), ..self }
    }

    /// Also selects the policies of its namespaces, which decide what lookups fall back to.
    #[must_use]
    pub fn for_lookups(self) -> Self {
        if self.is_config { self } else { self.with_kinds(Policy::NAME.parse()) }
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
        self.has_range_of(key.as_str())
            && (self.key_prefixes.is_none() || KeyPrefix::ALL.covers(key.as_str()))
    }

    fn has_range_of(&self, key: &str) -> bool {
        let mut before = self.key_ranges.range::<str, _>((Bound::Unbounded, Bound::Included(key)));
        before.next_back().is_some_and(|range| key.starts_with(range))
    }

    pub(super) fn key_ranges(&self) -> impl Iterator<Item = &str> {
        self.key_ranges.iter().map(String::as_str)
    }

    pub(super) fn kinds(&self) -> impl Iterator<Item = &KindName> {
        self.kinds.iter()
    }

    /// Returns the selected entries of the configuration, ordered by key.
    pub fn config_in<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Arc<ConfigRecord>> {
        let records = self.key_ranges().flat_map(|range| state.config_with_prefix(range));
        records.filter(|record| self.wants_key(&record.key))
    }

    /// Returns `None` unless the subscriber may read only a part of the configuration.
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
        let records = self.kinds.iter().flat_map(|kind| self.candidates(kind, state));
        records.map(AsRef::as_ref).filter(|record| self.wants_resource(record))
    }

    /// A resource that belongs to a namespace has its name, so that a few of them are found without a scan.
    fn candidates<'a>(
        &'a self,
        kind: &'a KindName,
        state: &'a State,
    ) -> impl Iterator<Item = &'a Arc<ResourceRecord>> {
        let is_by_name = !self.is_all()
            && PublicKind::find(kind.as_str()).is_ok_and(|kind| kind.descriptor.scope == Scope::Namespace);
        let named = self.selected().filter(move |_| is_by_name).filter_map(|ns| {
            state.resource_record(&ResourceKey { kind: kind.clone(), name: ns.as_str().parse().ok()? })
        });

        let all = (!is_by_name).then(|| state.resource_records(kind.as_str()));
        named.chain(all.into_iter().flatten())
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

/// Drops each prefix that starts with another one.
fn outermost<'a>(prefixes: impl IntoIterator<Item = &'a str>) -> BTreeSet<String> {
    let mut prefixes = Vec::from_iter(prefixes);
    prefixes.sort_unstable();
    prefixes.dedup_by(|later, kept| later.starts_with(*kept));
    prefixes.into_iter().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn narrowing_never_selects_an_unreadable_key() {
        let keys = ["a", "a.", "a.b", "a.b.c", "a.c", "ab", "api_tokens", "b.a", "键.值"];
        let prefixes = ["", "a", "a.", "a.b", "b", "键"];
        for readable in [vec!["*"], vec!["a.b", "a."], vec!["a.b.", "b.", "键."], vec![]] {
            let readable: Vec<KeyPrefix> = readable.iter().map(|prefix| prefix.parse().unwrap()).collect();
            for asked in prefixes.iter().flat_map(|one| prefixes.map(|other| [*one, other])) {
                let filter = FeedFilter::config_keys(readable.clone()).within(asked);
                for key in keys {
                    let is_wanted = readable.iter().any(|prefix| prefix.covers(key))
                        && asked.iter().any(|prefix| key.starts_with(prefix));
                    assert_eq!(
                        filter.wants_key(&key.parse().unwrap()),
                        is_wanted,
                        "{readable:?} {asked:?} {key}"
                    );
                }
            }
        }
        assert!(FeedFilter::config().within(["api"]).wants_key(&"api_tokens".parse().unwrap()));
    }
}
