//! Measures DNS queries per CPU-second, beside Consul. `dnsperf` makes the load.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::{WithAdapters, dns_address};
use crate::Plan;
use crate::cluster::Cluster;
use crate::consul::Consul;
use crate::http::Server;
use crate::lab::{Lab, output};
use crate::load::median;
use crate::saturation::cpu_ns;
use crate::table::Row;

const SERVICES: u16 = 100;
/// Consul returns at most three records over UDP.
const NODES_PER_SERVICE: u16 = 3;

/// A name server, and the API that fills it.
struct Subject {
    api: Server,
    dns: SocketAddr,
    pid: u32,
}

pub(crate) fn run(lab: &Lab, plan: &Plan) -> Result<Vec<Row>, String> {
    let lab = lab.nested("dns", &lab.kenger)?;
    let members = Cluster::<WithAdapters>::start(&lab)?;
    let api = members.servers().swap_remove(0);
    let ours = Subject { dns: dns_address(api.address), api, pid: members.pids()[0] };
    let consul = Consul::start(&lab, plan)?;
    let theirs =
        consul.as_ref().map(|consul| Subject { api: consul.api.clone(), dns: consul.dns, pid: consul.pid() });
    let subjects: Vec<_> = [ours].into_iter().chain(theirs).collect();
    subjects.iter().try_for_each(|subject| subject.register())?;

    let mut rows = Vec::new();
    for kind in ["A", "SRV"] {
        let queries: String =
            (0..SERVICES).map(|service| format!("s{service}.service.consul {kind}\n")).collect();
        let queries = lab.write("queries.txt", &queries)?;
        let mut rates = vec![Vec::new(); subjects.len()];
        for _ in 0..plan.rounds {
            for (subject, rates) in subjects.iter().zip(&mut rates) {
                rates.push(subject.queries_per_cpu_second(&queries, plan)?);
            }
        }

        let rates: Vec<_> = rates.into_iter().map(median).collect();
        let mut row = Row::new(format!("DNS, {kind}"), format!("{:.0} per CPU-second", rates[0]));
        if let Some(theirs) = rates.get(1) {
            row = row.compared_with(format!("Consul {theirs:.0}"), rates[0] / theirs);
        }
        rows.push(row.conditions(format!(
            "UDP, {SERVICES} services of {NODES_PER_SERVICE} nodes, 100 queries in flight; CPU time of the whole \
             process; Consul in dev mode; median of {} × {}, interleaved",
            plan.rounds,
            plan.run_time()
        )));
    }
    Ok(rows)
}

impl Subject {
    fn register(&self) -> Result<(), String> {
        for (service, node) in
            (0..SERVICES).flat_map(|service| (1..=NODES_PER_SERVICE).map(move |node| (service, node)))
        {
            let body = json!({
                "Name": format!("s{service}"), "ID": format!("s{service}-n{node}"), "Address": format!("127.1.{service}.{node}"),
                "Port": 8_080, "Check": {"TTL": "1h", "Status": "passing"},
            });
            self.api.call("PUT", "/v1/agent/service/register", &body)?;
        }
        Ok(())
    }

    /// Counts only responses without an error.
    fn queries_per_cpu_second(&self, queries: &Path, plan: &Plan) -> Result<f64, String> {
        let mut dnsperf = Command::new("dnsperf");
        dnsperf.args(["-s", &self.dns.ip().to_string(), "-p", &self.dns.port().to_string()]);
        dnsperf.args(["-l", &plan.run_seconds.to_string(), "-d"]).arg(queries);

        let before_ns = cpu_ns(self.pid).map_err(|error| error.to_string())?;
        let report = String::from_utf8_lossy(&output(&mut dnsperf)?).into_owned();
        let used_ns = cpu_ns(self.pid).map_err(|error| error.to_string())?.saturating_sub(before_ns);
        let count = report
            .split("NOERROR")
            .nth(1)
            .and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
        Ok(count.ok_or(format!("no query has succeeded: {report}"))? / (used_ns as f64 / 1e9))
    }
}
