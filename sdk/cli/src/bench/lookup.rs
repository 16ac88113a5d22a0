//! Measures reads of a service's nodes.

use std::collections::BTreeMap;

use kenger_types::api::path;

use super::context::Bench;
use super::generator::{self, Limits, Members, Report, RequestBuilder, Worker};
use super::load::{self, FILL_CLIENTS};
use super::workload;
use crate::args::LookupArgs;
use crate::error::CommandError;

/// The nodes get no heartbeats, and must outlast the longest measurement.
const TTL_SECONDS: u32 = 3_600;

pub(super) async fn run(
    bench: &Bench<'_>,
    members: &Members<'_>,
    LookupArgs { clients, nodes, duration, stale }: LookupArgs,
) -> Result<Report, CommandError> {
    let ns = bench.ns.clone();
    let registration = move |n| workload::registration(&ns, n, Some(TTL_SECONDS));
    load::fill(bench, nodes, FILL_CLIENTS, registration).await?.all_registered(u64::from(nodes))?;

    let consistency = if stale { "&consistency=stale" } else { "" };
    let target = format!("{}?ns={}{consistency}", path::NODE_LIST, bench.ns);
    let mut workers = Vec::with_capacity(clients);
    for endpoint in bench.client.endpoints().iter().cycle().take(clients) {
        let request = RequestBuilder::new(bench.client, endpoint)?.get(&target)?;
        workers.push(Worker::new(endpoint, std::iter::repeat(request)));
    }

    let limits = Limits::timed("lookups", duration, bench.show_progress);
    let before = members.usage().await;
    let totals = generator::run(bench.client, workers, &limits).await?;
    let usage = members.usage().await.since(&before);

    let mut report = Report::of_run("lookup", &totals, 1, &usage);
    report.setting = BTreeMap::from([("clients", clients as u64), ("nodes", u64::from(nodes))]);
    Ok(report)
}
