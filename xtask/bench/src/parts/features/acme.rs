//! Times the leader's work for ACME orders. The CA is Pebble on loopback, which validates nothing.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::cost::{Cost, cpu_us};
use super::store::put_routes;
use crate::clock::{pause, wait_until};
use crate::http::Server;
use crate::lab::{Lab, Process, free_addresses};
use crate::members::Members;
use crate::parts::front_door::create_certificate;
use crate::tools;

const START_LIMIT: Duration = Duration::from_secs(20);
/// The leader's CPU time includes the polls, so they are rare.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLLS_MAX: usize = 300;

/// Returns `None` without Pebble.
pub(super) fn measure(lab: &Lab, hosts: usize) -> Result<Option<Cost>, String> {
    if tools::missing(&["pebble", "openssl"]).is_some() {
        return Ok(None);
    }
    let members = Members::start(lab)?;
    let (leader, pid) = members.leader_process()?;
    put_routes(&leader, (0..hosts).map(|n| (format!("s{n}.example.com"), "site".to_owned())))?;

    let [http, https] = free_addresses()?;
    let mut command = Command::new(&lab.kenger);
    command.args(["gateway", "--http", &http.to_string(), "--https", &https.to_string()]);
    let _gateway = members.start_gateway("gateway", command, http)?;
    let (_pebble, directory_flags) = start_pebble(lab)?;

    let before_us = cpu_us(pid)?;
    let probe = format!("--probe-address={http}");
    members.ctl(&["acme", "enable", "--agree-terms", &probe, &directory_flags[0], &directory_flags[1]])?;
    for _ in 0..POLLS_MAX {
        pause(POLL_INTERVAL);
        if issued(&leader)? == hosts {
            let per_order_us = (cpu_us(pid)? - before_us) / hosts as f64;
            return Ok(Some(Cost::new("an ACME order", format!("{hosts} hosts"), per_order_us)));
        }
    }
    Err(format!("only {} of {hosts} certificates were issued", issued(&leader)?))
}

/// Returns the flags of `acme enable` that name it, too.
fn start_pebble(lab: &Lab) -> Result<(Process, [String; 2]), String> {
    let [address, management] = free_addresses()?;
    let [certificate, key] = create_certificate(lab)?;
    let config = json!({"pebble": {
        "listenAddress": address, "managementListenAddress": management, "certificate": certificate, "privateKey": key,
    }});

    let mut command = Command::new("pebble");
    command.arg("-config").arg(lab.write("pebble.json", &config.to_string())?);
    command.envs([
        ("PEBBLE_VA_ALWAYS_VALID", "1"),
        ("PEBBLE_VA_NOSLEEP", "1"),
        ("PEBBLE_WFE_NONCEREJECT", "0"),
    ]);
    let process = lab.start("pebble", &mut command)?;
    wait_until("Pebble listens", START_LIMIT, || TcpStream::connect(address).is_ok())?;

    let flags =
        [format!("--directory=https://{address}/dir"), format!("--directory-ca={}", certificate.display())];
    Ok((process, flags))
}

fn issued(leader: &Server) -> Result<usize, String> {
    let list = leader.call("GET", "/api/cert/list", &Value::Null)?.json();
    let statuses = list["data"]["certificates"].as_array().into_iter().flatten();
    Ok(statuses.filter(|status| status["certificate"].is_object()).count())
}
