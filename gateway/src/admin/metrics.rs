//! The metrics of the gateway in the text format of Prometheus.

mod tls;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kenger_types::NamespaceName;
use kenger_types::exposition::prometheus_text;
use kenger_types::gateway::{NamespaceTraffic, VersionTraffic};
use kenger_types::latency::{self, Latencies};
use kenger_types::route::namespaces_in_maintenance;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::{Registry, Unit};

use super::state::Sources;
use crate::config::ListenerConfig;
use crate::counters::{Counter, Latency};
use crate::proxy::{ListenerCounters, ProxyError, RetryReason};
use crate::routing::{Serving, Table};

/// Only this many nodes have their own metrics: those with the most requests.
const NODES_MAX: usize = 500;

pub(crate) async fn expose(sources: &Sources) -> Result<String, fmt::Error> {
    let process = kenger_process::metrics().await;

    let mut registry = Registry::with_prefix("kenger_gateway");
    registry.register_collector(Box::new(sources.clone()));
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry)?;
    Ok(prometheus_text(&text) + &process)
}

impl Collector for Sources {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        self.requests(&mut encoder)?;
        self.connections(&mut encoder)?;
        self.tls(&mut encoder)?;
        self.buffers(&mut encoder)?;
        self.access_log(&mut encoder)?;
        self.tables(&mut encoder)?;
        self.versions(&mut encoder)?;
        self.feed(&mut encoder)?;
        self.nodes(&mut encoder)
    }
}

type ListenerSum = fn(&ListenerCounters) -> &Counter;
type TableValue = fn(&Table) -> u64;
type TrafficCount = fn(&VersionTraffic) -> u64;

impl Sources {
    fn requests(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let mut metric = counter(encoder, "requests", "Responses by class of status")?;
        for (index, listener) in self.listeners.iter().enumerate() {
            for (class, name) in ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().enumerate() {
                let total = self.sum(index, |counters| counters.responses_by_class[class].get());
                add(&mut metric, &labelled(listener, "class", name), total)?;
            }
        }
        let mut metric = counter(encoder, "errors", "Errors that the gateway returned itself, by code")?;
        for (index, listener) in self.listeners.iter().enumerate() {
            for error in ProxyError::ALL {
                let total = self.sum(index, |counters| counters.errors[error.index()].get());
                add(&mut metric, &labelled(listener, "code", error.code()), total)?;
            }
        }
        let mut metric = counter(encoder, "retries", "Retried requests, by reason")?;
        for (index, listener) in self.listeners.iter().enumerate() {
            for (reason, name) in RetryReason::NAMES.into_iter().enumerate() {
                let total = self.sum(index, |counters| counters.retries[reason].get());
                add(&mut metric, &labelled(listener, "reason", name), total)?;
            }
        }
        let unit = Unit::Seconds;
        let help = "From the head of a request to the head of its response";
        let mut metric =
            encoder.encode_descriptor("time_to_head", help, Some(&unit), MetricType::Histogram)?;
        for (index, listener) in self.listeners.iter().enumerate() {
            let times = self.workers.iter().map(|worker| &worker.listeners[index].time_to_head);
            durations(metric.encode_family(&base(listener))?, times)?;
        }
        Ok(())
    }

