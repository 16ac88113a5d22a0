//! The proxies in front of the programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::sleep;

use super::program::{PORT, Program, Registry};
use crate::harness::{Api, Cluster, Process, free_ip, kenger_command};

/// The port of the first program; the others follow.
const FIRST_PORT: u16 = 18_080;
const ADMIN_PORT: u16 = 8_081;

/// nginx does not report when its new workers have taken over, so people wait before they stop the program.
const AFTER_RELOAD: Duration = Duration::from_secs(1);

pub(super) const KENGER: &str = "kenger";

/// A running proxy. Each program has a port of its own.
pub(super) struct Front {
    kind: Kind,
    ip: Ipv4Addr,
    directory: PathBuf,
}

enum Kind {
    Gateway { apis: Vec<Api>, members: String, token: String, _process: Process },
    Nginx { process: Mutex<Process>, upstreams: Mutex<BTreeMap<String, BTreeSet<String>>> },
}

impl Front {
    /// Starts a Kenger gateway.
    pub(super) async fn gateway(cluster: &Cluster, programs: &[Program]) -> Result<Self, String> {
        let (ip, directory) = (free_ip(), cluster.directory().to_owned());
        let apis = cluster.apis();
        let members = apis.iter().map(|api| api.url.clone()).collect::<Vec<_>>().join(",");
        let token = cluster.pinned_token();
        let mut command = kenger_command();
        command.args(["gateway", "--registry", &members, "--admin", &format!("{ip}:{ADMIN_PORT}")]);
        for program in programs {
            let listener = format!("{ip}:{}={}", port_of(*program), program.namespace());
            command.args(["--listen", &listener]);
        }
        command.arg("--cache-file").arg(directory.join("gateway.cache")).env("KENGER_GATEWAY_TOKEN", &token);
        let process = Process::start("gateway", &mut command, &directory.join("gateway.log"), None);
        Ok(Self { kind: Kind::Gateway { apis, members, token, _process: process }, ip, directory })
    }

    /// Starts nginx, without any upstream server yet.
    pub(super) fn nginx(cluster: &Cluster, programs: &[Program]) -> Result<Self, String> {
        let (ip, directory) = (free_ip(), cluster.directory().join("nginx"));
        std::fs::create_dir_all(&directory).map_err(|error| error.to_string())?;
        let upstreams = programs.iter().map(|program| (program.to_string(), BTreeSet::new())).collect();
        write_configuration(&directory, ip, &upstreams)?;
        let mut command = Command::new("nginx");
        command.arg("-p").arg(&directory).args(["-c", "nginx.conf", "-e", "error.log"]);
        let process = Process::start("nginx", &mut command, &directory.join("nginx.log"), None);
        let kind = Kind::Nginx { process: Mutex::new(process), upstreams: Mutex::new(upstreams) };
        Ok(Self { kind, ip, directory })
    }

    pub(super) fn name(&self) -> &'static str {
        match self.kind {
            Kind::Gateway { .. } => KENGER,
            Kind::Nginx { .. } => "nginx",
        }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn can_serve(&self, program: Program) -> bool {
        matches!(self.kind, Kind::Gateway { .. }) || program.is_independent()
    }

    pub(super) fn url(&self, program: Program) -> String {
        format!("http://{}:{}{}", self.ip, port_of(program), program.path())
    }

    /// Returns what a program needs to register.
    pub(super) fn registry(&self) -> Option<Registry<'_>> {
        match &self.kind {
            Kind::Gateway { members, token, .. } => Some(Registry { members, token }),
            Kind::Nginx { .. } => None,
        }
    }

    /// Returns true if the program is in service. Adds it to the upstream list of nginx.
    pub(super) async fn has(&self, program: Program, host: &str) -> bool {
        if let Kind::Gateway { apis, .. } = &self.kind {
            // One member may be down. The caller retries.
            let nodes = apis[fastrand::usize(..apis.len())].nodes().await.unwrap_or_default();
            let namespace = program.namespace();
            return nodes.iter().any(|node| {
                node.ns == namespace && node.host.as_str() == host && node.draining_weight.is_none()
            });
        }
        self.change(program, |hosts| hosts.insert(host.to_owned())).is_ok()
    }

    /// Prepares the stop of a program: removes it from the upstream list of nginx. Kenger learns of it from the program.
    pub(super) async fn remove(&self, program: Program, host: &str) -> Result<(), String> {
        self.change(program, |hosts| hosts.remove(host))?;
        if let Kind::Nginx { .. } = self.kind {
            sleep(AFTER_RELOAD).await;
        }
        Ok(())
    }

    /// Changes the upstream list of nginx, and reloads it.
    fn change(
        &self,
        program: Program,
        change: impl FnOnce(&mut BTreeSet<String>) -> bool,
    ) -> Result<(), String> {
        let Kind::Nginx { process, upstreams } = &self.kind else { return Ok(()) };
        let mut upstreams = upstreams.lock().unwrap();
        change(upstreams.entry(program.to_string()).or_default());
        write_configuration(&self.directory, self.ip, &upstreams)?;
        process.lock().unwrap().signal(Signal::SIGHUP);
        Ok(())
    }
}

fn port_of(program: Program) -> u16 {
    let place = Program::ALL.iter().position(|other| *other == program).unwrap_or_default();
    FIRST_PORT + u16::try_from(place).unwrap_or_default()
}

fn write_configuration(
    directory: &Path,
    ip: Ipv4Addr,
    upstreams: &BTreeMap<String, BTreeSet<String>>,
) -> Result<(), String> {
    let mut text = "daemon off;\npid nginx.pid;\nevents {}\nhttp {\n  access_log off;\n".to_owned();
    for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"] {
        let _ = writeln!(text, "  {kind}_temp_path {kind};");
    }
    text += "  map $http_upgrade $connection_upgrade { default upgrade; '' ''; }\n";
    for program in Program::ALL {
        let Some(hosts) = upstreams.get(&program.to_string()) else { continue };
        let servers: String = hosts.iter().map(|host| format!("server {host}:{PORT}; ")).collect();
        // An upstream needs a server.
        let servers = if servers.is_empty() { "server 127.0.0.1:1; ".to_owned() } else { servers };
        let port = port_of(program);
        let _ = write!(
            text,
            "  upstream {program} {{ {servers}keepalive 16; }}\n  server {{ listen {ip}:{port}; location / {{\n    \
             proxy_pass http://{program}; proxy_http_version 1.1;\n    \
             proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $connection_upgrade; }} }}\n"
        );
    }
    std::fs::write(directory.join("nginx.conf"), text + "}\n").map_err(|error| error.to_string())
}
