//! Starts the gateway, nginx and haproxy, each in front of services of its own, with the settings that a careful user
//! chooses.

use std::net::SocketAddr;
use std::process::Command;

use nix::sys::signal::Signal;
use xtask::workspace::find_program;

use super::lab::{Lab, Process, free_addresses};
use super::members::Members;
use super::nginx;

/// Describes the settings of nginx and haproxy in the report.
pub(super) const SETTINGS: &str = "Failed requests: nginx has max_fails=1 fail_timeout=1s and tries the next node on \
                                   errors; haproxy checks each second, redispatches, and retries 3 times, but no POST \
                                   that was sent.";
const OURS: &str = "gateway";
const WEIGHT: u32 = 100;
/// Largest number of services behind one proxy.
const SERVICES_MAX: usize = 3;

/// A proxy and the services behind it.
pub(super) struct Rival<'a> {
    pub(super) name: &'static str,
    pub(super) address: SocketAddr,
    services: Vec<Service<'a>>,
    /// The namespace of the services, if the proxy is Kenger's gateway.
    ns: Option<String>,
    _process: Process,
}

impl Rival<'_> {
    /// Ends one service without deregistering it.
    pub(super) fn end(&mut self, turn: usize, signal: Signal) -> Result<(), String> {
        let place = turn % self.services.len();
        self.services[place].end(signal)
    }

    /// Starts all services that do not run and registers them, as an SDK does.
    pub(super) fn restart(&mut self, members: &Members<'_>) -> Result<(), String> {
        for service in self.services.iter_mut().filter(|service| service.process.is_none()) {
            service.run()?;
            if let Some(ns) = &self.ns {
                members.register(ns, service.address, WEIGHT)?;
            }
        }
        Ok(())
    }
}

/// A service that can be ended and started again at the same address.
struct Service<'a> {
    lab: &'a Lab,
    name: String,
    address: SocketAddr,
    /// Options of `cargo xtask bench service`, which decide when the service closes connections.
    service_options: &'static [&'static str],
    process: Option<Process>,
}

impl<'a> Service<'a> {
    fn start(
        lab: &'a Lab,
        name: String,
        address: SocketAddr,
        service_options: &'static [&'static str],
    ) -> Result<Self, String> {
        let mut service = Self { lab, name, address, service_options, process: None };
        service.run()?;
        nginx::wait_for_answer(lab, &service.name, address)?;
        Ok(service)
    }

    fn run(&mut self) -> Result<(), String> {
        let own = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut command = Command::new(own);
        command.args(["service", "--listen", &self.address.to_string()]).args(self.service_options);
        self.process = Some(self.lab.start(&self.name, &mut command)?);
        Ok(())
    }

    fn end(&mut self, signal: Signal) -> Result<(), String> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        if signal == Signal::SIGTERM {
            return process.stop();
        }
        process.kill();
        Ok(())
    }
}

/// Starts all proxies, each with `count` services (at most 3).
pub(super) fn start<'a>(
    lab: &'a Lab,
    members: &Members<'_>,
    name: &str,
    count: usize,
    service_options: &'static [&'static str],
) -> Result<Vec<Rival<'a>>, String> {
    let mut rivals = Vec::new();
    for rival in [OURS, "nginx", "haproxy"] {
        let [front, services @ ..]: [SocketAddr; SERVICES_MAX + 1] = free_addresses()?;
        let addresses = &services[..count.min(SERVICES_MAX)];
        let label = format!("{name}-{rival}");
        let services = (1..)
            .zip(addresses)
            .map(|(number, address)| {
                Service::start(lab, format!("{label}-{number}"), *address, service_options)
            })
            .collect::<Result<_, _>>()?;
        let (process, address) = match rival {
            OURS => gateway(lab, members, &label, addresses)?,
            "nginx" => (nginx(lab, &label, front, addresses)?, front),
            _ => {
                let program = find_program("haproxy").ok_or("there is no haproxy")?;
                (haproxy(lab, &label, Command::new(program), front, addresses)?, front)
            }
        };
        nginx::wait_for_answer(lab, &label, address)?;
        let ns = (rival == OURS).then_some(label);
        rivals.push(Rival { name: rival, address, services, ns, _process: process });
    }
    Ok(rivals)
}

fn gateway(
    lab: &Lab,
    members: &Members<'_>,
    name: &str,
    services: &[SocketAddr],
) -> Result<(Process, SocketAddr), String> {
    services.iter().try_for_each(|address| members.register(name, *address, WEIGHT))?;
    members.gateway(name, name, Command::new(&lab.kenger))
}

fn nginx(lab: &Lab, name: &str, front: SocketAddr, services: &[SocketAddr]) -> Result<Process, String> {
    let program = find_program("nginx").ok_or("there is no nginx")?;
    let nodes: Vec<String> =
        services.iter().map(|address| format!("{address} max_fails=1 fail_timeout=1s")).collect();
    let http = nginx::upstream(&nodes) + &nginx::server(front, "proxy_connect_timeout 1s;\n");
    nginx::start(lab, name, Command::new(program), &http, nginx::CONNECTIONS)
}

/// Starts haproxy, with `command` as its program.
pub(super) fn haproxy(
    lab: &Lab,
    name: &str,
    mut command: Command,
    front: SocketAddr,
    services: &[SocketAddr],
) -> Result<Process, String> {
    let servers: String = (1..)
        .zip(services)
        .map(|(number, address)| format!("    server s{number} {address} check inter 1s fall 2 rise 1\n"))
        .collect();
    let config = format!(
        "global\n    maxconn 4096\n    nbthread 1\n\
         defaults\n    mode http\n    timeout connect 1s\n    timeout client 30s\n    timeout server 30s\n    \
         option redispatch 1\n    retries 3\n    retry-on conn-failure empty-response\n\
         frontend front\n    bind {front}\n    default_backend nodes\n\
         backend nodes\n    balance roundrobin\n    option httpchk\n    \
         http-check send meth GET uri / ver HTTP/1.1 hdr Host check\n    \
         http-request disable-l7-retry if METH_POST\n{servers}"
    );
    command.arg("-db").arg("-f").arg(lab.write(&format!("{name}.cfg"), &config)?);
    lab.start(name, &mut command)
}
