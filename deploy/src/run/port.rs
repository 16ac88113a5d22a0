//! Chooses a free port for the program.
//!
//! After a power cut, the registry and the gateways still have the old nodes. A program on another one's port would get its
//! requests. So a version returns to its registered port, and `kenger deploy` *claims* ports on disk, which needs no registry.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kenger_sdk::{Client, Consistency, NodeQuery};
use kenger_types::{Host, NamespaceName, Port};

use super::listeners;
use crate::machine::address::read_host;
use crate::machine::layout::{Access, Layout, failed};
use crate::machine::network::AUTO_PORTS;
use crate::run::config::{PortChoice, RunConfig};
use crate::{CommandError, Result};

/// Has a file for each claimed port, which contains its owner.
const CLAIMS_DIRECTORY: &str = "/var/lib/kenger-ports";
/// How long an unavailable registry delays the start.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct ProgramPort {
    pub(super) number: Port,
    /// An abstract socket that is named after a chosen port. It keeps other wrappers away until the program listens.
    reservation: Option<UnixDatagram>,
}

impl ProgramPort {
    /// A version gets the same port at each start while that is free, because an operator's weight belongs to the address.
    ///
    /// # Errors
    /// All ports of the range are in use.
    pub(super) fn choose(config: &RunConfig, registered: &[u16]) -> Result<Option<Self>, String> {
        let range = match &config.port {
            PortChoice::None => return Ok(None),
            PortChoice::Fixed(number) => return Ok(Some(Self { number: *number, reservation: None })),
            PortChoice::Free(range) => range,
        };

        let owner = PortOwner { namespace: &config.namespace, version: config.metadata.version() };
        let claims = owner.claims();
        let mut candidates: Vec<_> =
            owner.candidates(range).filter(|port| claims.get(port) != Some(&Claim::Foreign)).collect();
        candidates.sort_by_key(|port| (!claims.contains_key(port), !registered.contains(port)));
        candidates
            .into_iter()
            .find_map(reserve)
            .map(Some)
            .ok_or_else(|| format!("all ports from {} to {} are in use", range.start(), range.end()))
    }

    /// Returns true if the program must learn the port from the variable `PORT`.
    pub(super) fn is_chosen(&self) -> bool {
        self.reservation.is_some()
    }
}

/// Returns the ports at which the registry has this version on this machine.
pub(super) async fn registered(client: &Client, config: &RunConfig) -> Vec<u16> {
    if !matches!(config.port, PortChoice::Free(_)) {
        return Vec::new();
    }

    let configured = config.host.clone().or_else(|| read_host(config.host_file.as_ref()?).ok());
    let is_local = |host: &Host| match &configured {
        Some(configured) => configured == host,
        None => host.as_str().parse::<IpAddr>().is_ok_and(|ip| UdpSocket::bind((ip, 0)).is_ok()),
    };

    let query = NodeQuery {
        ns: Some(config.namespace.clone()),
        consistency: Consistency::Stale,
        ..NodeQuery::default()
    };
    let Ok(Ok(nodes)) = tokio::time::timeout(LOOKUP_TIMEOUT, client.nodes(&query)).await else {
        return Vec::new();
    };
    let own = nodes.data.iter().filter(|node| node.metadata.version() == config.metadata.version());
    own.filter(|node| is_local(&node.host)).map(|node| node.port.get()).collect()
}

#[derive(PartialEq)]
enum Claim {
    Own,
    Foreign,
}

#[derive(Hash)]
pub(crate) struct PortOwner<'a> {
    pub(crate) namespace: &'a NamespaceName,
    pub(crate) version: Option<&'a str>,
}

impl PortOwner<'_> {
    /// Claims free ports until it has `count`.
    pub(crate) fn claim(&self, count: usize) -> Result<()> {
        let mut free = self.candidates(&AUTO_PORTS).filter_map(reserve);
        for _ in self.claimed().count()..count {
            // The reservation keeps a concurrent deployment out until the file exists.
            let port = free.find(|port| !claim_file(port.number.get()).exists()).ok_or_else(|| {
                CommandError::Conflict(
                    "all ports for applications are taken; remove an application".to_owned(),
                )
            })?;
            Layout::System.write(&claim_file(port.number.get()), &self.text(), Access::Everyone)?;
        }
        Ok(())
    }

    pub(crate) fn release(&self) -> Result<()> {
        self.claimed().map(claim_file).try_for_each(|path| fs::remove_file(&path).map_err(failed(&path)))
    }

    fn text(&self) -> String {
        format!("{} {}\n", self.namespace, self.version.unwrap_or_default())
    }

    fn claimed(&self) -> impl Iterator<Item = u16> {
        self.claims().into_iter().filter(|(_, claim)| *claim == Claim::Own).map(|(port, _)| port)
    }

    fn claims(&self) -> BTreeMap<u16, Claim> {
        let read = |entry: fs::DirEntry| {
            let port = entry.file_name().to_str()?.parse().ok()?;
            let is_own = fs::read_to_string(entry.path()).is_ok_and(|owner| owner == self.text());
            Some((port, if is_own { Claim::Own } else { Claim::Foreign }))
        };
        fs::read_dir(CLAIMS_DIRECTORY).into_iter().flatten().flatten().filter_map(read).collect()
    }

    /// Returns the whole range, beginning with the preferred port.
    fn candidates(&self, range: &RangeInclusive<u16>) -> impl Iterator<Item = u16> + use<> {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        let offset = usize::try_from(hasher.finish() % range.len() as u64).unwrap_or_default();
        range.clone().cycle().skip(offset).take(range.len())
    }
}

fn claim_file(port: u16) -> PathBuf {
    Path::new(CLAIMS_DIRECTORY).join(port.to_string())
}

fn reserve(number: u16) -> Option<ProgramPort> {
    let name = SocketAddr::from_abstract_name(format!("kenger-run-port-{number}")).ok()?;
    let reservation = Some(UnixDatagram::bind_addr(&name).ok()?);
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, number)).ok()?;

    // Binding does not notice a listener that is IPv6 only.
    let number = Port::new(number).ok()?;
    listeners::on_port(number).is_empty().then_some(ProgramPort { number, reservation })
}
