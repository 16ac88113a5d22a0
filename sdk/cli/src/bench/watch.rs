//! Measures the time from the acknowledgement of a change until subscribers receive its event.

use std::collections::BTreeMap;
use std::time::Duration;

use kenger_sdk::{Watch, WatchEvent, WatchOptions};
use kenger_types::api::{NodeAddress, NodeWeight};
use kenger_types::{Invalid, Revision};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::context::Bench;
use super::generator::{Members, Report, latencies};
use super::workload;
use crate::args::WatchBenchArgs;
use crate::error::CommandError;

/// The time limit for a subscription, and for the events that are late.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The number of queued events for each subscriber.
const QUEUED_MAX: usize = 1_024;
/// The time to live of the changed node, which gets no heartbeats.
const TTL_SECONDS: u32 = 3_600;

/// An event at a subscriber.
struct Arrival {
    revision: Revision,
    at: Instant,
}

pub(super) async fn run(
    bench: &Bench<'_>,
    members: &Members<'_>,
    load: WatchBenchArgs,
) -> Result<Report, CommandError> {
    let node = workload::registration(&bench.ns, 0, Some(TTL_SECONDS))?;
    let base = bench.client.register(&node).await?.mod_revision;
    let (sender, mut arrivals) = mpsc::channel(QUEUED_MAX * load.watchers);
    let mut watchers = JoinSet::new();
    for watch in subscribe(bench, &load, base).await? {
        watchers.spawn(listen(watch, sender.clone()));
    }
    drop(sender);
    let before = members.usage().await;
    let began = Instant::now();
    let mut acknowledged = BTreeMap::new();
    let address = NodeAddress { ns: node.ns, host: node.host, port: node.port };
    let mut received = Vec::new();
    for n in 0..load.changes {
        let sent_at = Instant::now();
        let revision = change(bench, &address, n).await?;
        acknowledged.insert(revision, (sent_at, Instant::now()));
        while let Ok(arrival) = arrivals.try_recv() {
            received.push(arrival);
        }
    }
    let elapsed = began.elapsed();
    let usage = members.usage().await.since(&before);
    let expected = load.watchers * load.changes as usize;
    let collect = async {
        let is_expected = |arrival: &Arrival| acknowledged.contains_key(&arrival.revision);
        let mut count = received.iter().filter(|arrival| is_expected(arrival)).count();
        while count < expected
            && let Some(arrival) = arrivals.recv().await
        {
            count += usize::from(is_expected(&arrival));
            received.push(arrival);
        }
    };
    let _ = tokio::time::timeout(TIMEOUT, collect).await;
    watchers.abort_all();

    // This thread may read an acknowledgement late, behind events. The time from the request has no such bias.
    let mut from_request = latencies()?;
    let (mut latencies, mut early, mut events) = (latencies()?, 0_u64, 0_u64);
    for Arrival { revision, at } in received {
        let Some((sent_at, acknowledged)) = acknowledged.get(&revision) else { continue };
        from_request.saturating_record(u64::try_from((at - *sent_at).as_micros()).unwrap_or(u64::MAX));
        events += 1;
        early += u64::from(at < *acknowledged);
        let late = at.saturating_duration_since(*acknowledged);
        latencies.saturating_record(u64::try_from(late.as_micros()).unwrap_or(u64::MAX));
    }
    let missing = expected as u64 - events.min(expected as u64);
    let failed =
        if missing == 0 { BTreeMap::new() } else { BTreeMap::from([("missing events".to_owned(), missing)]) };
    let changes = u64::from(load.changes);
    let mut report = Report::new(
        "watch",
        changes,
        elapsed,
        "from the acknowledgement to the event",
        &latencies,
        &usage,
        failed,
    );
    report.setting = BTreeMap::from([("watchers", load.watchers as u64), ("changes", changes)]);
    report.setting.extend(load.from_leader.then_some(("from_leader", 1)));
    report.also = BTreeMap::from([
        ("events", events as f64),
        ("events_before_the_acknowledgement", early as f64),
        ("p99_ms_from_the_request", from_request.value_at_quantile(0.99) as f64 / 1e3),
    ]);
    Ok(report)
}

/// Connects the subscribers, spread over the members.
async fn subscribe(
    bench: &Bench<'_>,
    load: &WatchBenchArgs,
    base: Revision,
) -> Result<Vec<Watch>, CommandError> {
    let endpoints = bench.client.endpoints();
    let mut watches = Vec::with_capacity(load.watchers);
    for n in 0..load.watchers {
        let mut own: Vec<String> = endpoints.iter().map(ToString::to_string).collect();
        own.rotate_left(n % endpoints.len());
        let builder = kenger_sdk::Client::builder().endpoints(own).credentials(bench.credentials.clone());
        let options = WatchOptions {
            namespaces: vec![bench.ns.clone()],
            from_leader: load.from_leader,
            last_revision: Some(base),
            ..WatchOptions::default()
        };
        let mut watch = builder.build()?.watch(options)?;
        let connected = async { while !matches!(watch.next().await, WatchEvent::Connected(_)) {} };
        tokio::time::timeout(TIMEOUT, connected)
            .await
            .map_err(|_| CommandError::Unavailable("no member sends the change feed".to_owned()))?;
        watches.push(watch);
    }
    Ok(watches)
}

async fn listen(mut watch: Watch, arrivals: mpsc::Sender<Arrival>) {
    loop {
        if let WatchEvent::Change(event) = watch.next().await {
            let arrival = Arrival { revision: event.revision, at: Instant::now() };
            if arrivals.send(arrival).await.is_err() {
                return;
            }
        }
    }
}

/// Changes the weight of the node and returns the new revision.
async fn change(bench: &Bench<'_>, address: &NodeAddress, n: u32) -> Result<Revision, CommandError> {
    let weight = i64::from(n % 1_000 + 1).try_into().map_err(|Invalid(why)| CommandError::Other(why))?;
    let NodeAddress { ns, host, port } = address.clone();
    let body = NodeWeight::new(ns, host, port, Some(weight));
    Ok(bench.client.set_weight(&body).await?.mod_revision)
}