    fn connections(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let mut total = |name: &str, help: &str, count: ListenerSum| -> fmt::Result {
            let mut metric = counter(encoder, name, help)?;
            for (index, listener) in self.listeners.iter().enumerate() {
                add(&mut metric, &base(listener), self.sum(index, |counters| count(counters).get()))?;
            }
            Ok(())
        };
        total("connections", "Client connections", |counters| &counters.connections_opened)?;
        let help = "Idle client connections that were closed to make room for others";
        total("evicted_connections", help, |counters| &counters.connections_evicted)?;
        let help = "Requests whose client closed the connection before the response";
        total("abandoned_requests", help, |counters| &counters.abandoned)?;
        let help = "Connections that could not be accepted";
        total("accept_errors", help, |counters| &counters.accept_errors)?;
        let help = "Connections without a valid PROXY header from a trusted proxy";
        total("proxy_protocol_errors", help, |counters| &counters.proxy_protocol_errors)?;
        let help = "HTTP/2 streams beyond the limit of a worker";
        total("http2_refused_streams", help, |counters| &counters.http2_streams_refused)?;
        let help = "HTTP/2 connections closed for too many resets, headers or empty frames";
        total("http2_floods", help, |counters| &counters.http2_floods)?;
        let help = "HTTP/2 requests rejected for an invalid URL, header or frame";
        total("http2_malformed_requests", help, |counters| &counters.http2_malformed)?;
        let help = "Connections to nodes";
        total("upstream_connections", help, |counters| &counters.upstream_connections_opened)?;
        let help = "Requests over connections that were already open";
        total("upstream_reuses", help, |counters| &counters.upstream_connections_reused)?;
        total("panic_picks", "Requests that were sent in panic mode", |counters| &counters.panic_picks)?;
        let help = "Requests that were sent while no version with a share could serve";
        total("split_ignored", help, |counters| &counters.split_ignored)?;
        let help = "Retries that were not made because the retry budget was empty";
        total("retries_over_budget", help, |counters| &counters.retries_over_budget)?;

        let gauges: [(&str, &str, ListenerSum, ListenerSum); 2] = [
            (
                "active_connections",
                "Open client connections",
                |counters| &counters.connections_opened,
                |counters| &counters.connections_closed,
            ),
            (
                "active_tunnels",
                "Open WebSockets and other tunnels",
                |counters| &counters.tunnels_opened,
                |counters| &counters.tunnels_closed,
            ),
        ];
        for (name, help, opened, closed) in gauges {
            let mut metric = gauge(encoder, name, help)?;
            for (index, listener) in self.listeners.iter().enumerate() {
                let closed = self.sum(index, |counters| closed(counters).get());
                let opened = self.sum(index, |counters| opened(counters).get());
                set(&mut metric, &base(listener), opened.saturating_sub(closed))?;
            }
        }
        Ok(())
    }

    fn buffers(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let mut metric = gauge(encoder, "buffered_bytes", "Used part of the quotas for buffered bodies")?;
        set(&mut metric, &[("medium", "memory")], self.storage.memory.used_bytes())?;
        set(&mut metric, &[("medium", "disk")], self.storage.disk.used_bytes())?;

        let mut metric = counter(encoder, "buffer_failures", "Failures to buffer a body on disk, by reason")?;
        self.storage
            .failures()
            .into_iter()
            .try_for_each(|(reason, count)| add(&mut metric, &[("reason", reason)], count))
    }

    fn access_log(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let Some(dropped) = &self.dropped_log_lines else { return Ok(()) };
        let metric = counter(
            encoder,
            "access_log_dropped_lines",
            "Lines that the output was too slow for, or rejected",
        )?;
        ConstCounter::new(dropped.load(Relaxed)).encode(metric)
    }

    fn tables(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let revision = self.router.position().map_or(0, |(_, revision)| revision.0);
        single(encoder, "revision", "Revision of the registry that the gateway has reached", revision)?;
        if let Some(current) = self.router.routes() {
            let routes = current.routes.load().as_ref().map_or(0, |routes| routes.resolver.table().len());
            single(encoder, "routes", "Routes in effect", routes as u64)?;
        }

        let shared = self.router.tables(|_| true);
        let tables: Vec<_> = shared.iter().map(|(name, table)| (name.as_str(), table.load_full())).collect();
        let mut by_namespace = |name: &str, help: &str, value: TableValue| -> fmt::Result {
            let mut metric = gauge(encoder, name, help)?;
            tables
                .iter()
                .try_for_each(|(name, table)| set(&mut metric, &[("namespace", *name)], value(table)))
        };
        by_namespace("routable_nodes", "Nodes that get requests", |table| table.endpoints().count() as u64)?;
        let help = "Nodes that outlier detection has ejected";
        by_namespace("ejected_nodes", help, |table| table.ejected as u64)?;
        let help = "1: too few nodes are healthy, and unhealthy ones get requests, too";
        by_namespace("panic", help, |table| u64::from(table.serving == Serving::Panic))?;
        let help = "Revision of the registry that the routing table was built from";
        by_namespace("table_revision", help, |table| table.revision.0)?;

        let in_maintenance = self.in_maintenance();
        let mut metric =
            gauge(encoder, "maintenance", "1: only routes in maintenance lead to the namespace")?;
        for name in shared.keys() {
            set(&mut metric, &[("namespace", name.as_str())], u64::from(in_maintenance.contains(name)))?;
        }

        let mut metric = counter(encoder, "health_checks", "Health checks by result")?;
        add(&mut metric, &[("result", "good")], self.health.good.get())?;
        add(&mut metric, &[("result", "bad")], self.health.bad.get())
    }

