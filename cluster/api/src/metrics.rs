//! Metrics for Prometheus. Only admins can create label values: labels are known paths, status codes,
//! the names of certificates, and the namespaces and versions of rollouts.

mod scrape;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use kenger_cluster::state::outbox::Outbox;
pub use kenger_cluster::webhook::WebhookMetrics;
use kenger_cluster::{Member, MemberStats};
use kenger_types::exposition::prometheus_text;
use kenger_types::problem::Problem;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeGaugeValue, EncodeLabelSet, EncodeMetric, NoLabelSet,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use tokio::sync::watch;

use crate::access::{Caller, Quota};
use crate::tls::TlsMetrics;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    route: &'static str,
    code: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RouteLabels {
    route: &'static str,
}

pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<RequestLabels, Counter>,
    durations: Family<RouteLabels, Histogram, fn() -> Histogram>,
    connections: Gauge,
    pub(crate) webhook: WebhookMetrics,
    /// The last list. A scrape must not wait for other members.
    problems: watch::Sender<Vec<Problem>>,
}

fn register_webhook(registry: &mut Registry) -> WebhookMetrics {
    let metrics = WebhookMetrics::default();
    let mut register =
        |name: &str, help: &str, counter: &Counter| registry.register(name, help, counter.clone());
    register("webhook_events_delivered", "Events that the receiver accepted", &metrics.delivered);
    register("webhook_events_dropped", "Events that were rejected or have expired", &metrics.dropped);
    register("webhook_requests_failed", "Failed delivery attempts", &metrics.failed_requests);
    metrics
}

#[derive(Clone)]
pub(crate) struct RouteMetrics {
    route: &'static str,
    requests: Family<RequestLabels, Counter>,
    duration: Histogram,
}

impl RouteMetrics {
    /// Counts a response. `took` ends when the response begins, also for a stream.
    pub(crate) fn observe(&self, response: &Response, took: Duration) {
        let labels = RequestLabels { route: self.route, code: response.status().as_u16().into() };
        self.requests.get_or_create(&labels).inc();
        self.duration.observe(took.as_secs_f64());
    }
}

/// 10 buckets from 50 µs to 13 s.
fn latency_buckets() -> Histogram {
    Histogram::new(exponential_buckets(0.000_05, 4.0, 10))
}

impl Metrics {
    pub(crate) fn new(member: Member, watch_streams: Arc<Quota>, tls: &TlsMetrics) -> Self {
        let mut registry = Registry::with_prefix("kenger");
        let requests = Family::default();
        let durations = Family::new_with_constructor(latency_buckets as fn() -> Histogram);
        let connections = Gauge::default();
        registry.register("http_requests", "Responses of the API", requests.clone());
        registry.register_with_unit(
            "http_request_duration",
            "Time from the head of a request to the head of its response",
            Unit::Seconds,
            durations.clone(),
        );
        registry.register("http_connections", "Open connections to the API", connections.clone());
        registry.register(
            "build",
            "Version of the program",
            Info::new(vec![("version".to_owned(), env!("CARGO_PKG_VERSION").to_owned())]),
        );
        registry.register_collector(Box::new(MemberCollector { member, watch_streams }));
        tls.register(&mut registry);
        let webhook = register_webhook(&mut registry);
        Self { registry, requests, durations, connections, webhook, problems: watch::Sender::default() }
    }

    pub(crate) fn set_problems(&self, problems: Vec<Problem>) {
        self.problems.send_replace(problems);
    }

    pub(crate) fn route(&self, route: &'static str) -> RouteMetrics {
        let duration = self.durations.get_or_create_owned(&RouteLabels { route });
        RouteMetrics { route, requests: self.requests.clone(), duration }
    }

    pub(crate) fn connections(&self) -> &Gauge {
        &self.connections
    }

