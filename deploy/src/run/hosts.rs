//! Finds the host with which the node registers, and notices when that changes.
//!
//! Without `--host` and `--host-file`, it is the address from which this machine reaches the registry. That is *provisional*
//! until the registry has confirmed the node: before a VPN is up, the default route yields the public address.

use std::cell::Cell;
use std::net::IpAddr;
use std::time::Duration;

use kenger_sdk::RegistrationStatus;
use kenger_types::Host;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::config::RunConfig;
use crate::machine::address::{self, read_host};

/// The wait until the address of this machine is determined again, or read again from its file.
pub(super) const ADDRESS_RETRY: Duration = Duration::from_secs(1);

pub(super) struct Hosts<'a> {
    config: &'a RunConfig,
    is_provisional: Cell<bool>,
}

impl<'a> Hosts<'a> {
    pub(super) fn new(config: &'a RunConfig) -> Self {
        Self { config, is_provisional: Cell::new(config.host.is_none() && config.host_file.is_none()) }
    }

    pub(super) fn is_provisional(&self) -> bool {
        self.is_provisional.get()
    }

    /// Returns the hosts that the node could register with now, the preferred one first.
    pub(super) async fn find(&self) -> Result<Vec<Host>, String> {
        let parse = |ip: &IpAddr| ip.to_string().parse::<Host>().map_err(|error| error.to_string());
        match (&self.config.host, &self.config.host_file) {
            (Some(host), _) => Ok(vec![host.clone()]),
            (None, Some(path)) => Ok(vec![read_host(path)?]),
            (None, None) => address::towards(&self.config.registry).await?.iter().map(parse).collect(),
        }
    }

    /// Returns true if this machine now reaches the registry from other addresses. A missing route changes nothing.
    pub(super) async fn is_outdated(&self, host: &Host) -> bool {
        self.find().await.is_ok_and(|found| !found.contains(host))
    }

    /// Waits until the host file, or the route of a provisional address, yields another host than these. Invalid content
    /// changes nothing.
    pub(super) async fn until_new(&self, known: &[Host]) -> Host {
        if self.config.host_file.is_none() && !self.is_provisional() {
            return std::future::pending().await;
        }
        loop {
            sleep(ADDRESS_RETRY).await;
            if let Some(host) = self.find().await.into_iter().flatten().find(|host| !known.contains(host)) {
                return host;
            }
        }
    }

    /// Waits until the provisional `host` of a registration is outdated. If the registry confirms it first, it is final, and
    /// this never returns.
    pub(super) async fn until_outdated(&self, host: &Host, mut status: watch::Receiver<RegistrationStatus>) {
        while self.is_provisional() {
            let confirmation = status.wait_for(|status| status.registrations > 0);
            let is_settled = timeout(ADDRESS_RETRY, confirmation).await.is_ok();

            // Also after the confirmation, because the attempt may have begun before the route changed.
            if self.is_outdated(host).await {
                return;
            }
            self.is_provisional.set(!is_settled);
        }
        std::future::pending::<()>().await;
    }
}
