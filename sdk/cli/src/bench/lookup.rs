//! Measures reads of a service's nodes.

use std::collections::BTreeMap;
use std::rc::Rc;

use kenger_sdk::Consistency;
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
    LookupArgs { clients, nodes, duration, stale, existing }: LookupArgs,
) -> Result<Report, CommandError> {
    let (names, size) = if existing {
        let all = bench.client.namespaces(Consistency::Linearizable).await?.data;
        (all.iter().map(|namespace| namespace.name.clone()).collect(), ("namespaces", all.len() as u64))
    } else {
        let ns = bench.ns.clone();
        let registration = move |n| workload::registration(&ns, n, Some(TTL_SECONDS));
        load::fill(bench, nodes, FILL_CLIENTS, registration).await?.all_registered(u64::from(nodes))?;
        (vec![bench.ns.clone()], ("nodes", u64::from(nodes)))
    };
    if names.is_empty() {
        return Err(CommandError::Usage("--existing: the cluster has no namespace".to_owned()));
    }

    let consistency = if stale { "&consistency=stale" } else { "" };
    let targets: Rc<[_]> =
        names.iter().map(|ns| format!("{}?ns={ns}{consistency}", path::NODE_LIST)).collect();
    let mut workers = Vec::with_capacity(clients);
    for (worker, endpoint) in bench.client.endpoints().iter().cycle().take(clients).enumerate() {
        let builder = RequestBuilder::new(bench.client, endpoint)?;
        let targets = Rc::clone(&targets);
        let indexes = (0..targets.len()).cycle().skip(worker * targets.len() / clients);
        workers.push(Worker::new(endpoint, indexes.map_while(move |n| builder.get(&targets[n]).ok())));
    }

    let limits = Limits::timed("lookups", duration, bench.show_progress);
    let before = members.usage().await;
    let totals = generator::run(bench.client, workers, &limits).await?;
    let usage = members.usage().await.since(&before);

    let mut report = Report::of_run("lookup", &totals, 1, &usage);
    report.setting = BTreeMap::from([("clients", clients as u64), size]);
    report.setting.extend(stale.then_some(("stale", 1)));
    Ok(report)
}
