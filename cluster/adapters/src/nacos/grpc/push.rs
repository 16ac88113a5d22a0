//! Follows the member's feed, and pushes each change to its subscribers.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use kenger_api::adapter::{Registry, View};
use kenger_cluster::{FeedFilter, FeedItem};
use kenger_types::{ConfigKey, NamespaceName};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::wire::Encoded;
use crate::nacos::clock::Clock;
use crate::nacos::config::{ConfigName, Hashes};
use crate::nacos::service::{Selection, Service, ServiceInfo};

/// Minimum time between two rounds of pushes. Changes are gathered meanwhile.
const GATHER: Duration = Duration::from_millis(50);
/// A push waits until the client's calls have been over for this long: Python's binding of the Rust client hangs if one overtakes
/// the response to the call that has caused it.
const QUIET: Duration = Duration::from_millis(40);
/// A client that never pauses gets its pushes after this time.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// Subscribers are noted as direct callers this often, well before the member forgets them.
const NOTE_INTERVAL: Duration = Duration::from_secs(120);

/// What a client has subscribed to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Subscription {
    Service { service: Service, selection: Selection },
    Config { name: ConfigName, key: ConfigKey },
}

/// The part of the state that a subscription depends on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Topic {
    Namespace(NamespaceName),
    Config(ConfigKey),
}

impl Subscription {
    pub(super) fn topic(&self) -> Topic {
        match self {
            Self::Service { service, .. } => Topic::Namespace(service.ns.clone()),
            Self::Config { key, .. } => Topic::Config(key.clone()),
        }
    }

    fn notification(&self, view: &View, now_ms: u64) -> Option<Encoded> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Notification<'a> {
            namespace: &'a str,
            group_name: &'a str,
            service_name: &'a str,
            service_info: ServiceInfo,
        }

        Some(match self {
            Self::Config { name, .. } => Encoded::push("ConfigChangeNotifyRequest", "config", name),
            Self::Service { service, selection } => {
                let service_info = service.info(view, selection, now_ms).ok()?;
                let Service { tenant, group, name, .. } = service;
                let fields =
                    Notification { namespace: tenant, group_name: group, service_name: name, service_info };
                Encoded::push("NotifySubscriberRequest", "naming", &fields)
            }
        })
    }
}

/// The messages that wait for one client: at most the latest of each subscription, and one about the connection.
#[derive(Default)]
pub(super) struct Outbox {
    waiting: Mutex<BTreeMap<Option<Arc<Subscription>>, Encoded>>,
    filled: Notify,
    calls: Mutex<Calls>,
}

#[derive(Default)]
struct Calls {
    in_flight: usize,
    last_ended_at: Option<Instant>,
}

/// Holds back a client's pushes until it is dropped.
pub(super) struct Hold<'a>(&'a Outbox);

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        let mut calls = self.0.calls.lock();
        calls.in_flight -= 1;
        calls.last_ended_at = Some(Instant::now());
    }
}

impl Outbox {
    pub(super) fn hold(&self) -> Hold<'_> {
        self.calls.lock().in_flight += 1;
        Hold(self)
    }

    pub(super) fn put(&self, subscription: Option<Arc<Subscription>>, message: Encoded) {
        self.waiting.lock().insert(subscription, message);
        self.filled.notify_one();
    }

    /// Takes all messages, so that a busy service cannot delay the others.
    pub(super) async fn take(&self) -> Vec<Encoded> {
        while self.waiting.lock().is_empty() {
            self.filled.notified().await;
        }
        let deadline = Instant::now() + HOLD_MAX;
        while let Some(until) = self.held_until().filter(|_| Instant::now() < deadline) {
            sleep_until(until).await;
        }
        std::mem::take(&mut *self.waiting.lock()).into_values().collect()
    }

    fn held_until(&self) -> Option<Instant> {
        let now = Instant::now();
        let calls = self.calls.lock();
        let ended_at = if calls.in_flight > 0 { now } else { calls.last_ended_at? };
        Some(ended_at + QUIET).filter(|until| *until > now)
    }
}

/// Outboxes by the number of their connection.
type Outboxes = HashMap<u128, Arc<Outbox>>;
/// The [other namespaces](Service::dependencies) of each topic, as of its last push.
type Dependencies = HashMap<Topic, HashSet<Topic>>;

pub(super) struct Subscribers {
    pub(super) clock: Clock,
    pub(super) hashes: Hashes,
    by_topic: Mutex<HashMap<Topic, HashMap<Arc<Subscription>, Outboxes>>>,
    changed: Mutex<HashSet<Topic>>,
    /// The connections that get a push although nothing has changed.
    requested: Mutex<HashMap<Topic, HashSet<u128>>>,
    has_changes: Notify,
}

impl Subscribers {
    pub(super) fn new(registry: Registry) -> Self {
        Self {
            clock: Clock::new(registry),
            hashes: Hashes::default(),
            by_topic: Mutex::default(),
            changed: Mutex::default(),
            requested: Mutex::default(),
            has_changes: Notify::new(),
        }
    }

    /// Pushes a service's list to one of its subscribers.
    pub(super) fn request(&self, subscription: &Subscription, connection: u128) {
        if matches!(subscription, Subscription::Service { .. }) {
            self.requested.lock().entry(subscription.topic()).or_default().insert(connection);
            self.has_changes.notify_one();
        }
    }