    /// A listener for a namespace has no maintenance.
    fn in_maintenance(&self) -> BTreeSet<NamespaceName> {
        let routes = self.router.routes().and_then(|current| current.routes.load_full());
        let specs =
            routes.iter().flat_map(|it| it.resolver.table().iter()).map(|(_, (_, route))| &route.spec);
        // A route without its secrets is closed, but not on purpose.
        &namespaces_in_maintenance(specs.filter(|route| !route.is_withheld()))
            - &self.router.fixed_namespaces()
    }

    /// At most nine versions of a namespace have metrics of their own.
    fn versions(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let traffic = self.router.traffic();
        let mut versions: BTreeMap<[&str; 2], VersionTraffic> = BTreeMap::new();
        for (namespace, NamespaceTraffic { versions: drawn, undrawn, .. }) in &traffic {
            for (version, traffic) in drawn.iter().chain(undrawn) {
                versions.entry([namespace.as_str(), version]).or_default().add(traffic);
            }
        }
        let labels = |[namespace, version]: [&str; 2]| {
            [("namespace", namespace.to_owned()), ("version", version.to_owned())]
        };
        let metrics: [(&str, &str, TrafficCount); 5] = [
            ("version_requests", "Requests to the nodes of a version", |it| it.requests),
            ("version_failures", "Requests without a complete response", |it| it.failures),
            (
                "version_late",
                "Requests whose client left before the response, or whose response body timed out",
                |it| it.late,
            ),
            ("version_errors", "Responses with a status of 500 or more", |it| it.errors),
            ("version_refusals", "Responses with a status of 400 to 499", |it| it.refusals),
        ];
        for (name, help, count) in metrics {
            let mut metric = counter(encoder, name, help)?;
            for (version, traffic) in &versions {
                add(&mut metric, &labels(*version), count(traffic))?;
            }
        }
        let help = "From the head of a request to the head of the response, by version";
        let unit = Unit::Seconds;
        let mut metric =
            encoder.encode_descriptor("version_time_to_head", help, Some(&unit), MetricType::Histogram)?;
        for (version, traffic) in &versions {
            let heads = &traffic.heads;
            histogram(metric.encode_family(&labels(*version))?, heads, estimated_sum(heads))?;
        }
        Ok(())
    }

    fn feed(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let report = self.feed.report();
        let flags = [
            ("feed_connected", "1: the gateway is connected to a member", report.member.is_some()),
            ("feed_from_leader", "1: that member is the leader", report.is_leader),
            ("stale", "1: the known state of the registry may be out of date", report.is_stale()),
            ("from_cache", "1: the known state of the registry comes from the cache", report.from_cache),
        ];
        for (name, help, is_set) in flags {
            single(encoder, name, help, u64::from(is_set))?;
        }
        if let Some(age) = report.age {
            let help = "Time since the last event of the registry";
            let mut metric =
                encoder.encode_descriptor("feed_age", help, Some(&Unit::Seconds), MetricType::Gauge)?;
            metric.encode_gauge(&age.as_secs_f64())?;
        }
        let counters = [
            ("feed_snapshots", "Snapshots received from the registry", &self.feed.snapshots),
            ("feed_changes", "Changes received from the registry", &self.feed.changes),
            ("feed_bookmarks", "Bookmarks received from the registry", &self.feed.bookmarks),
            ("feed_disconnects", "Connections to the registry that ended or failed", &self.feed.disconnects),
            ("feed_foreign", "Connections to members of another cluster", &self.feed.foreign_clusters),
            ("feed_refused", "Events that did not fit the known state", &self.feed.rejected),
            ("cache_writes", "Writes of the cache", &self.feed.cache_writes),
            ("cache_write_errors", "Failed writes of the cache", &self.feed.cache_write_errors),
        ];
        for (name, help, count) in counters {
            let metric = counter(encoder, name, help)?;
            ConstCounter::new(count.get()).encode(metric)?;
        }
        let help = "From the arrival of an event to the new routing tables";
        let metric =
            encoder.encode_descriptor("event_to_table", help, Some(&Unit::Seconds), MetricType::Histogram)?;
        durations(metric, [&self.feed.event_to_table])
    }

