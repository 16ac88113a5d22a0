//! Consul, as one agent in development mode.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use super::Plan;
use super::clock::wait_until;
use super::cluster::POLL_LIMIT;
use super::http::Server;
use super::lab::{Lab, Process, free_addresses};

const START_LIMIT: Duration = Duration::from_secs(60);

pub(super) struct Consul {
    pub(super) api: Server,
    pub(super) dns: SocketAddr,
    process: Process,
}

impl Consul {
    /// Returns `None` if it is not installed.
    pub(super) fn start(lab: &Lab, plan: &Plan) -> Result<Option<Self>, String> {
        let program = plan.rivals_prefix.as_ref().map(|prefix| prefix.join("bin/consul"));
        let Some(program) = program.filter(|program| program.is_file()) else { return Ok(None) };

        let [http, dns, server, serf] = free_addresses()?;
        let ports = json!({
            "http": http.port(), "dns": dns.port(), "server": server.port(), "serf_lan": serf.port(), "serf_wan": -1, "grpc": -1,
        });
        let config = json!({"ports": ports, "disable_update_check": true, "log_level": "err", "bind_addr": "127.0.0.1"});
        let config = lab.write("consul.json", &config.to_string())?;
        let process =
            lab.start("consul", Command::new(program).args(["agent", "-dev", "-config-file"]).arg(config))?;

        let api = Server { address: http, token: None };
        let has_leader =
            || api.get("/v1/status/leader", POLL_LIMIT).is_ok_and(|answer| answer.body.contains(':'));
        wait_until("Consul has a leader", START_LIMIT, has_leader)?;
        Ok(Some(Self { api, dns, process }))
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.pid()
    }
}
