//! Measures heartbeats, single or in batches, as fast as possible or at a given rate.

use std::collections::BTreeMap;
use std::time::Duration;

use kenger_types::api::{HeartbeatBatch, NodeAddress, path};

use super::context::Bench;
use super::generator::{self, Limits, Members, Pace, PreparedRequest, Report, RequestBuilder, Worker};
use super::load::{self, FILL_CLIENTS};
use super::workload;
use crate::args::HeartbeatArgs;
use crate::error::CommandError;

/// Limit on the requests that are prepared before the measurement. Each connection repeats its share of them.
const PREPARED_MAX: u32 = 200_000;

pub(super) async fn run(
    bench: &Bench<'_>,
    members: &Members<'_>,
    load: HeartbeatArgs,
) -> Result<Report, CommandError> {
    let batch = load.batch.min(load.nodes);
    if !load.registered {
        let ns = bench.ns.clone();
        let registration = move |n| workload::registration(&ns, n, None);
        let filled = load::fill(bench, load.nodes, FILL_CLIENTS, registration).await?;
        filled.all_registered(u64::from(load.nodes))?;
    }
    let workers = workers(bench, &load, batch)?;
    let limits = Limits {
        per_request: u64::from(batch),
        ..Limits::timed("heartbeats", load.duration, bench.show_progress)
    };
    let before = members.usage().await;
    let totals = generator::run(bench.client, workers, &limits).await?;
    let usage = members.usage().await.since(&before);
    let mut report = Report::of_run("heartbeat", &totals, u64::from(batch), &usage);
    report.setting = BTreeMap::from([
        ("connections", load.connections as u64),
        ("nodes", u64::from(load.nodes)),
        ("batch", u64::from(batch)),
    ]);
    report.setting.extend(load.rate.map(|rate| ("rate", u64::from(rate))));
    Ok(report)
}

/// Gives each connection its own nodes, for which it sends heartbeats in turn.
fn workers(bench: &Bench<'_>, load: &HeartbeatArgs, batch: u32) -> Result<Vec<Worker>, CommandError> {
    let requests = (load.nodes / batch).clamp(1, PREPARED_MAX);
    let connections = load.connections.min(requests as usize);
    let pace = load.rate.map_or(Pace::Unlimited, |rate| {
        Pace::Interval(Duration::from_secs_f64(f64::from(batch) * connections as f64 / f64::from(rate)))
    });
    let mut workers = Vec::with_capacity(connections);
    for (worker, endpoint) in bench.client.endpoints().iter().cycle().take(connections).enumerate() {
        let builder = RequestBuilder::new(bench.client, endpoint)?;
        let own = (0..requests).skip(worker).step_by(connections);
        let prepared =
            own.map(|n| prepare(bench, &builder, n * batch, batch)).collect::<Result<Vec<_>, _>>()?;
        workers.push(Worker { pace, ..Worker::new(endpoint, prepared.into_iter().cycle()) });
    }
    Ok(workers)
}

fn prepare(
    bench: &Bench<'_>,
    builder: &RequestBuilder,
    first: u32,
    batch: u32,
) -> Result<PreparedRequest, CommandError> {
    if batch == 1 {
        return builder.post(path::HEARTBEAT, &workload::address(&bench.ns, first)?);
    }
    let nodes: Result<Vec<NodeAddress>, CommandError> =
        (first..first + batch).map(|n| workload::address(&bench.ns, n)).collect();
    builder.post(path::HEARTBEAT, &HeartbeatBatch { nodes: nodes? })
}
