//! Measures how soon subscribers and gateways receive a change.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use serde_json::json;

use crate::Plan;
use crate::clock::now;
use crate::cluster::CALL_LIMIT;
use crate::lab::{Lab, TOKEN};
use crate::load::{BenchReport, bench, median, quantile};
use crate::members::Members;
use crate::table::Row;

const GATEWAYS: usize = 10;
const NODES: &str = "1000";
const NAMESPACE: &str = "route";
const FAN_OUT_NAMESPACE: &str = "fan-out";
const FAN_OUT_SUBSCRIBERS: usize = 1_000;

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
    let changes = plan.watch_changes / 5;
    [row((10, plan.watch_changes)), row((1_000, changes)), fan_out(members, changes, plan)]
        .into_iter()
        .collect()
}

/// Measures one change at a time, with subscribers that only read lines. As many SDK clients need about as much
/// CPU time as the members do.
fn fan_out(members: &Members<'_>, changes: u32, plan: &Plan) -> Result<Row, String> {
    let node = SocketAddr::from(([127, 0, 0, 1], 1));
    members.register(FAN_OUT_NAMESPACE, node, 1)?;
    let servers = members.servers();
    let subscribing =
        servers.iter().cycle().take(FAN_OUT_SUBSCRIBERS).map(|server| subscribe(server.address));
    let mut feeds = subscribing.collect::<io::Result<Vec<_>>>().map_err(|error| error.to_string())?;

    let mut rounds = Vec::new();
    for round in 0..plan.rounds {
        let mut latencies_ms = Vec::new();
        for change in 0..changes {
            let mark = format!("change-{round}-{change}");
            let sent = now();
            members.register_with(FAN_OUT_NAMESPACE, node, 1, &json!({ "mark": mark }))?;
            feeds
                .iter_mut()
                .try_for_each(|feed| read_until(feed, &mark))
                .map_err(|error| error.to_string())?;
            latencies_ms.push(sent.elapsed().as_secs_f64() * 1e3);
        }
        rounds.push(latencies_ms);
    }

    let ms = |share| median(rounds.iter().map(|round| quantile(round.iter().copied(), share)));
    let what = format!("request to the last of {FAN_OUT_SUBSCRIBERS} subscribers");
    let row = Row::new(what, format!("p50 {:.1} ms, p99 {:.1} ms", ms(0.5), ms(0.99)));
    Ok(row.conditions(format!(
        "spread over three members; {changes} single changes; medians of {} runs",
        plan.rounds
    )))
}

fn subscribe(member: SocketAddr) -> io::Result<BufReader<TcpStream>> {
    let mut stream = TcpStream::connect(member)?;
    stream.set_read_timeout(Some(CALL_LIMIT))?;
    let headers = format!("host: {member}\r\nauthorization: Bearer {TOKEN}\r\n");
    stream.write_all(
        format!("GET /api/upstream/watch?ns={FAN_OUT_NAMESPACE} HTTP/1.1\r\n{headers}\r\n").as_bytes(),
    )?;

    let mut feed = BufReader::new(stream);
    read_until(&mut feed, "bookmark").map(|()| feed)
}

fn read_until(feed: &mut impl BufRead, text: &str) -> io::Result<()> {
    for line in feed.lines() {
        if line?.contains(text) {
            return Ok(());
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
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
