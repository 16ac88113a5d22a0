//! Times the reports of direct callers on the leader. Each caller has a connection and reports once a second, as a process does.

use std::error::Error;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use kenger_sdk::types::ProcessId;
use kenger_sdk::types::api::path;
use serde_json::{Value, json};

use super::cost::{Cost, cpu_us};
use crate::clock::{now, pause, wait_until};
use crate::http::Server;
use crate::lab::{Lab, TOKEN};
use crate::members::Members;

const SECONDS: u32 = 5;
const COUNT_LIMIT: Duration = Duration::from_secs(15);

pub(super) fn measure(lab: &Lab, processes: usize) -> Result<Vec<Cost>, String> {
    let members = Members::start(lab)?;
    let (leader, leader_pid) = members.leader_process()?;
    for (port, version) in [(1, "v1"), (2, "v2")] {
        members.register_with("web", ([127, 0, 0, 1], port).into(), 100, &json!({"version": version}))?;
    }
    members.start_rollout("web", 25)?;
    let rollout = listed(&leader)?["rollouts"][0]["id"].take();

    // SDKs use the first member of their list, so all may report to the leader.
    let before_us = cpu_us(leader_pid)?;
    report(leader.address, &rollout, processes).map_err(|error| format!("a caller: {error}"))?;
    let cpu_us = (cpu_us(leader_pid)? - before_us) / f64::from(SECONDS);

    let sent = 2 * processes as u64 * u64::from(SECONDS);
    wait_until("all calls are counted", COUNT_LIMIT, || {
        listed(&leader).is_ok_and(|it| it["now"]["direct_calls"] == sent)
    })?;
    Ok(vec![Cost::new("a second of a rollout with direct callers", format!("{processes} processes"), cpu_us)])
}

fn listed(leader: &Server) -> Result<Value, String> {
    Ok(leader.call("GET", path::ROLLOUT_LIST, &Value::Null)?.json()["data"][0].take())
}

fn report(member: SocketAddr, rollout: &Value, processes: usize) -> Result<(), Box<dyn Error>> {
    let calls = ["canary", "stable"].map(|version| {
        json!({"step": 1, "version": version, "method": "GET", "outcome": "success", "status": 200, "latency": 1, "count": 1})
    });
    let mut connections = Vec::new();
    let mut due = now();
    for seq in 1..=SECONDS {
        for process in 0..processes {
            pause(due.saturating_duration_since(now()));
            due += Duration::from_secs(1) / processes as u32;
            if seq == 1 {
                connections.push(BufReader::new(TcpStream::connect(member)?));
            }

            let id = ProcessId(process as u128);
            let body = json!({"ns": "web", "rollout": rollout, "process": id, "seq": seq, "uptime": 3600, "calls": calls});
            post(&mut connections[process], member, &body.to_string())?;
        }
    }
    Ok(())
}

fn post(connection: &mut BufReader<TcpStream>, member: SocketAddr, body: &str) -> Result<(), Box<dyn Error>> {
    let request = format!(
        "POST {} HTTP/1.1\r\nHost: {member}\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: {}\r\n\r\n{body}",
        path::ROLLOUT_CALLS,
        body.len()
    );
    connection.get_mut().write_all(request.as_bytes())?;

    let head: Vec<_> = connection.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).ok_or("no length")?;
    Ok(connection.read_exact(&mut vec![0; length.parse()?])?)
}
