//! Chooses a free port for the program.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use kenger_types::Port;

use super::listeners;
use crate::settings::{PortChoice, RunConfig};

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
    pub(super) fn choose(config: &RunConfig) -> Result<Self, String> {
        let range = match &config.port {
            PortChoice::Fixed(number) => return Ok(Self { number: *number, reservation: None }),
            PortChoice::Free(range) => range,
        };

        let mut hasher = DefaultHasher::new();
        (&config.namespace, config.metadata.version()).hash(&mut hasher);
        let offset = usize::try_from(hasher.finish() % range.len() as u64).unwrap_or_default();

        let mut candidates = range.clone().cycle().skip(offset).take(range.len());
        candidates
            .find_map(reserve)
            .ok_or_else(|| format!("all ports from {} to {} are in use", range.start(), range.end()))
    }

    /// Returns true if the program must learn the port from the variable `PORT`.
    pub(super) fn is_chosen(&self) -> bool {
        self.reservation.is_some()
    }
}

fn reserve(number: u16) -> Option<ProgramPort> {
    let name = SocketAddr::from_abstract_name(format!("kenger-run-port-{number}")).ok()?;
    let reservation = Some(UnixDatagram::bind_addr(&name).ok()?);
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, number)).ok()?;

    // Binding does not notice a listener that is IPv6 only.
    let number = Port::try_from(i64::from(number)).ok()?;
    listeners::on_port(number).is_empty().then_some(ProgramPort { number, reservation })
}
