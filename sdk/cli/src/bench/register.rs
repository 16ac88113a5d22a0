//! Measures registrations. Each one is for a new node, so that each one is a write.

use std::collections::BTreeMap;
use std::time::Duration;

use kenger_types::api::path;

use super::context::Bench;
use super::generator::{self, Limits, Members, Report, RequestBuilder, Worker};
use super::workload;
use crate::error::CommandError;

/// Each connection registers at most this many nodes, with numbers of its own, so that no node is registered twice.
const NODES_PER_WORKER: u32 = 200_000;

pub(super) async fn run(
    bench: &Bench<'_>,
    members: &Members<'_>,
    clients: usize,
    duration: Duration,
) -> Result<Report, CommandError> {
    let mut workers = Vec::with_capacity(clients);
    for (worker, endpoint) in (0_u32..).zip(bench.client.endpoints().iter().cycle()).take(clients) {
        let builder = RequestBuilder::new(bench.client, endpoint)?;
        let ns = bench.ns.clone();
        let first = worker.wrapping_mul(NODES_PER_WORKER);
        let numbers = (0..NODES_PER_WORKER).map(move |n| first.wrapping_add(n));
        // `ok` hides no error: these addresses are always valid.
        let requests = numbers.map_while(move |n| {
            let body = workload::registration(&ns, n, None).ok()?;
            builder.post(path::NODE_REGISTER, &body).ok()
        });
        workers.push(Worker::new(endpoint, requests));
    }
    let limits = Limits::timed("register", duration, bench.show_progress);
    let before = members.usage().await;
    let totals = generator::run(bench.client, workers, &limits).await?;
    let usage = members.usage().await.since(&before);
    let mut report = Report::of_run("register", &totals, 1, &usage);
    report.setting = BTreeMap::from([("clients", clients as u64)]);
    Ok(report)
}
