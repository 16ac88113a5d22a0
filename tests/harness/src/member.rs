//! Ids and addresses of members.

use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};

/// Members are numbered from 1.
pub type MemberId = u64;

// Every member has an IP address of its own, so all can use the same ports.
const API_PORT: u16 = 5000;
const PEER_PORT: u16 = 5001;
const PROXY_PORT: u16 = 5002;
const CLONE_API_PORT: u16 = 5003;
const CLONE_PEER_PORT: u16 = 5004;

/// The addresses of one member, and the processes that run there.
#[derive(Debug, Clone)]
pub(super) struct MemberHost {
    ip: Ipv4Addr,
    is_behind_proxy: bool,
    /// The member's process id; 0 while it is not running.
    pub(super) pid: Arc<AtomicU32>,
    /// The process id of the last clone that was started (see `Cluster::start_clone`), else 0.
    pub(super) clone_pid: Arc<AtomicU32>,
    /// The member's network namespace, if it is not that of the test.
    pub(super) network: Option<Arc<OwnedFd>>,
}

impl MemberHost {
    pub(super) fn new(ip: Ipv4Addr, network: Option<Arc<OwnedFd>>) -> Self {
        Self { ip, is_behind_proxy: false, pid: Arc::default(), clone_pid: Arc::default(), network }
    }

    /// Returns a host whose peers connect to a proxy, which listens at [`MemberHost::advertised_peer`].
    pub(super) fn behind_proxy(ip: Ipv4Addr) -> Self {
        Self { is_behind_proxy: true, ..Self::new(ip, None) }
    }

    pub(super) fn api(&self) -> SocketAddrV4 {
        SocketAddrV4::new(self.ip, API_PORT)
    }

    /// Returns the address at which the member listens for its peers.
    pub(super) fn peer(&self) -> SocketAddrV4 {
        SocketAddrV4::new(self.ip, PEER_PORT)
    }

    /// Returns the address to which the peers connect, as the member list gives it.
    pub(super) fn advertised_peer(&self) -> SocketAddrV4 {
        SocketAddrV4::new(self.ip, if self.is_behind_proxy { PROXY_PORT } else { PEER_PORT })
    }

    /// Returns the API and peer addresses of a clone, which runs beside the member.
    pub(super) fn clone_addresses(&self) -> (SocketAddrV4, SocketAddrV4) {
        (SocketAddrV4::new(self.ip, CLONE_API_PORT), SocketAddrV4::new(self.ip, CLONE_PEER_PORT))
    }
}

/// Returns a loopback address that no other test uses, so that all its ports are free.
///
/// The ports also stay free while a process that listens there is restarted: outgoing connections come from
/// 127.0.0.1, so they cannot take one of them.
///
/// # Panics
/// All addresses that belong to this process id are in use.
pub fn free_ip() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(0);
    // The kernel's process ids have up to 22 bits. If two tests have the same lower 16 bits, `bind`
    // fails for the second, which takes the next address.
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let candidates =
        (0..u8::MAX).map(|_| Ipv4Addr::new(127, high, low, NEXT.fetch_add(1, Ordering::Relaxed)));
    // 127.0.0.0 and 127.0.0.1 are not ours.
    let mut usable = candidates.filter(|ip| ip.octets()[3] > 1);
    usable.find(|ip| TcpListener::bind((*ip, API_PORT)).is_ok()).expect("a free loopback address")
}
