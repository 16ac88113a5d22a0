//! Finds the subscribers that an event concerns, so that a change costs the others nothing.
//!
//! The others stay asleep, however far the ring moves on. When one reads again, it learns here which revisions it may skip.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kenger_types::resource::KindName;
use kenger_types::{NamespaceName, Revision};
use tokio::sync::Notify;

use super::event::FeedEvent;
use super::filter::FeedFilter;

/// An event that a filter [wants](FeedEvent::is_wanted) has a topic in common with it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Everything,
    Namespace(NamespaceName),
    /// The resources of this kind that belong to the cluster.
    Kind(KindName),
    KeyPrefix(String),
}

impl Topic {
    fn of_filter(filter: &FeedFilter) -> Vec<Self> {
        if filter.is_all() {
            return vec![Self::Everything];
        }
        let namespaces = filter.selected().cloned().map(Self::Namespace);
        let kinds = filter.kinds().cloned().map(Self::Kind);
        namespaces
            .chain(kinds)
            .chain(filter.key_ranges().map(|range| Self::KeyPrefix(range.into())))
            .collect()
    }

    /// Leaves out the key prefixes, of which a batch has too many.
    fn of_event(event: &FeedEvent) -> impl Iterator<Item = Self> {
        let namespaces = event.changes.iter().map(|change| Self::Namespace(change.namespace().clone()));
        let resources = event.resources.iter().map(|effect| match effect.record().owner() {
            Some(ns) => Self::Namespace(ns.clone()),
            None => Self::Kind(effect.record().key.kind.clone()),
        });
        [Self::Everything].into_iter().chain(namespaces).chain(resources)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SubscriberId(u64);

#[derive(Debug)]
struct Subscriber {
    wake: Arc<Notify>,
    /// No event after this revision concerns it, up to `first_wanted`, or else up to [`Interests::dispatched`].
    quiet_since: Revision,
    first_wanted: Option<Revision>,
}

impl Subscriber {
    /// Returns what wakes it, unless that was returned since it has last read.
    fn mark(&mut self, revision: Revision) -> Option<Arc<Notify>> {
        let before = self.first_wanted;
        self.first_wanted = Some(before.map_or(revision, |before| before.min(revision)));
        before.is_none().then(|| Arc::clone(&self.wake))
    }
}

/// The maps are ordered, so that a simulation wakes its subscribers in the same order each time.
#[derive(Debug)]
pub(super) struct Interests {
    dispatched: Revision,
    next_id: u64,
    subscribers: BTreeMap<SubscriberId, Subscriber>,
    by_topic: BTreeSet<(Topic, SubscriberId)>,
}

impl Interests {
    pub(super) fn new(at: Revision) -> Self {
        Self { dispatched: at, next_id: 0, subscribers: BTreeMap::new(), by_topic: BTreeSet::new() }
    }

    /// Returns the revision up to which the subscribers are marked.
    pub(super) fn dispatched(&self) -> Revision {
        self.dispatched
    }

    pub(super) fn len(&self) -> usize {
        self.subscribers.len()
    }

    pub(super) fn add(&mut self, filter: &FeedFilter, wake: Arc<Notify>) -> SubscriberId {
        let id = SubscriberId(self.next_id);
        self.next_id += 1;
        self.subscribers.insert(id, Subscriber { wake, quiet_since: self.dispatched, first_wanted: None });
        self.by_topic.extend(Topic::of_filter(filter).into_iter().map(|topic| (topic, id)));
        id
    }

    pub(super) fn remove(&mut self, id: SubscriberId, filter: &FeedFilter) {
        self.subscribers.remove(&id);
        for topic in Topic::of_filter(filter) {
            self.by_topic.remove(&(topic, id));
        }
    }

    /// Marks the subscribers of the events after [`Interests::dispatched`]. Returns those to wake.
    pub(super) fn dispatch(&mut self, events: &[Arc<FeedEvent>]) -> Vec<Arc<Notify>> {
        let mut first_revisions = BTreeMap::new();
        for event in events {
            let prefixes =
                event.config.iter().flat_map(|effect| self.watched_prefixes(effect.record().key.as_str()));
            for topic in Topic::of_event(event).chain(prefixes) {
                first_revisions.entry(topic).or_insert(event.revision);
            }
            self.dispatched = event.revision;
        }

        let mut due = Vec::new();
        for (topic, revision) in first_revisions {
            for (_, id) in
                self.by_topic.range((topic.clone(), SubscriberId(0))..=(topic, SubscriberId(u64::MAX)))
            {
                due.extend(self.subscribers.get_mut(id).and_then(|subscriber| subscriber.mark(revision)));
            }
        }
        due
    }

    /// Returns the prefixes of a key that have subscribers.
    fn watched_prefixes(&self, key: &str) -> Vec<Topic> {
        let mut found = Vec::new();
        let mut longest = Some(key);
        // Whatever sorts between a prefix and the key starts with that prefix, so no longer one is skipped.
        while let Some(rest) = longest
            && let Some((topic @ Topic::KeyPrefix(before), _)) =
                self.by_topic.range(..=(Topic::KeyPrefix(rest.into()), SubscriberId(u64::MAX))).next_back()
        {
            let common = rest.bytes().zip(before.bytes()).take_while(|(ours, theirs)| ours == theirs).count();
            let is_prefix = common == before.len();
            found.extend(is_prefix.then(|| topic.clone()));
            longest = common.checked_sub(is_prefix.into()).map(|end| &rest[..rest.floor_char_boundary(end)]);
        }
        found
    }

    /// Continues after `newest`, when the events before it are unknown. Any of them may concern anyone.
    pub(super) fn restart(&mut self, newest: Revision) -> Vec<Arc<Notify>> {
        let unknown = std::mem::replace(&mut self.dispatched, newest).next();
        self.subscribers.values_mut().filter_map(|subscriber| subscriber.mark(unknown)).collect()
    }

    pub(super) fn all(&self) -> Vec<Arc<Notify>> {
        self.subscribers.values().map(|subscriber| Arc::clone(&subscriber.wake)).collect()
    }

    /// Moves a subscriber's cursor past the revisions that do not concern it. If it was marked, it was also woken.
    pub(super) fn skip(&mut self, id: SubscriberId, cursor: Revision) -> Revision {
        let Some(subscriber) = self.subscribers.get_mut(&id) else { return cursor };
        let quiet_since = std::mem::replace(&mut subscriber.quiet_since, self.dispatched);
        let quiet_until =
            subscriber.first_wanted.take().map_or(self.dispatched, |wanted| Revision(wanted.0 - 1));
        if cursor < quiet_since { cursor } else { cursor.max(quiet_until) }
    }
}
