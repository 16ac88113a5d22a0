//! The registration of the program, or of a sidecar's server.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::slice;
use std::time::Duration;

use kenger_sdk::{Client, Error, KeepOptions, Registration, RegistrationStatus};
use kenger_types::api::{NodeAddress, NodeDeregister, NodeDrain};
use kenger_types::{ErrorCode, Host, Port, Wait};
use nix::sys::signal::{Signal, kill};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::health_check::{HealthCheck, HealthCheckSource};
use super::hosts::{ADDRESS_RETRY, Hosts};
use super::listeners::{self, OtherListeners};
use super::probe::{self, Probe};
use super::readiness::Readiness;
use super::tree::Tree;
use crate::process::notify;
use crate::run::config::{PortChoice, RunConfig};

/// Time limit of the deregistration. `docker stop` kills the program ten seconds after the signal: this and the five seconds
/// for the requests in flight leave it three.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(2);
/// A node that moves keeps its previous address this long, so that gateways have checked the new one.
const MOVE_OVERLAP: Duration = Duration::from_secs(2);
/// Interval between looks at the sockets of the program.
const CONNECTIONS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Service<'a> {
    client: Client,
    config: &'a RunConfig,
    hosts: Hosts<'a>,
    port: Port,
    others: OtherListeners,
    tree: Tree,
    readiness: Readiness,
    /// Sends heartbeats. `None` while the program does not serve.
    registration: Option<Registration>,
    /// Reaches the node that the registry may have.
    registered: Option<Probe>,
}

impl<'a> Service<'a> {
    /// Must be called before the program is started.
    pub(super) fn new(config: &'a RunConfig, client: Client, port: Port) -> Self {
        let others = if config.is_sidecar { OtherListeners::none(port) } else { OtherListeners::find(port) };
        let readiness = Readiness::new(config.notifies);
        Self {
            client,
            config,
            hosts: Hosts::new(config),
            port,
            others,
            readiness,
            tree: Tree::new(Some(port)),
            registration: None,
            registered: None,
        }
    }

    /// Keeps the node registered while the program serves. When `stop` is cancelled, waits until no gateway has a request in
    /// flight to the node, deregisters it, and returns.
    pub(super) async fn keep_registered(&mut self, stop: CancellationToken) {
        tokio::select! {
            never = self.follow_program() => match never {},
            () = stop.cancelled() => {}
        }
        if let Some(registration) = self.registration.take() {
            tracing::info!(
                "stopping: waiting for the requests in flight, at most {:?}",
                self.drain_timeout()
            );
            tokio::select! {
                stopped = registration.stop() => match stopped {
                    Ok(()) => tracing::info!("deregistered"),
                    Err(error) => tracing::warn!(%error, "could not deregister"),
                },
                () = self.until_idle(), if self.config.drain_max > self.config.drain => {
                    if let Some(probe) = &self.registered {
                        // Otherwise the node expires.
                        let _ = tokio::time::timeout(DEREGISTER_TIMEOUT, self.remove_node(probe)).await;
                    }
                }
            }
            self.registered = None;
        }
    }

    fn drain_timeout(&self) -> Duration {
        self.config.drain.max(self.config.drain_max)
    }

    /// Ends a long drain that nobody confirms, for example while the whole cluster shuts down.
    async fn until_idle(&self) {
        let earliest = Instant::now() + self.config.drain;
        while Instant::now() < earliest || listeners::has_connections(self.port) {
            if self.config.notifies {
                notify::extend_stop_timeout();
            }
            tokio::time::sleep(CONNECTIONS_INTERVAL).await;
        }
    }

    /// The program then ends as in a crash, and the supervisor restarts it.
    async fn kill_when_hung(&self, probe: &Probe, check: &HealthCheck) -> Infallible {
        let limit = self.config.hang_timeout;
        if !limit.is_zero() {
            probe.until_hung(check, limit).await;
            tracing::error!(
                "killing the program, because it has not responded for {limit:?} (--hang-timeout)"
            );
            for process in self.tree.read() {
                // Fails if it has exited meanwhile.
                let _ = kill(process.id.pid, Signal::SIGKILL);
            }
        }
        std::future::pending().await
    }

