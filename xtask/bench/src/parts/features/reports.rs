//! Times the report of a gateway with many busy services, and checks that it accounts for every request.

use std::process::Command;
use std::time::Duration;

use kenger_sdk::types::gateway::{Gateway, NamespaceTraffic, WithDiagnostics};
use serde_json::{Value, json};

use super::cost::{Cost, time_process};
use super::files;
use super::store::{for_each, put_routes};
use crate::Plan;
use crate::clock::retry;
use crate::http::Server;
use crate::lab::{Lab, free_addresses};
use crate::members::Members;

const REQUESTS_PER_SERVICE: usize = 5;
const REPORT_LIMIT: Duration = Duration::from_secs(15);

pub(super) fn measure(lab: &Lab, plan: &Plan, services: usize) -> Result<Vec<Cost>, String> {
    let members = Members::start(lab)?;
    let (leader, leader_pid) = members.leader_process()?;
    let [node, listen] = free_addresses()?;
    let site = lab.nested("site", &lab.kenger)?;
    let _node = files::start(&site, node)?;

    put_routes(&leader, (0..services).map(|n| (format!("127.0.0.1/s{n}"), format!("s{n}"))))?;
    for_each(services, |n| {
        site.write(&format!("s{n}"), "page")?;
        members.register(&format!("s{n}"), node, 100)
    })?;
    let mut command = Command::new(&lab.kenger);
    command.args(["gateway", "--http", &listen.to_string()]);
    let gateway = members.start_gateway("gateway", command, listen)?;

    let visitor = Server { address: listen, token: None };
    let requests = services * REQUESTS_PER_SERVICE;
    let visit = |n| visitor.call("GET", &format!("/s{}", n % services), &Value::Null).map(drop);
    // The gateway listens before it knows the routes.
    retry(REPORT_LIMIT, || visit(0))?;
    for_each(requests - 1, |n| visit(n + 1))?;
    retry(REPORT_LIMIT, || check_total(&leader, requests as u64))?;

    // Only a change makes the leader ask for a new report each time.
    let report = |n: usize| {
        let weight = json!({"ns": "s0", "host": node.ip(), "port": node.port(), "weight": 1 + n % 2});
        leader.call("POST", "/api/upstream/node/weight", &weight)?;
        leader.call("GET", "/api/upstream/gateway/wait?wait=5s", &Value::Null).map(drop)
    };
    let cost = |place, pid| {
        let what = format!("a change that waits for a gateway's report, {place}");
        Ok(Cost::new(what, format!("{services} busy services"), time_process(pid, plan, report)?))
    };
    [cost("on the gateway", gateway.pid()), cost("on the leader", leader_pid)].into_iter().collect()
}

fn check_total(leader: &Server, sent: u64) -> Result<(), String> {
    let mut list = leader.call("GET", "/api/upstream/gateway/list?refresh=true", &Value::Null)?.json();
    let gateway: WithDiagnostics<Gateway> =
        serde_json::from_value(list["data"][0].take()).map_err(|error| error.to_string())?;

    let listed: u64 = gateway.namespaces.values().map(NamespaceTraffic::requests).sum();
    match listed + gateway.diagnostics.omitted.requests {
        counted if counted == sent => Ok(()),
        counted => Err(format!("the gateway's report has {counted} of {sent} requests")),
    }
}
