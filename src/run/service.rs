//! The registration of the program.

use std::convert::Infallible;
use std::net::IpAddr;
use std::slice;
use std::time::Duration;

use kenger_sdk::{Client, Error, KeepOptions, Registration, RegistrationStatus};
use kenger_types::api::{NodeAddress, NodeDeregister, NodeRegister};
use kenger_types::{ErrorCode, Host};
use tokio_util::sync::CancellationToken;

use super::address;
use super::health_check::HealthCheckSource;
use super::listeners::{self, OtherListeners};
use super::probe::{self, Probe};
use crate::settings::RunConfig;

/// Time limit of the deregistration. `docker stop` kills the program ten seconds after the signal: this and the five seconds
/// for the requests in flight leave it three.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(2);
/// The wait until the address of this machine is determined again.
const ADDRESS_RETRY: Duration = Duration::from_secs(1);

pub(super) struct Service {
    client: Client,
    config: RunConfig,
    others: OtherListeners,
    /// Sends heartbeats. `None` while the program does not serve.
    registration: Option<Registration>,
    /// The node that the registry may have.
    registered: Option<NodeAddress>,
}

impl Service {
    /// Must be called before the program is started.
    pub(super) fn new(config: RunConfig) -> Result<Self, Error> {
        let builder = Client::builder().endpoints(config.registry.iter().map(ToString::to_string));
        let client = builder.credentials(config.credentials.clone()).build()?;
        let others = OtherListeners::find(config.port);
        Ok(Self { client, config, others, registration: None, registered: None })
    }

    /// Keeps the node registered while the program serves. When `stop` is cancelled, waits until no gateway has a request in
    /// flight to the node, deregisters it, and returns.
    pub(super) async fn keep_registered(&mut self, stop: CancellationToken) {
        tokio::select! {
            never = self.follow_program() => match never {},
            () = stop.cancelled() => {}
        }
        if let Some(registration) = self.registration.take() {
            tracing::info!("stopping: waiting for the requests in flight, at most {:?}", self.config.drain);
            match registration.stop().await {
                Ok(()) => tracing::info!("deregistered"),
                Err(error) => tracing::warn!(%error, "could not deregister"),
            }
            self.registered = None;
        }
    }

    async fn follow_program(&mut self) -> Infallible {
        let mut check = HealthCheckSource::new(
            self.config.health_path.clone(),
            self.client.clone(),
            self.config.namespace.clone(),
        );
        let candidates: Vec<_> =
            self.hosts().await.iter().map(|host| Probe::new(host, self.config.port)).collect();
        let probe = probe::until_serving(&candidates, &mut check, &self.others).await;
        if self.config.host.is_none() {
            tracing::info!(
                "gateways reach this program at {}, unless --host sets another address",
                probe.host
            );
        }

        let node = self.config.node(probe.host.clone());
        let NodeRegister { ns, host, port, .. } = node.clone();
        let address = NodeAddress { ns, host, port };
        let options = KeepOptions {
            interval: self.config.heartbeat_interval,
            drain_timeout: self.config.drain,
            stop_timeout: DEREGISTER_TIMEOUT,
            ..KeepOptions::default()
        };
        loop {
            self.registered = Some(address.clone());
            let registration = self.registration.insert(self.client.register_and_keep(node.clone(), options));
            tokio::select! {
                () = probe.until_refused() => {}
                never = report(registration, &address) => match never {},
            }
            // A supervisor such as nodemon may be restarting the program. Only the heartbeats end, and the node stays:
            // gateways notice a refused connection at once, and use the node again when it answers. To deregister it would
            // lose a weight of 0 that an operator has set. If the program does not come back, the node expires.
            tracing::warn!("the program refuses connections: no heartbeats until it serves again");
            self.registration = None;
            probe::until_serving(slice::from_ref(probe), &mut check, &self.others).await;
        }
    }

    /// Returns the hosts that the node could register with, as soon as they are known.
    async fn hosts(&self) -> Vec<Host> {
        if let Some(host) = &self.config.host {
            return vec![host.clone()];
        }
        let mut is_reported = false;
        loop {
            let found = address::towards(&self.config.registry).await;
            let parse = |ip: &IpAddr| ip.to_string().parse::<Host>().map_err(|error| error.to_string());
            match found.and_then(|addresses| addresses.iter().map(parse).collect()) {
                Ok(hosts) => return hosts,
                Err(error) if !is_reported => {
                    tracing::warn!("not registered, because the address of this machine is unknown: {error}");
                    is_reported = true;
                }
                Err(_) => {}
            }
            tokio::time::sleep(ADDRESS_RETRY).await;
        }
    }

    /// Deregisters the node of a program that has ended, if the registry may still have it.
    pub(super) async fn deregister(&mut self) {
        self.registration = None;
        let Some(NodeAddress { ns, host, port }) = self.registered.take() else { return };
        let deregister = async {
            // The program's successor may have the port already, or the program has ended because the port was taken.
            if !Probe::new(&host, port).is_refused().await && !listeners::is_socket_activated(port) {
                return tracing::warn!("not deregistered, because another process serves at port {port}");
            }
            match self.client.deregister(&NodeDeregister::new(ns, host, port)).await {
                Ok(()) => tracing::info!("deregistered"),
                Err(error) if error.is_not_found() => {}
                Err(error) => tracing::warn!(%error, "could not deregister"),
            }
        };
        if tokio::time::timeout(DEREGISTER_TIMEOUT, deregister).await.is_err() {
            tracing::warn!("could not deregister within {DEREGISTER_TIMEOUT:?}");
        }
    }
}

/// Logs when the registry has confirmed the node. The client itself logs failures.
async fn report(registration: &Registration, node: &NodeAddress) -> Infallible {
    let mut status = registration.status();
    let is_unauthenticated = |status: &RegistrationStatus| {
        status.last_error.as_ref().and_then(Error::code) == Some(ErrorCode::Unauthenticated)
    };
    let first = status.wait_for(|status| status.registrations > 0 || is_unauthenticated(status)).await;
    if first.is_ok_and(|status| is_unauthenticated(&status)) {
        tracing::warn!("set the registry's token: --token-file, or the variable KENGER_TOKEN");
    }
    if status.wait_for(|status| status.registrations > 0).await.is_ok() {
        tracing::info!(%node, "registered");
    }
    std::future::pending().await
}