    async fn follow_program(&mut self) -> Infallible {
        let mut check = HealthCheckSource::new(
            self.config.health_path.clone(),
            self.client.clone(),
            self.config.namespace.clone(),
        );
        let mut probe = self.first_probe(&mut check).await;

        let options = KeepOptions {
            interval: Some(self.config.heartbeat_interval),
            drain_timeout: self.drain_timeout(),
            stop_timeout: DEREGISTER_TIMEOUT,
            ..KeepOptions::default()
        };
        loop {
            let node = self.config.node(probe.host.clone(), self.port);
            let address = NodeAddress { ns: node.ns.clone(), host: node.host.clone(), port: node.port };
            let registration = self.client.register_and_keep(node, options);
            let status = registration.status();
            let moved_from = self.registration.replace(registration);
            self.registered = Some(probe.clone());

            // The server of `docker run`, for example, is no descendant.
            let had_port = self.has_port();
            let passed_check = check.last_known();
            let moved_to = tokio::select! {
                never = self.kill_when_hung(&probe, &passed_check) => match never {},
                () = self.until_down(&probe, check.clone()) => None,
                () = self.hosts.until_outdated(&probe.host, status.clone()) => None,
                moved_to = self.until_moved(&probe.host, &mut check) => Some(moved_to),
                never = self.complete_registration(status, &address, moved_from) => match never {},
            };
            if let Some(moved_to) = moved_to {
                probe = moved_to;
                continue;
            }
            if self.hosts.is_provisional() {
                probe = self.start_over(&probe, &mut check).await;
                continue;
            }

            // A supervisor such as nodemon may be restarting the program. Only the heartbeats end, and the node stays:
            // gateways notice a refused connection at once, and use the node again when it answers. To deregister it would
            // lose a weight of 0 that an operator has set. If the program does not come back, the node expires.
            self.registration = None;
            let mut moved_check = check.clone();
            let recovery = async {
                // A successor may serve on the port meanwhile.
                while had_port && !self.has_port() {
                    tokio::time::sleep(CONNECTIONS_INTERVAL).await;
                }
                self.until_serving(slice::from_ref(&probe.host), &mut check).await
            };
            probe = tokio::select! {
                never = self.kill_when_hung(&probe, &passed_check) => match never {},
                probe = recovery => probe,
                probe = self.until_moved(&probe.host, &mut moved_check), if self.config.is_sidecar => probe,
            };
        }
    }

    /// Waits until the program serves at the host that the node is to register with. A provisional host counts only once the
    /// registry has responded, which shows that the route to it is there.
    async fn first_probe(&self, check: &mut HealthCheckSource) -> Probe {
        loop {
            let hosts = self.known_hosts(check).await;
            let probe = tokio::select! {
                probe = self.until_serving(&hosts, check) => probe,
                _ = self.hosts.until_new(&hosts) => continue,
            };
            if !self.hosts.is_provisional() {
                return probe;
            }

            if let Some(outage) = check.outage() {
                tracing::warn!("waiting to register: {outage}");
                self.readiness.healthy_but_unregistered(outage);
                let passed_check = check.last_known();
                tokio::select! {
                    never = self.kill_when_hung(&probe, &passed_check) => match never {},
                    () = check.until_outage_ends() => {}
                    _ = self.hosts.until_new(&hosts) => {}
                }
            } else if !self.hosts.is_outdated(&probe.host).await {
                tracing::info!(
                    "gateways reach this program at {}, unless --host sets another address",
                    probe.host
                );
                return probe;
            }
        }
    }

    /// Gives up a registration with a provisional host, and chooses the host again.
    async fn start_over(&mut self, offered: &Probe, check: &mut HealthCheckSource) -> Probe {
        self.registration = None;
        self.registered = None;
        let probe = self.first_probe(check).await;

        // An attempt may have succeeded without a response. If this fails too, the node expires.
        if probe.host != offered.host {
            let _ = tokio::time::timeout(DEREGISTER_TIMEOUT, self.remove_node(offered)).await;
        }
        probe
    }

    /// Returns whether one of the program's processes listens on the port.
    fn has_port(&self) -> bool {
        self.tree.read().iter().any(|process| process.serves)
    }

    /// A sidecar has no process to watch, and a container that is gone refuses no connections. So it repeats the health check.
    async fn until_down(&self, probe: &Probe, check: HealthCheckSource) {
        let problem = if self.config.is_sidecar {
            probe::until_unhealthy(&probe.host, self.port, check).await
        } else {
            probe.until_refused().await;
            "the program refuses connections".to_owned()
        };
        tracing::warn!("{problem}: no heartbeats until it serves again");
    }

    async fn until_serving(&self, hosts: &[Host], check: &mut HealthCheckSource) -> Probe {
        let report = |problem: &str, candidates: &[Probe]| {
            let hint = self.listening_hint(candidates);
            tracing::warn!("waiting to register: {problem}{hint}");
            self.readiness.waiting(&format!("{problem}{hint}"));
        };
        let candidates = async || match hosts {
            [host] if self.config.is_sidecar => Probe::remote(host, self.port).await,
            _ => Probe::candidates(hosts, self.port).await,
        };
        probe::until_serving(candidates, check, &self.others, &self.readiness, report).await
    }

    /// Says where the program should listen, unless it does.
    fn listening_hint(&self, candidates: &[Probe]) -> String {
        let addresses = listeners::addresses_of(self.tree.read().iter().map(|process| process.id.pid));
        let is_probed = |address: &SocketAddr| candidates.iter().any(|probe| probe.reaches(*address));
        let wanted = match self.config.port {
            PortChoice::Free(_) => format!(
                "0.0.0.0:$PORT, and PORT is {}; use that variable in its settings, or pass it as in `-- sh -c 'exec PROGRAM \
                 --port \"$PORT\"'`. If the port cannot be changed, use `kenger run --port NUMBER`",
                self.port
            ),
            _ => format!("0.0.0.0:{}", self.port),
        };

        match addresses.first() {
            Some(other) if !addresses.iter().any(is_probed) => {
                format!("; the program listens on {other}, but must listen on {wanted}")
            }
            _ => String::new(),
        }
    }

