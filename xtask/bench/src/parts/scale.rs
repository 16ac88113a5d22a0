//! Grows a new cluster to 1,000,000 nodes. Measures its memory on the way, and whether snapshots cause elections.

use std::time::Duration;

use crate::Plan;
use crate::clock::pause;
use crate::lab::Lab;
use crate::load::RunningLoad;
use crate::members::Members;
use crate::table::Row;
use crate::usage::resident_of_each;

/// The sizes at which memory is read, as multiples of [`Plan::nodes`].
const STEPS: [u32; 4] = [1, 3, 6, 10];
/// Lets the last snapshot finish.
const SETTLE: Duration = Duration::from_secs(3);
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn run(lab: &Lab, plan: &Plan) -> Result<Vec<Row>, String> {
    let lab = lab.nested("scale", &lab.kenger)?;
    let members = Members::start(&lab)?;
    let metric = |name| members.servers()[0].metric(name, METRICS_TIMEOUT);
    let first_term = metric("kenger_raft_term")?;

    let mut rows = Vec::new();
    let mut registered = 0;
    for nodes in STEPS.map(|step| step * plan.nodes) {
        let words = ["load", "--ns", &format!("up-to-{nodes}"), "--nodes", &(nodes - registered).to_string()];
        let load = RunningLoad::start(&lab, &members.endpoints(), &words)?.finish()?;
        registered = nodes;
        pause(SETTLE);

        let conditions = format!(
            "registered at {:.0}/s, p99 {:.0} ms, max {:.0} ms, {} failed; {} snapshots and {} elections so far",
            load.per_second(),
            load.latency_ms("p99"),
            load.latency_ms("max"),
            load.failed(),
            metric("kenger_snapshots_total")?,
            metric("kenger_raft_term")? - first_term,
        );
        let row = Row::new(format!("growing to {nodes} nodes"), resident_of_each(&members.pids())?);
        rows.push(row.conditions(conditions));
    }
    Ok(rows)
}
