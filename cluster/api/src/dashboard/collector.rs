//! Gathers the figures that all viewers share: the reports of the gateways, the status of the members and the last changes.
//!
//! Without a viewer, this happens every ten seconds, so that a new page already shows the last 15 minutes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use kenger_cluster::{Callers, FeedEnd, FeedEvent, FeedFilter, FeedItem, Subscription, certificates};
use kenger_page::{Figures, INTERVAL_SECONDS, NodeReports, PastChange};
use kenger_types::Timestamp;
use kenger_types::gateway::{Gateway, GatewayStatus, WithDiagnostics};
use kenger_types::traffic::LastReports;
use tokio::time::{Instant, timeout};

use crate::api::Api;
use crate::problems::{REPORT_TIMEOUT, Sources};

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
        let (latest, mut leadership) = (&api.latest_figures, api.member().leadership_changes());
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
        if self.api.latest_figures.has_viewers() {
            let member = self.api.member();
            self.figures.certificates =
                Arc::new(certificates::list(&member.state(), &self.figures.gateways, member.wall_clock()));
        }
    }

    /// Asks the leader and the other members. Without a response, the traffic is unknown.
    async fn measure(&mut self) {
        let (member, has_viewers) = (self.api.member().clone(), self.api.latest_figures.has_viewers());
        // It reads the size of the data directory, and asks all members.
        let cluster = OptionFuture::from(has_viewers.then(|| member.diagnose()));
        let reports = OptionFuture::from(has_viewers.then(|| member.own_reports(REPORT_TIMEOUT)));
        let gateways = async {
            if has_viewers {
                member.refresh_gateways().await?;
            }
            member.gateways().await
        };
        let is_releasing = member.state().namespaces().any(|namespace| namespace.active_rollout().is_some());
        let rollouts = OptionFuture::from(is_releasing.then(|| timeout(ANSWER_MAX, member.rollouts())));
        let idle = if has_viewers { self.figures.idle_namespaces() } else { Vec::new() };
        let callers = OptionFuture::from((!idle.is_empty()).then(|| member.callers(&idle)));
        let (cluster, reports, gateways, rollouts, callers) =
            tokio::join!(cluster, reports, timeout(ANSWER_MAX, gateways), rollouts, callers);
        let called = idle.iter().zip(callers.unwrap_or_default()).filter(|(_, it)| *it != Callers::default());
        self.figures.called_directly = Arc::new(called.map(|(name, _)| name.clone()).collect());
        self.figures.cluster = cluster.as_ref().map(|diagnosis| Arc::new(diagnosis.status.clone()));
        if let Some(Ok(Ok(rollouts))) = rollouts {
            self.figures.rollouts = rollouts;
        }

        let gateways = gateways.ok().and_then(Result::ok);
        self.figures.are_gateways_current = gateways.is_some();
        self.figures.node_reports = Arc::new(NodeReports::new(gateways.as_deref().unwrap_or_default()));
        if let Some(gateways) = &gateways {
            self.figures.gateways = Arc::new(gateways.clone());
        }
        let sources = cluster.zip(reports).map(|(diagnosis, reports)| Sources {
            diagnosis,
            reports,
            gateways: gateways.clone(),
        });
        self.figures.problems = Arc::new(sources.map(|it| it.problems(&member)).unwrap_or_default());

        self.update_rates(gateways.as_deref());
    }

    fn update_rates(&mut self, gateways: Option<&[WithDiagnostics<Gateway>]>) {
        let now = Instant::now();
        let elapsed = now - self.started;
        let state = self.api.member().state();
        let rates = |last: &mut LastReports| {
            let gateways = gateways?;
            let mut rates = last.update(gateways, elapsed);
            let is_known = !rates.is_empty() || are_idle(gateways);
            // Reports can name namespaces that do not exist.
            rates.retain(|name, _| state.namespace(name).is_some());
            is_known.then_some(rates)
        };

        self.figures.rates = rates(&mut self.last).map(Arc::new);
        if now < self.point_due {
            return;
        }
        let rates = rates(&mut self.last_of_graph);
        let wall_ms = self.api.member().wall_clock().unix_ms();
        // After a stall, the rates are those of the whole time since the last point.
        while now >= self.point_due {
            let late_ms = u64::try_from((now - self.point_due).as_millis()).unwrap_or(u64::MAX);
            let end = Timestamp::from_unix_ms(wall_ms.saturating_sub(late_ms));
            self.figures.add_interval(end, rates.as_ref(), state.namespaces().map(|record| &record.name));
            self.point_due += INTERVAL;
        }
    }
}

/// Returns true if the gateways report that they have no requests. Rates are also empty until a gateway's second report.
fn are_idle(gateways: &[WithDiagnostics<Gateway>]) -> bool {
    let mut reporting =
        gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Reporting).peekable();
    reporting.peek().is_some() && reporting.all(|gateway| gateway.requests_per_second == Some(0.0))
}