    /// Renders the text format of Prometheus.
    pub(crate) async fn render(&self, member: &Member, caller: &Caller) -> Result<String, fmt::Error> {
        // A registered collector can neither wait for the list of gateways nor know the caller.
        let mut per_scrape = Registry::with_prefix("kenger");
        scrape::add_certificates(&mut per_scrape, member).await;
        scrape::add_rollouts(&mut per_scrape, member, caller);
        scrape::add_problems(&mut per_scrape, &self.problems.borrow(), caller);

        let mut text = String::new();
        text::encode_registry(&mut text, &self.registry)?;
        text::encode_registry(&mut text, &per_scrape)?;
        Ok(prometheus_text(&text))
    }
}

/// Reads the state of the member at each request for metrics.
#[derive(derive_more::Debug)]
#[debug("MemberCollector")]
struct MemberCollector {
    member: Member,
    watch_streams: Arc<Quota>,
}

impl Collector for MemberCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let stats = self.member.stats();
        let leadership = self.member.leadership();
        let out = &mut encoder;
        gauge(out, "member_id", "This member's id", self.member.id().0)?;
        gauge(out, "member_is_leader", "1 if this member is the leader", u64::from(stats.is_leader))?;
        gauge(
            out,
            "member_is_caught_up",
            "1 if this member has applied nearly all committed entries",
            u64::from(stats.is_caught_up),
        )?;
        let help = "1 if this member hears from a leader that commits writes";
        gauge(out, "member_has_leader", help, u64::from(stats.commits))?;
        if leadership.leader.is_some() {
            let lag = leadership.lag;
            seconds(out, "member_leader_lag", "Time since this member heard from the leader", lag)?;
        }
        encode_raft(out, &stats)?;
        encode_storage(out, &stats)?;
        encode_registry(out, &stats)?;
        encode_outbox(out, self.member.state().outbox())?;
        let namespaces = self.member.state().namespace_count();
        gauge(out, "namespaces", "Number of namespaces", namespaces)?;
        gauge(out, "watch_streams", "Open watch streams of this member", self.watch_streams.total())
    }
}

fn encode_raft(out: &mut DescriptorEncoder<'_>, stats: &MemberStats) -> fmt::Result {
    gauge(out, "raft_term", "Raft's term", stats.term)?;
    gauge(out, "raft_voters", "Voting members", stats.voters)?;
    if let Some(reachable) = stats.voters_reachable {
        let help = "Voters that respond to this leader and whose disks and links work, including itself";
        gauge(out, "raft_voters_reachable", help, reachable)?;
    }
    gauge(out, "raft_last_log_index", "Last stored log index", stats.last_log_index)?;
    gauge(out, "raft_committed_index", "Last log index known to be committed", stats.committed_index)?;
    gauge(out, "raft_applied_index", "Last applied log index", stats.applied_index)?;
    gauge(out, "raft_snapshot_index", "Last log index in the current snapshot", stats.snapshot_index)?;
    gauge(out, "raft_purged_index", "Last purged log index", stats.purged_index)?;
    gauge(out, "proposals_in_flight", "Writes in progress", stats.proposals_in_flight)?;
    let help = "Writes that ended with an unknown outcome";
    counter(out, "proposals_unknown", help, stats.proposals_unknown_total)
}

