//! Fills a cluster with nodes.

use std::collections::BTreeMap;

use kenger_types::api::{NodeRegister, path};

use super::context::Bench;
use super::generator::{self, Limits, Members, Report, RequestBuilder, Totals, Worker};
use super::workload;
use crate::args::LoadArgs;
use crate::error::CommandError;

/// The number of connections that register nodes before another benchmark.
pub(super) const FILL_CLIENTS: usize = 64;

pub(super) async fn run(
    bench: &Bench<'_>,
    members: &Members<'_>,
    LoadArgs { nodes, clients, ttl, unique_metadata, .. }: LoadArgs,
) -> Result<Report, CommandError> {
    let before = members.usage().await;
    let ns = bench.ns.clone();
    let registration = if unique_metadata { workload::unique_registration } else { workload::registration };
    let totals = fill(bench, nodes, clients, move |n| registration(&ns, n, Some(ttl.get()))).await?;
    let usage = members.usage().await.since(&before);
    let mut report = Report::of_run("load", &totals, 1, &usage);
    report.setting = BTreeMap::from([("nodes", u64::from(nodes)), ("clients", clients as u64)]);
    report.setting.extend(unique_metadata.then_some(("unique_metadata", 1)));
    bench.output.remark(&format!(
        "the nodes stay in namespace {0:?}; delete them with `kengerctl bench load --ns {0} --cleanup`",
        bench.ns
    ));
    Ok(report)
}

/// Registers the nodes with the numbers below `nodes`. `registration` makes the request of each.
pub(super) async fn fill(
    bench: &Bench<'_>,
    nodes: u32,
    clients: usize,
    registration: impl Fn(u32) -> Result<NodeRegister, CommandError> + Clone + 'static,
) -> Result<Totals, CommandError> {
    let clients = clients.min(nodes as usize);
    let mut workers = Vec::with_capacity(clients);
    for (worker, endpoint) in bench.client.endpoints().iter().cycle().take(clients).enumerate() {
        let builder = RequestBuilder::new(bench.client, endpoint)?;
        let registration = registration.clone();
        let numbers = (0..nodes).skip(worker).step_by(clients);
        let requests =
            numbers.map_while(move |n| builder.post(path::NODE_REGISTER, &registration(n).ok()?).ok());
        workers.push(Worker::new(endpoint, requests));
    }
    let limits = Limits {
        duration: None,
        operations: Some(u64::from(nodes)),
        per_request: 1,
        show_progress: bench.show_progress,
        title: "registering nodes",
    };
    generator::run(bench.client, workers, &limits).await
}