    /// Waits until the registry has confirmed the node, and then drains the one that it replaces. The client itself logs failures.
    async fn complete_registration(
        &self,
        mut status: watch::Receiver<RegistrationStatus>,
        node: &NodeAddress,
        moved_from: Option<Registration>,
    ) -> Infallible {
        let attempted =
            status.wait_for(|status| status.registrations > 0 || status.last_error.is_some()).await;
        if let Some(error) = attempted.ok().and_then(|status| status.last_error.clone()) {
            self.readiness.healthy_but_unregistered(&error.to_string());
        }

        let is_unauthenticated = |status: &RegistrationStatus| {
            status.last_error.as_ref().and_then(Error::code) == Some(ErrorCode::Unauthenticated)
        };
        let first = status.wait_for(|status| status.registrations > 0 || is_unauthenticated(status)).await;
        if first.is_ok_and(|status| is_unauthenticated(&status)) {
            tracing::warn!("set the registry's token: --token-file, or the variable KENGER_TOKEN");
        }

        if status.wait_for(|status| status.registrations > 0).await.is_ok() {
            tracing::info!(%node, "registered");
            self.readiness.registered();
        }
        if let Some(registration) = moved_from {
            tokio::time::sleep(MOVE_OVERLAP).await;
            if let Err(error) = registration.stop().await {
                tracing::warn!(%error, "could not deregister the previous address");
            }
        }
        std::future::pending().await
    }

    /// Waits until the host file names another host, and the program serves there.
    async fn until_moved(&self, current: &Host, check: &mut HealthCheckSource) -> Probe {
        if self.config.host_file.is_none() {
            return std::future::pending().await;
        }
        loop {
            let host = self.hosts.until_new(slice::from_ref(current)).await;
            tokio::select! {
                probe = self.until_serving(slice::from_ref(&host), check) => return probe,
                _ = self.hosts.until_new(slice::from_ref(&host)) => {}
            }
        }
    }

    /// Returns the hosts that the node could register with, as soon as they are known.
    async fn known_hosts(&self, check: &HealthCheckSource) -> Vec<Host> {
        let mut is_reported = false;
        loop {
            let problem = match self.hosts.find().await {
                Ok(hosts) => return hosts,
                Err(error) => format!("the address of this machine is unknown: {error}"),
            };
            if !is_reported {
                tracing::warn!("not registered, because {problem}");
                is_reported = true;
            }

            if self.readiness.is_awaited()
                && let Ok(loopback) = Ipv4Addr::LOCALHOST.to_string().parse()
                && probe::find_serving(
                    &Probe::candidates(&[loopback], self.port).await,
                    &check.last_known(),
                    &self.others,
                )
                .await
                .is_ok()
            {
                self.readiness.healthy_but_unregistered(&problem);
            }
            self.readiness.failed_guess(&problem, &self.others);
            tokio::time::sleep(ADDRESS_RETRY).await;
        }
    }

    /// Deregisters the node of a program that has ended, if the registry may still have it.
    pub(super) async fn deregister(&mut self) {
        self.registration = None;
        let Some(probe) = self.registered.take() else { return };
        let port = self.port;
        let deregister = async {
            // The program's successor may have the port already, or the program has ended because the port was taken.
            if !probe.is_refused().await && !listeners::is_socket_activated(port) {
                return tracing::warn!("not deregistered, because another process serves at port {port}");
            }
            self.remove_node(&probe).await;
        };
        if tokio::time::timeout(DEREGISTER_TIMEOUT, deregister).await.is_err() {
            tracing::warn!("could not deregister within {DEREGISTER_TIMEOUT:?}");
        }
    }

    /// Drains and deregisters a sidecar's node that has no heartbeats. An unhealthy server may still have requests in flight.
    pub(super) async fn drain_unhealthy(&self) {
        let Some(probe) = &self.registered else { return };
        let wait = Some(Wait::at_most(self.config.drain));
        let node = NodeDrain::new(self.config.namespace.clone(), probe.host.clone(), self.port, wait);

        // If these fail, the node expires.
        let _ = tokio::time::timeout(self.config.drain, self.client.drain(&node)).await;
        let _ = tokio::time::timeout(DEREGISTER_TIMEOUT, self.remove_node(probe)).await;
    }

    async fn remove_node(&self, probe: &Probe) {
        let node = NodeDeregister::new(self.config.namespace.clone(), probe.host.clone(), self.port);
        match self.client.deregister(&node).await {
            Ok(()) => tracing::info!("deregistered"),
            Err(error) if error.is_not_found() => {}
            Err(error) => tracing::warn!(%error, "could not deregister"),
        }
    }
}