fn encode_storage(out: &mut DescriptorEncoder<'_>, stats: &MemberStats) -> fmt::Result {
    gauge(out, "log_entries", "Entries in the log", stats.log_entries)?;
    gauge(out, "log_size_bytes", "Bytes of the entries in the log", stats.log_bytes)?;
    counter(out, "log_syncs", "Syncs of the log to disk; one sync can serve many writes", stats.syncs_total)?;
    let help = "Time spent in syncs of the log";
    let total = ConstCounter::new(stats.sync_time.as_secs_f64());
    total.encode(out.encode_descriptor("log_sync", help, Some(&Unit::Seconds), total.metric_type())?)?;
    let help = "Duration of a sync of the log";
    let buckets: Vec<_> =
        stats.sync_buckets.iter().map(|(bound, count)| (upper_bound(*bound), *count)).collect();
    out.encode_descriptor("log_sync_duration", help, Some(&Unit::Seconds), MetricType::Histogram)?
        .encode_histogram::<NoLabelSet>(stats.sync_time.as_secs_f64(), stats.syncs_total, &buckets, None)?;
    if let Some(disk) = stats.disk {
        gauge(
            out,
            "disk_free_bytes",
            "Free space of the file system with the data directory",
            disk.free_bytes,
        )?;
        gauge(out, "disk_size_bytes", "Size of that file system", disk.total_bytes)?;
    }
    counter(
        out,
        "log_appended_entries",
        "Entries appended to the log and synced",
        stats.appended_entries_total,
    )?;
    counter(out, "log_appended_bytes", "Bytes of the appended entries", stats.appended_bytes_total)?;
    counter(
        out,
        "snapshots",
        "Snapshots built by this member or installed from the leader",
        stats.snapshots_total,
    )?;
    seconds(out, "snapshot_age", "Time since the last snapshot, or since the start", stats.snapshot_age)?;
    if let Some(interval) = stats.backup_interval {
        seconds(out, "backup_interval", "Interval between regular backups", interval)?;
    }
    let help = "Time of the last regular backup (setting backup_dir) since the start, as Unix time; 0 if there was none";
    seconds(out, "last_backup_time", help, Duration::from_millis(stats.last_backup_ms))
}

fn encode_registry(out: &mut DescriptorEncoder<'_>, stats: &MemberStats) -> fmt::Result {
    gauge(out, "revision", "Applied revision", stats.revision.0)?;
    gauge(out, "nodes", "Number of nodes", stats.nodes)?;
    gauge(out, "nodes_online", "Number of online nodes", stats.nodes_online)?;
    gauge(
        out,
        "feed_subscribers",
        "Subscriptions to the feed, including those of sync requests that wait",
        stats.feed.subscribers,
    )?;
    gauge(
        out,
        "feed_ring_revisions",
        "Revisions in memory for subscribers that resume",
        stats.feed.ring_revisions,
    )?;
    gauge(out, "feed_ring_size_bytes", "Approximate memory of these revisions", stats.feed.ring_bytes)?;
    counter(
        out,
        "feed_too_slow",
        "Subscribers disconnected because they were too slow",
        stats.feed.too_slow_total,
    )?;
    let help = "Subscribers disconnected because a snapshot from the leader replaced the state";
    counter(out, "feed_replaced", help, stats.feed.replaced_total)?;
    // Only the leader has leases. On followers these metrics are absent, because 0 would look like a fault.
    let Some(leases) = &stats.leases else { return Ok(()) };
    gauge(out, "leases_online", "Leases of online nodes", leases.online)?;
    gauge(out, "leases_offline", "Leases of offline nodes", leases.offline)?;
    gauge(out, "leases_expiring", "Nodes whose expiry is proposed but not applied yet", leases.expiring)?;
    let help =
        "Time added to all leases since this member became the leader, because it was suspended or too slow";
    seconds(out, "leases_given_back", help, leases.given_back)
}

fn encode_outbox(out: &mut DescriptorEncoder<'_>, outbox: &Outbox) -> fmt::Result {
    if !outbox.is_subscribed() {
        return Ok(());
    }
    gauge(out, "webhook_queue_events", "Events that wait for delivery", outbox.events().len())?;
    counter(out, "webhook_queue_overflows", "Events lost because the queue was full", outbox.overflows())
}

/// The last bucket of a histogram has no bound.
fn upper_bound(bound: Duration) -> f64 {
    if bound == Duration::MAX { f64::INFINITY } else { bound.as_secs_f64() }
}

fn gauge(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: impl EncodeGaugeValue + Copy,
) -> fmt::Result {
    out.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
}

fn seconds(out: &mut DescriptorEncoder<'_>, name: &str, help: &str, time: Duration) -> fmt::Result {
    out.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Gauge)?
        .encode_gauge(&time.as_secs_f64())
}

fn counter(out: &mut DescriptorEncoder<'_>, name: &str, help: &str, total: u64) -> fmt::Result {
    let counter = ConstCounter::new(total);
    counter.encode(out.encode_descriptor(name, help, None, counter.metric_type())?)
}