    fn nodes(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let (totals, others) = self.router.endpoint_totals(NODES_MAX);
        let metrics = [
            ("node_requests", "Requests to a node, including those for which no connection could be made"),
            ("node_failures", "Requests to a node without a complete response"),
            ("node_errors", "Responses of a node with a status of 500 or more"),
        ];
        for (index, (name, help)) in metrics.into_iter().enumerate() {
            let mut metric = counter(encoder, name, help)?;
            for (address, counts) in &totals {
                add(&mut metric, &[("node", address.as_str())], counts[index])?;
            }
        }
        single(encoder, "nodes_not_shown", "Nodes without per-node metrics", others as u64)
    }

    fn sum(&self, listener: usize, count: impl Fn(&ListenerCounters) -> u64) -> u64 {
        self.workers.iter().map(|worker| count(&worker.listeners[listener])).sum()
    }
}

/// Encodes the sum of these durations.
fn durations<'a>(metric: MetricEncoder<'_>, parts: impl IntoIterator<Item = &'a Latency>) -> fmt::Result {
    let (mut all, mut sum) = (Latencies::default(), Duration::ZERO);
    for part in parts {
        part.add_to(&mut all);
        sum += part.sum();
    }
    histogram(metric, &all, sum)
}

/// Every fourth bound is kept, so that they are powers of two.
fn histogram(mut metric: MetricEncoder<'_>, all: &Latencies, sum: Duration) -> fmt::Result {
    let bounds = (0..latency::BUCKETS - 1).step_by(4).map(latency::upper_bound_us);
    let bounds = bounds.map(|us| Duration::from_micros(us).as_secs_f64()).chain([f64::INFINITY]);
    let mut buckets: Vec<_> = bounds.map(|bound| (bound, 0)).collect();
    all.iter().for_each(|(bucket, count)| buckets[bucket.div_ceil(4)].1 += count);
    metric.encode_histogram::<[(&str, &str); 0]>(sum.as_secs_f64(), all.count(), &buckets, None)
}

/// The sum is not counted by version.
fn estimated_sum(all: &Latencies) -> Duration {
    let us = all.iter().map(|(bucket, count)| latency::upper_bound_us(bucket).saturating_mul(count));
    Duration::from_micros(us.fold(0, u64::saturating_add))
}

fn base(listener: &ListenerConfig) -> [(&'static str, String); 2] {
    let namespace = listener.kind.namespace().map_or("", |name| name.as_str());
    [("listener", listener.address.to_string()), ("namespace", namespace.to_owned())]
}

fn labelled(listener: &ListenerConfig, name: &'static str, value: &str) -> [(&'static str, String); 3] {
    let [address, namespace] = base(listener);
    [address, namespace, (name, value.to_owned())]
}

fn counter<'s>(
    encoder: &'s mut DescriptorEncoder,
    name: &'s str,
    help: &str,
) -> Result<MetricEncoder<'s>, fmt::Error> {
    encoder.encode_descriptor(name, help, None, MetricType::Counter)
}

fn gauge<'s>(
    encoder: &'s mut DescriptorEncoder,
    name: &'s str,
    help: &str,
) -> Result<MetricEncoder<'s>, fmt::Error> {
    encoder.encode_descriptor(name, help, None, MetricType::Gauge)
}

fn add(metric: &mut MetricEncoder<'_>, labels: &impl EncodeLabelSet, total: u64) -> fmt::Result {
    ConstCounter::new(total).encode(metric.encode_family(labels)?)
}

fn set(metric: &mut MetricEncoder<'_>, labels: &impl EncodeLabelSet, value: u64) -> fmt::Result {
    metric.encode_family(labels)?.encode_gauge(&value)
}

fn single(encoder: &mut DescriptorEncoder, name: &str, help: &str, value: u64) -> fmt::Result {
    gauge(encoder, name, help)?.encode_gauge(&value)
}