    pub(super) fn add(&self, subscription: &Arc<Subscription>, connection: u128, outbox: &Arc<Outbox>) {
        let mut by_topic = self.by_topic.lock();
        let outboxes =
            by_topic.entry(subscription.topic()).or_default().entry(Arc::clone(subscription)).or_default();
        outboxes.insert(connection, Arc::clone(outbox));
    }

    pub(super) fn remove(&self, subscription: &Subscription, connection: u128) {
        let topic = subscription.topic();
        let mut by_topic = self.by_topic.lock();
        let Some(subscriptions) = by_topic.get_mut(&topic) else { return };
        if let Some(outboxes) = subscriptions.get_mut(subscription) {
            outboxes.remove(&connection);
            if outboxes.is_empty() {
                subscriptions.remove(subscription);
            }
        }
        if subscriptions.is_empty() {
            by_topic.remove(&topic);
        }
    }

    /// Never returns.
    pub(super) async fn follow(self: Arc<Self>, registry: Registry) {
        let push = async {
            let mut dependencies = Dependencies::new();
            let mut next_round = Instant::now();
            loop {
                self.has_changes.notified().await;
                sleep_until(next_round).await;
                next_round = Instant::now() + GATHER;

                let mut changed = std::mem::take(&mut *self.changed.lock());
                let requested = std::mem::take(&mut *self.requested.lock());
                let now_ms = self.clock.now_ms().await;
                let Some(view) = registry.view() else { continue };

                let indirect: Vec<_> =
                    dependencies.extract_if(|_, sources| !sources.is_disjoint(&changed)).collect();
                changed.extend(indirect.into_iter().map(|(topic, _)| topic));
                for topic in &changed {
                    self.push(topic, None, &view, now_ms, &mut dependencies).await;
                }
                for (topic, connections) in &requested {
                    self.push(topic, Some(connections), &view, now_ms, &mut dependencies).await;
                }
            }
        };
        tokio::join!(
            push,
            self.note_callers(&registry),
            self.collect(&registry, FeedFilter::all().for_lookups()),
            self.collect(&registry, FeedFilter::config())
        );
    }

    /// A subscriber keeps calling a service without another lookup.
    async fn note_callers(&self, registry: &Registry) {
        loop {
            sleep(NOTE_INTERVAL).await;
            let subscriptions: Vec<_> =
                self.by_topic.lock().values().flat_map(HashMap::keys).cloned().collect();
            let Some(view) = registry.view() else { continue };
            for subscription in subscriptions {
                if let Subscription::Service { service, .. } = &*subscription {
                    service.called_namespaces(&view).for_each(|ns| registry.note_lookup(&ns));
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    async fn push(
        &self,
        topic: &Topic,
        only: Option<&HashSet<u128>>,
        view: &View,
        now_ms: u64,
        dependencies: &mut Dependencies,
    ) {
        let subscriptions = self.by_topic.lock().get(topic).cloned().unwrap_or_default();
        dependencies.remove(topic);
        for (subscription, mut outboxes) in subscriptions {
            if let Subscription::Service { service, .. } = &*subscription {
                for ns in service.dependencies(view) {
                    dependencies.entry(topic.clone()).or_default().insert(Topic::Namespace(ns));
                }
            }

            outboxes.retain(|connection, _| only.is_none_or(|only| only.contains(connection)));
            let Some(message) = subscription.notification(view, now_ms) else { continue };
            outboxes.values().for_each(|outbox| outbox.put(Some(Arc::clone(&subscription)), message.clone()));
            tokio::task::yield_now().await;
        }
    }

    /// Notes the topics that change. When the feed has a gap, all may have.
    async fn collect(&self, registry: &Registry, filter: FeedFilter) {
        loop {
            if let Some(revision) = registry.view().map(|view| view.revision()) {
                let mut feed = registry.subscribe(revision, filter.clone());
                let all: Vec<_> = self.by_topic.lock().keys().cloned().collect();
                self.mark(all);

                loop {
                    match feed.next().await {
                        Ok(FeedItem::Event(event)) => {
                            let namespaces = event.changed_lookups().cloned().map(Topic::Namespace);
                            let key =
                                event.config.iter().map(|effect| Topic::Config(effect.record().key.clone()));
                            self.mark(namespaces.chain(key));
                        }
                        Ok(FeedItem::UpToDate(_)) => {}
                        Ok(FeedItem::Snapshot(_)) | Err(_) => break,
                    }
                }
            }
            sleep(GATHER).await;
        }
    }

    fn mark(&self, topics: impl IntoIterator<Item = Topic>) {
        self.changed.lock().extend(topics);
        self.has_changes.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_push_follows_the_calls_in_flight_but_not_for_ever() {
        let outbox = Outbox::default();
        let put = || outbox.put(None, Encoded::new("Push", &()));

        let call = outbox.hold();
        put();
        assert!(timeout(HOLD_MAX / 2, outbox.take()).await.is_err());
        drop(call);
        let ended_at = Instant::now();
        assert_eq!((outbox.take().await.len(), ended_at.elapsed()), (1, QUIET));

        let _endless = outbox.hold();
        put();
        assert!(timeout(HOLD_MAX + QUIET, outbox.take()).await.is_ok());
    }
}
