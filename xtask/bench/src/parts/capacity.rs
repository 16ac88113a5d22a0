//! Measures a registry with 100,000 nodes: processor time of the heartbeats, memory, and duration of a
//! restart.

use std::time::Duration;

use crate::Plan;
use crate::clock::now;
use crate::lab::Lab;
use crate::load::{BenchReport, bench, median};
use crate::members::Members;
use crate::table::Row;
use crate::usage::resident_of_each;

/// Seconds between two heartbeats of a node.
const INTERVAL_SECONDS: u32 = 10;
const BATCH: &str = "500";
const RESTARTS: usize = 3;
const READY_LIMIT: Duration = Duration::from_secs(60);

pub(crate) fn run(lab: &Lab, plan: &Plan) -> Result<Vec<Row>, String> {
    // A new cluster, because memory depends on earlier loads.
    let lab = &lab.nested("capacity", &lab.kenger)?;
    let members = &mut Members::start(lab)?;

    let (nodes, endpoints) = (plan.nodes.to_string(), members.endpoints());
    bench(lab, &endpoints, &[], &["load", "--unique-metadata", "--nodes", &nodes])?;
    let mut rows = vec![heartbeats(lab, members, plan, "1")?, heartbeats(lab, members, plan, BATCH)?];
    let row = Row::new(format!("{nodes} nodes: memory"), resident_of_each(&members.pids())?);
    let leader = members.leader().ok_or("the cluster has no leader")? + 1;
    rows.push(
        row.conditions(format!("after the above; member {leader} leads; each node has different metadata")),
    );
    rows.push(restart(members, &nodes)?);
    Ok(rows)
}

fn heartbeats(lab: &Lab, members: &Members<'_>, plan: &Plan, batch: &str) -> Result<Row, String> {
    let (nodes, rate) = (plan.nodes.to_string(), (plan.nodes / INTERVAL_SECONDS).to_string());
    let duration = format!("{INTERVAL_SECONDS}s");
    let words = [
        "heartbeat",
        "--registered",
        "--keep",
        "--nodes",
        &nodes,
        "--batch",
        batch,
        "--rate",
        &rate,
        "--duration",
        &duration,
    ];
    let found: BenchReport = bench(lab, &members.endpoints(), &members.pids(), &words)?;
    let cores: Vec<String> = found.cores().iter().map(|share| format!("{share:.2}")).collect();
    let what = match batch {
        "1" => format!("{nodes} nodes: heartbeats, singly"),
        _ => format!("{nodes} nodes: heartbeats by {batch}"),
    };
    let ours = format!("{:.0}/s, p99 {:.1} ms", found.per_second(), found.latency_ms("p99"));
    let conditions =
        format!("each node one in {INTERVAL_SECONDS} s; one run of {duration}; share of a core, each member");
    Ok(Row::new(what, ours).cpu(format!("{} cores", cores.join(", "))).conditions(conditions))
}

fn restart(members: &mut Members<'_>, nodes: &str) -> Result<Row, String> {
    let mut seconds = Vec::new();
    for _ in 0..RESTARTS {
        let follower = (0..3).find(|place| members.leader() != Some(*place)).unwrap_or(0);
        members.stop(follower)?;
        let began = now();
        members.restart(follower)?;
        members.wait_ready(follower, READY_LIMIT)?;
        seconds.push(began.elapsed().as_secs_f64());
    }
    let longest = seconds.iter().copied().fold(0.0, f64::max);
    let ours = format!("median {:.2} s, longest {longest:.2} s", median(seconds));
    let conditions =
        format!("a follower stopped in order, from its start to 200 of /readyz; {RESTARTS} times");
    Ok(Row::new(format!("{nodes} nodes: restart"), ours).conditions(conditions))
}
