//! Finds out which processes listen on the port.

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;

use kenger_types::Port;
use nix::unistd::Pid;
use procfs::net::{TcpNetEntry, TcpState, tcp, tcp6};
use procfs::process::{FDTarget, Process};

/// The sockets that listened on a port before the program was started, by inode. Without them, a program that ends because
/// its port is taken would replace the registration of the program that has the port.
#[derive(Clone)]
pub(super) struct OtherListeners {
    port: Port,
    sockets: HashSet<u64>,
}

impl OtherListeners {
    /// Must be called before the program is started.
    pub(super) fn find(port: Port) -> Self {
        // The program inherits the sockets of this process.
        let sockets = &on_port(port) - &sockets_of(Pid::this());
        Self { port, sockets }
    }

    /// For a sidecar, whose server may listen already.
    pub(super) fn none(port: Port) -> Self {
        Self { port, sockets: HashSet::new() }
    }

    /// Returns whether these are the only sockets that listen on the port. False if that cannot be determined.
    pub(super) fn are_alone(&self) -> bool {
        if self.sockets.is_empty() {
            return false;
        }
        let now = on_port(self.port);
        !now.is_empty() && now.is_subset(&self.sockets)
    }

    /// Returns whether a socket other than these listens on the port, at any address.
    pub(super) fn is_program_listening(&self) -> bool {
        !on_port(self.port).is_subset(&self.sockets)
    }
}

/// Returns the sockets that listen on this port, at any address.
pub(super) fn on_port(port: Port) -> HashSet<u64> {
    listening()
        .filter(|socket| socket.local_address.port() == port.get())
        .map(|socket| socket.inode)
        .collect()
}

/// Returns the addresses on which these processes listen.
pub(super) fn addresses_of(processes: impl Iterator<Item = Pid>) -> BTreeSet<SocketAddr> {
    let sockets: HashSet<_> = processes.flat_map(sockets_of).collect();
    listening().filter(|socket| sockets.contains(&socket.inode)).map(|socket| socket.local_address).collect()
}

/// Returns whether a client is connected to this port.
pub(super) fn has_connections(port: Port) -> bool {
    let mut sockets = [tcp(), tcp6()].into_iter().flatten().flatten();
    sockets.any(|socket| socket.state == TcpState::Established && socket.local_address.port() == port.get())
}

/// Returns whether one of these sockets is a TCP socket.
pub(super) fn includes_tcp(sockets: &HashSet<u64>) -> bool {
    !sockets.is_empty()
        && [tcp(), tcp6()].into_iter().flatten().flatten().any(|socket| sockets.contains(&socket.inode))
}

fn listening() -> impl Iterator<Item = TcpNetEntry> {
    [tcp(), tcp6()].into_iter().flatten().flatten().filter(|socket| socket.state == TcpState::Listen)
}

/// Returns whether this process has inherited all sockets on the port. They accept connections even without a program.
pub(super) fn is_socket_activated(port: Port) -> bool {
    let listeners = on_port(port);
    !listeners.is_empty() && listeners.is_subset(&sockets_of(Pid::this()))
}

/// Returns the inodes of the sockets that a process has open.
pub(super) fn sockets_of(pid: Pid) -> HashSet<u64> {
    let files = Process::new(pid.as_raw()).and_then(|process| process.fd());
    let socket = |target| if let FDTarget::Socket(inode) = target { Some(inode) } else { None };
    files.into_iter().flatten().flatten().filter_map(|file| socket(file.target)).collect()
}
