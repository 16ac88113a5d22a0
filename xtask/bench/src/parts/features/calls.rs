//! Times the reports of direct callers on the leader and a follower. Each caller has a connection and reports as often as it is told, as an SDK does.

use std::error::Error;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use kenger_sdk::types::ProcessId;
use kenger_sdk::types::api::path;
use kenger_sdk::types::calls::CallReceipt;
use serde_json::{Value, json};

use super::cost::{Cost, cpu_us};
use crate::clock::{now, pause, wait_until};
use crate::http::Server;
use crate::lab::{Lab, TOKEN};
use crate::members::Members;

/// The callers connect, and learn their interval.
const WARM_UP_SECONDS: u32 = 3;
const SECONDS: u32 = 6;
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
    let mut callers = Callers { member: leader.address, rollout, all: Vec::new(), reports: 0 };
    callers.report(processes, WARM_UP_SECONDS)?;
    let follower_pid = members.pids().into_iter().find(|pid| *pid != leader_pid).ok_or("no follower")?;
    let before_us = [cpu_us(leader_pid)?, cpu_us(follower_pid)?];
    callers.report(processes, SECONDS)?;
    let after_us = [cpu_us(leader_pid)?, cpu_us(follower_pid)?];

    let sent = 2 * callers.reports;
    wait_until("all calls are counted", COUNT_LIMIT, || {
        listed(&leader).is_ok_and(|it| it["now"]["direct_calls"] == sent)
    })?;

    let cost = |(index, member): (usize, &str)| {
        let what = format!("a second of a rollout with direct callers, on {member}");
        let cpu_us = (after_us[index] - before_us[index]) / f64::from(SECONDS);
        Cost::new(what, format!("{processes} processes"), cpu_us)
    };
    Ok(["the leader", "a follower"].into_iter().enumerate().map(cost).collect())
}

fn listed(leader: &Server) -> Result<Value, String> {
    Ok(leader.call("GET", path::ROLLOUT_LIST, &Value::Null)?.json()["data"][0].take())
}

struct Callers {
    member: SocketAddr,
    rollout: Value,
    all: Vec<Caller>,
    reports: u64,
}

struct Caller {
    connection: BufReader<TcpStream>,
    /// Until its next report.
    seconds_left: u8,
}

impl Callers {
    /// Spreads the processes evenly over each second.
    fn report(&mut self, processes: usize, seconds: u32) -> Result<(), String> {
        let mut due = now();
        for process in (0..seconds).flat_map(|_| 0..processes) {
            pause(due.saturating_duration_since(now()));
            due += Duration::from_secs(1) / processes as u32;
            self.take_turn(process).map_err(|error| format!("a caller: {error}"))?;
        }
        Ok(())
    }

    fn take_turn(&mut self, process: usize) -> Result<(), Box<dyn Error>> {
        if process == self.all.len() {
            self.all.push(Caller {
                connection: BufReader::new(TcpStream::connect(self.member)?),
                seconds_left: 1,
            });
        }
        let caller = &mut self.all[process];
        caller.seconds_left -= 1;
        if caller.seconds_left > 0 {
            return Ok(());
        }

        self.reports += 1;
        let calls = ["canary", "stable"].map(|version| {
            json!({"step": 1, "version": version, "method": "GET", "outcome": "success", "status": 200, "latency": 1, "count": 1})
        });
        let id = ProcessId(process as u128);
        let body =
            json!({"ns": "web", "rollout": self.rollout, "process": id, "seq": self.reports, "calls": calls});
        caller.seconds_left = post(&mut caller.connection, self.member, &body.to_string())?.interval_seconds;
        Ok(())
    }
}

fn post(
    connection: &mut BufReader<TcpStream>,
    member: SocketAddr,
    body: &str,
) -> Result<CallReceipt, Box<dyn Error>> {
    let request = format!(
        "POST {} HTTP/1.1\r\nHost: {member}\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: {}\r\n\r\n{body}",
        path::ROLLOUT_CALLS,
        body.len()
    );
    connection.get_mut().write_all(request.as_bytes())?;

    let head: Vec<_> = connection.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).ok_or("no length")?;
    let mut response = vec![0; length.parse()?];
    connection.read_exact(&mut response)?;
    Ok(serde_json::from_value(serde_json::from_slice::<Value>(&response)?["data"].take())?)
}
