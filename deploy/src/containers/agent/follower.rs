//! Keeps the [`View`] current. Events say which container to inspect, and a periodic list makes up for missed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use super::engine::{Engine, Event, Summary};
use super::names::{Clash, Directory};
use super::placement::Topology;
use super::view::{Defect, ImageSummary, Labelled, Unusable, View};
use crate::containers::container::{Container, short_id};
use crate::containers::context::Record;
use crate::containers::labels;

/// A missed event has an effect for at most this long.
const LIST_INTERVAL: Duration = Duration::from_secs(15);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// An engine that restarts with `live-restore` may create a new socket, which only a restart of this container mounts.
const REMOUNT_AFTER: Duration = Duration::from_secs(10);
const INSPECTIONS_MAX: usize = 8;
const QUEUE_MAX: usize = 64;

/// By image id. The containerd image store forgets the image of a running container when its tag is rebuilt.
pub(super) type Images = BTreeMap<String, ImageSummary>;

type List = Arc<[Summary]>;

enum News {
    List(Result<List, String>),
    Clashes(Vec<Clash>),
    Subscription(Result<(), String>),
    Event(Event),
}

/// `None` if the container no longer exists.
type Inspection = Result<Option<(Container, Result<Option<ImageSummary>, String>)>, String>;

#[derive(Default)]
struct Tracked {
    name: String,
    image_id: Option<String>,
    /// `None` makes the next list inspect the container.
    fingerprint: Option<u64>,
}

pub(super) struct Follower<'a> {
    engine: &'a Engine,
    topology: &'a Topology,
    images: Record<Images>,
    view: View,
    tracked: BTreeMap<String, Tracked>,
    /// The containers that wait for an inspection, and those that have one in flight.
    outdated: BTreeSet<String>,
    inspected: BTreeSet<String>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(engine: &'a Engine, topology: &'a Topology, images: Record<Images>) -> Self {
        Self {
            engine,
            topology,
            images,
            view: View::default(),
            tracked: BTreeMap::new(),
            outdated: BTreeSet::new(),
            inspected: BTreeSet::new(),
        }
    }

    /// Returns only if the process has to restart, with the reason.
    pub(super) async fn run(self, views: watch::Sender<View>) -> String {
        let engine = self.engine;
        let (sender, news) = mpsc::channel(QUEUE_MAX);
        let subscribed = Notify::new();
        let (list_sender, lists) = watch::channel(List::default());
        tokio::select! {
            error = read_events(engine, &sender, &subscribed) => error,
            never = read_lists(engine, &sender, &subscribed, &list_sender) => match never {},
            never = find_clashes(engine, self.topology, &sender, lists) => match never {},
            never = self.apply(news, views) => match never {},
        }
    }

    /// The inspection of a container that is stuck delays no other container.
    async fn apply(mut self, mut news: mpsc::Receiver<News>, views: watch::Sender<View>) -> Infallible {
        let mut inspections = FuturesUnordered::new();
        let mut is_listed = false;
        loop {
            tokio::select! {
                news = news.recv() => match news {
                    Some(News::List(Ok(list))) => {
                        is_listed = true;
                        self.note_list(&list);
                    }
                    Some(News::List(Err(error))) => self.view.list_error = Some(error),
                    Some(News::Clashes(clashes)) => self.view.clashes = clashes.into(),
                    Some(News::Subscription(result)) => self.view.events_error = result.err(),
                    Some(News::Event(event)) => self.note_event(&event),
                    None => std::future::pending().await,
                },
                Some((id, inspection)) = inspections.next() => self.note_inspection(id, inspection),
            }

            while inspections.len() < INSPECTIONS_MAX
                && let Some(id) = self.outdated.difference(&self.inspected).next().cloned()
            {
                self.outdated.remove(&id);
                self.inspected.insert(id.clone());
                let known_image = self.image_of(&id).cloned();
                inspections.push(inspect(self.engine, id, known_image));
            }
            self.view.is_complete |= is_listed && inspections.is_empty();
            views.send_replace(self.view.clone());
        }
    }

    fn note_list(&mut self, list: &[Summary]) {
        self.view.list_error = None;
        // A list can be older than an event, so only an inspection shows that a container is gone.
        let mut unlisted = BTreeSet::from_iter(self.tracked.keys().cloned());
        for summary in list.iter().filter(|summary| summary.labels.keys().any(|key| labels::is_ours(key))) {
            let id = short_id(&summary.id);
            unlisted.remove(id);

            let tracked = self.tracked.entry(id.to_owned()).or_default();
            let fingerprint = summary.fingerprint();
            if tracked.fingerprint.replace(fingerprint) != Some(fingerprint) {
                summary
                    .names
                    .first()
                    .map_or(id, |name| name.trim_start_matches('/'))
                    .clone_into(&mut tracked.name);
                self.outdated.insert(id.to_owned());
            }
        }
        self.outdated.extend(unlisted);
    }

    fn note_event(&mut self, event: &Event) {
        let id = short_id(event.container_id());
        let attributes = event.attributes();
        if !self.tracked.contains_key(id) && !attributes.keys().any(|key| labels::is_ours(key)) {
            return;
        }

        let new =
            || Tracked { name: attributes.get("name").cloned().unwrap_or_default(), ..Tracked::default() };
        self.tracked.entry(id.to_owned()).or_insert_with(new).fingerprint = None;
        self.outdated.insert(id.to_owned());

        let Some(container) = self.view.containers.get_mut(id).map(Arc::make_mut) else { return };
        match (event.action.as_str(), attributes.get("signal")) {
            ("kill", Some(signal)) => container.note_signal(signal),
            ("die", _) => container.is_running = false,
            ("start", _) => container.stops_by = None,
            _ => {}
        }
    }

    fn note_inspection(&mut self, id: String, inspection: Inspection) {
        self.inspected.remove(&id);
        // An event has overtaken it.
        if self.outdated.contains(&id) {
            return;
        }

        self.view.unusable.remove(&id);
        let (container, image) = match inspection {
            Ok(Some(found)) => found,
            Ok(None) => {
                self.tracked.remove(&id);
                self.view.containers.remove(&id);
                return;
            }
            Err(error) => return self.note_defect(id, Defect::Unreadable(error)),
        };
        // `docker compose run` copies the labels of its service.
        if container.compose_label("oneoff") == Some("True") {
            return;
        }

        let before = self.view.containers.remove(&id);
        self.tracked.entry(id.clone()).or_default().image_id = Some(container.image.clone());
        let image = self.remember(&container.image, image).map_err(Defect::Unreadable);
        match image.and_then(|image| Labelled::new(&container, &image, self.topology).map_err(Defect::Label))
        {
            Ok(Some(mut labelled)) => {
                labelled.stops_by =
                    before.filter(|before| before.run == labelled.run).and_then(|before| before.stops_by);
                self.view.containers.insert(id, Arc::new(labelled));
            }
            _ if !container.is_running() => {}
            Ok(None) => {
                tracing::info!(container = container.name(), "ignoring labels that come from the image");
            }
            Err(defect) => self.note_defect(id, defect),
        }
    }

    fn note_defect(&mut self, id: String, defect: Defect) {
        let tracked = self.tracked.entry(id.clone()).or_default();
        if matches!(defect, Defect::Unreadable(_)) {
            tracked.fingerprint = None;
        }
        if !self.view.containers.contains_key(&id) {
            self.view.unusable.insert(id, Unusable { name: tracked.name.clone(), defect });
        }
    }

    fn image_of(&self, container_id: &str) -> Option<&ImageSummary> {
        self.images.get().get(self.tracked.get(container_id)?.image_id.as_ref()?)
    }

    /// Returns the recorded image, or records the one that was read.
    fn remember(
        &mut self,
        id: &str,
        read: Result<Option<ImageSummary>, String>,
    ) -> Result<ImageSummary, String> {
        if let Some(known) = self.images.get().get(id) {
            return Ok(known.clone());
        }

        let image = read?.ok_or("its image no longer exists, so the origin of its labels is unknown")?;
        let mut images = self.images.get().clone();
        if self.view.is_complete {
            images.retain(|id, _| self.tracked.values().any(|tracked| tracked.image_id.as_ref() == Some(id)));
        }
        images.insert(id.to_owned(), image.clone());
        if let Err(error) = self.images.set(images) {
            tracing::warn!("{}", error.describe().0);
        }
        Ok(image)
    }
}

