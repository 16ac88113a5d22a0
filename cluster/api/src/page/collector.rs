//! Gathers the figures that all viewers share: the reports of the gateways, the status of the members and the last changes.
//!
//! Without a viewer, this happens every ten seconds, so that a new page already shows the last 15 minutes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use kenger_cluster::{FeedEnd, FeedEvent, FeedFilter, FeedItem, Subscription, certificates};
use kenger_page::{Figures, History, INTERVAL_SECONDS, PastChange};
use kenger_types::traffic::{LastReports, Rates};
use tokio::time::{Instant, timeout};

use crate::api::Api;

/// The time between two measurements without a viewer, and between two points of the graphs.
const INTERVAL: Duration = Duration::from_secs(INTERVAL_SECONDS as u64);
/// The time between two measurements with viewers.
const WATCHED_INTERVAL: Duration = Duration::from_secs(2);
/// Viewers see a change after this time, together with others that follow it.
const CHANGES_GATHER: Duration = Duration::from_millis(500);
/// The leader may take this long to answer. Without it, the page still shows what this member knows.
const ANSWER_MAX: Duration = Duration::from_secs(1);
const CHANGES_MAX: usize = 500;
/// A single revision can change thousands of nodes.
const CHANGES_OF_REVISION_MAX: usize = 20;

/// Collects until it is dropped.
pub(crate) async fn collect(api: Api) {
    api.member().wait_for_first_revision().await;
    let (last, last_of_graph, started) = (LastReports::default(), LastReports::default(), Instant::now());
    let figures = Figures::default();
    Collector { api, started, figures, last, last_of_graph, point_due: started }.run().await;
}

struct Collector {
    api: Api,
    started: Instant,
    figures: Figures,
    last: LastReports,
    last_of_graph: LastReports,
    /// The time of the next point of the graphs.
    point_due: Instant,
}

impl Collector {
    async fn run(&mut self) {
        let api = self.api.clone();
        let (latest, mut leadership) = (api.latest_figures(), api.member().leadership_changes());
        let mut feed = self.subscribe();
        let (mut measured_at, mut measure_at, mut publish_at) = (self.started, self.started, self.started);
        loop {
            tokio::select! {
                item = feed.next() => match item {
                    Ok(FeedItem::Event(event)) => {
                        self.record(&event);
                        if latest.has_viewers() {
                            publish_at = publish_at.min(Instant::now() + CHANGES_GATHER);
                        }
                    }
                    Ok(_) => {}
                    Err(FeedEnd::Stopping) => return,
                    Err(_) => feed = self.subscribe(),
                },
                () = tokio::time::sleep_until(publish_at) => {
                    if Instant::now() >= measure_at {
                        self.measure().await;
                        self.list_certificates();
                        measured_at = Instant::now();
                        measure_at = measured_at + if latest.has_viewers() { WATCHED_INTERVAL } else { INTERVAL };
                    }
                    latest.set(Arc::new(self.figures.clone()));
                    publish_at = measure_at;
                }
                () = latest.wanted() => {
                    let is_new = self.figures.cluster.is_none();
                    measure_at = measure_at.min(measured_at + if is_new { Duration::ZERO } else { WATCHED_INTERVAL });
                    publish_at = publish_at.min(measure_at);
                }
                Ok(()) = leadership.changed() => (measure_at, publish_at) = (measured_at, measured_at),
            }
        }
    }

    /// Subscribes to the changes from now on.
    fn subscribe(&self) -> Subscription {
        let member = self.api.member();
        member.subscribe(Some(member.state().revision()), FeedFilter::all())
    }

    fn record(&mut self, event: &FeedEvent) {
        let at = self.api.member().wall_clock();
        for change in event.changes.iter().take(CHANGES_OF_REVISION_MAX) {
            self.figures.changes.push_front(Arc::new(PastChange { at, change: change.clone() }));
        }
        self.figures.changes.truncate(CHANGES_MAX);
    }

    /// It parses all routes, so it is skipped without a viewer.
    fn list_certificates(&mut self) {
        if self.api.latest_figures().has_viewers() {
            let member = self.api.member();
            self.figures.certificates =
                Arc::new(certificates::list(&member.state(), &self.figures.gateways, member.wall_clock()));
        }
    }

    /// Asks the leader and the other members. Without an answer, the earlier figures remain.
    async fn measure(&mut self) {
        let (member, has_viewers) = (self.api.member().clone(), self.api.latest_figures().has_viewers());
        // It reads the size of the data directory, and asks all members.
        let cluster = OptionFuture::from(has_viewers.then(|| member.cluster_status()));
        let gateways = async {
            if has_viewers {
                member.refresh_gateways().await?;
            }
            member.gateways().await
        };
        let is_releasing = member.state().namespaces().any(|namespace| namespace.active_rollout().is_some());
        let rollouts = OptionFuture::from(is_releasing.then(|| timeout(ANSWER_MAX, member.rollouts())));
        let (cluster, gateways, rollouts) = tokio::join!(cluster, timeout(ANSWER_MAX, gateways), rollouts);
        self.figures.cluster = cluster.map(Arc::new);
        if let Some(Ok(Ok(rollouts))) = rollouts {
            self.figures.rollouts = rollouts;
        }
        let Ok(Ok(gateways)) = gateways else { return };
        self.figures.gateways = Arc::new(gateways.clone());
        let gateways: Vec<_> = gateways.into_iter().map(|gateway| gateway.inner).collect();
        let (now, state) = (Instant::now(), member.state());
        // Reports can name namespaces that do not exist.
        let existing = |mut rates: Rates| {
            rates.retain(|name, _| state.namespace(name).is_some());
            rates
        };
        self.figures.rates = Arc::new(existing(self.last.update(&gateways, now - self.started)));
        if now >= self.point_due {
            let rates = existing(self.last_of_graph.update(&gateways, now - self.started));
            // After an outage, the rates are those of the whole time since the last point.
            while now >= self.point_due {
                Arc::<History>::make_mut(&mut self.figures.history).push(&rates);
                self.point_due += INTERVAL;
            }
        }
    }
}
