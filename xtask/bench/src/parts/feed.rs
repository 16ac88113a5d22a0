//! Measures how soon subscribers and gateways receive a change.

use std::process::Command;

use crate::Plan;
use crate::lab::Lab;
use crate::load::{BenchReport, bench, median};
use crate::members::Members;
use crate::table::Row;

const GATEWAYS: usize = 10;
const NODES: &str = "1000";
const NAMESPACE: &str = "route";

pub(crate) fn watch(lab: &Lab, members: &Members<'_>, plan: &Plan) -> Result<Vec<Row>, String> {
    let row = |(watchers, changes): (u32, u32)| {
        let words = ["watch", "--watchers", &watchers.to_string(), "--changes", &changes.to_string()];
        let runs = (0..plan.rounds).map(|_| bench(lab, &members.endpoints(), &members.pids(), &words));
        let runs: Vec<BenchReport> = runs.collect::<Result<_, _>>()?;

        let conditions = format!(
            "spread over three members; {changes} changes in a row, at {:.0}/s; p99 from the request {:.1} ms; medians of {} runs",
            median(runs.iter().map(BenchReport::per_second)),
            median(runs.iter().map(|run| run.also("p99_ms_from_the_request"))),
            plan.rounds
        );
        let what = format!("acknowledgement to event, {watchers} subscribers");
        Ok(Row::new(what, latencies(&runs)).conditions(conditions))
    };
    [(10, plan.watch_changes), (1_000, plan.watch_changes / 5)].into_iter().map(row).collect()
}

pub(crate) fn route(lab: &Lab, members: &Members<'_>, plan: &Plan) -> Result<Vec<Row>, String> {
    let mut gateways = Vec::new();
    for number in 1..=GATEWAYS {
        gateways.push(members.gateway(&format!("gateway-{number}"), NAMESPACE, Command::new(&lab.kenger))?);
    }
    let urls: Vec<String> = gateways.iter().map(|(_, listen)| format!("http://{listen}")).collect();
    let (urls, changes) = (urls.join(","), plan.route_changes.to_string());
    let mut runs = Vec::new();
    for _ in 0..plan.rounds {
        let words =
            ["route", "--ns", NAMESPACE, "--gateways", &urls, "--nodes", NODES, "--changes", &changes];
        runs.push(bench(lab, &members.endpoints(), &[], &words)?);
    }
    for (gateway, _) in &mut gateways {
        gateway.stop()?;
    }
    let burst =
        median(runs.iter().map(|found| found.also("ms_of_the_slowest_gateway_just_after_all_nodes_came")));
    let row = Row::new("acknowledgement to routing", latencies(&runs));
    let conditions = format!(
        "{GATEWAYS} gateways, {NODES} nodes, each gateway asked without a pause during each of {changes} changes; \
         medians of {} runs; when all nodes registered at once, the slowest gateway \
         took {burst:.0} ms",
        plan.rounds
    );
    Ok(vec![row.conditions(conditions)])
}

fn latencies(runs: &[BenchReport]) -> String {
    let of = |quantile| median(runs.iter().map(|found| found.latency_ms(quantile)));
    format!("p50 {:.2} ms, p99 {:.2} ms, max {:.2} ms", of("p50"), of("p99"), of("max"))
}