/// A known image is not read again: it cannot change, and the containerd image store sums its size each time.
async fn inspect(engine: &Engine, id: String, known_image: Option<ImageSummary>) -> (String, Inspection) {
    let read = async {
        let Some(container) = engine.container(&id).await? else { return Ok(None) };
        let image = match known_image {
            Some(image) => Ok(Some(image)),
            None => engine.image(&container.image).await.map(|image| image.map(ImageSummary::from)),
        };
        Ok(Some((container, image)))
    };
    let inspection = read.await;
    (id, inspection)
}

async fn read_events(engine: &Engine, news: &mpsc::Sender<News>, subscribed: &Notify) -> String {
    let mut lost_at = None::<Instant>;
    // The receiver lives as long as this function runs.
    let send = async |item| drop(news.send(item).await);
    loop {
        match engine.subscribe().await {
            Ok(mut events) => {
                subscribed.notify_one();
                send(News::Subscription(Ok(()))).await;
                while let Some(event) = events.next().await {
                    send(News::Event(event)).await;
                }
                lost_at = Some(Instant::now());
            }
            Err(error) if engine.is_socket && lost_at.is_some_and(|at| at.elapsed() >= REMOUNT_AFTER) => {
                return error;
            }
            Err(error) => send(News::Subscription(Err(error))).await,
        }
        sleep(RECONNECT_DELAY).await;
    }
}

/// Also lists after each subscription, for the events before it.
async fn read_lists(
    engine: &Engine,
    news: &mpsc::Sender<News>,
    subscribed: &Notify,
    lists: &watch::Sender<List>,
) -> Infallible {
    loop {
        let list = engine.containers().await.map(List::from);
        if let Ok(list) = &list {
            lists.send_replace(Arc::clone(list));
        }
        let _ = news.send(News::List(list)).await;
        let _ = timeout(LIST_INTERVAL, subscribed.notified()).await;
    }
}

/// Runs apart from the lists, so that an unlabelled container that is stuck delays no node.
async fn find_clashes(
    engine: &Engine,
    topology: &Topology,
    news: &mpsc::Sender<News>,
    mut lists: watch::Receiver<List>,
) -> Infallible {
    let mut directory = Directory::default();
    while lists.changed().await.is_ok() {
        let list = Arc::clone(&lists.borrow_and_update());
        directory.update(engine, &list).await;
        let _ = news.send(News::Clashes(directory.clashes(&topology.networks))).await;
    }
    std::future::pending().await
}
