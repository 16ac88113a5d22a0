//! A machine behind 1:1 NAT, as in most clouds: the others reach it at an address that none of its interfaces has.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use clap::Args;
use kenger_deploy::machine::address::read_host;
use kenger_deploy::machine::layout::{Access, Layout};
use kenger_deploy::machine::network::{self, AUTO_PORTS};
use kenger_deploy::{CommandError, Result};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// Next to the applications' ports, which our firewall may still close.
const CHECK_PORT: u16 = *AUTO_PORTS.end() + 1;
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(super) struct NatFlag {
    /// This machine's own IP address, if 1:1 NAT forwards --address to it
    #[arg(long, value_name = "IP", value_parser = network::reachable_address, requires = "address")]
    local_address: Option<IpAddr>,
}

impl NatFlag {
    /// Checks that `--address` leads to this machine, and records the translation. Otherwise applications would move there, and all
    /// gateways would lose them, also this machine's.
    pub(super) async fn verify(&self, layout: &Layout, address: Option<IpAddr>) -> Result<()> {
        let Some(address) = address else { return Ok(()) };
        let Some(local) = self.local_address else {
            let own = network::reachable_address(&local_address(layout, address).to_string());
            return own.map(drop).map_err(|error| {
                CommandError::Usage(format!(
                    "--address {address}: {error}. Behind 1:1 NAT, add one of them as --local-address"
                ))
            });
        };

        let listener = TcpListener::bind((local, CHECK_PORT)).await;
        let listener = listener.map_err(|error| {
            CommandError::Unavailable(format!("cannot check NAT on port {CHECK_PORT}: {error}"))
        })?;
        let outside = SocketAddr::new(address, CHECK_PORT);
        let round_trip = async { tokio::try_join!(TcpStream::connect(outside), listener.accept()) };
        if !matches!(timeout(CHECK_TIMEOUT, round_trip).await, Ok(Ok(_))) {
            return Err(CommandError::Usage(format!(
                "a connection to {outside} does not arrive at {local}; the machine must reach itself there, so check both \
                 addresses and the provider's firewall"
            )));
        }
        layout.write(&layout.nat(address), &format!("{local}\n"), Access::Everyone)
    }
}

/// Returns the destination that packets for this machine's address have when they arrive.
pub(super) fn local_address(layout: &Layout, address: IpAddr) -> IpAddr {
    read_host(layout.nat(address)).ok().and_then(|host| host.address()).unwrap_or(address)
}

#[cfg(test)]
mod tests {
    use kenger_harness::free_ip;

    use super::*;

    #[tokio::test]
    async fn a_translation_is_recorded_only_if_it_leads_here() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::Directory(directory.path().to_owned());
        let [public, local] = [free_ip(), free_ip()].map(IpAddr::from);
        let flag = NatFlag { local_address: Some(local) };
        assert!(flag.verify(&layout, Some(public)).await.is_err());
        assert_eq!(local_address(&layout, public), public);

        let router = TcpListener::bind((public, CHECK_PORT)).await.unwrap();
        let forward = async { (router.accept().await, TcpStream::connect((local, CHECK_PORT)).await) };
        tokio::join!(flag.verify(&layout, Some(public)), forward).0.unwrap();
        assert_eq!(local_address(&layout, public), local);
    }
}
