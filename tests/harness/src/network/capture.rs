//! Records the TCP traffic inside a test's own network namespace.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket, sockopt,
};

use super::namespaces::Namespaces;

/// The kernel queues the packets until the capture ends, and allocates only what it needs.
const QUEUE_BYTES_MAX: usize = 256 << 20;
const PACKET_BYTES_MAX: usize = 1 << 17;

/// A running capture of IPv4 packets.
#[derive(Debug)]
pub struct Capture(OwnedFd);

impl Capture {
    /// Starts to capture. `Namespaces` shows that this thread has left the machine's network.
    pub fn start(_entered: &Namespaces) -> Self {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket(AddressFamily::Packet, SockType::Datagram, flags, SockProtocol::EthIp).unwrap();
        setsockopt(&socket, sockopt::RcvBufForce, &QUEUE_BYTES_MAX).unwrap();
        Self(socket)
    }

    /// Returns all streams that have carried data.
    ///
    /// # Panics
    /// The kernel has dropped packets.
    pub fn finish(self) -> Vec<CapturedStream> {
        let mut streams = BTreeMap::<_, Vec<u8>>::new();
        let mut packet = vec![0; PACKET_BYTES_MAX];
        loop {
            let length = match recv(self.0.as_raw_fd(), &mut packet, MsgFlags::empty()) {
                Err(Errno::EAGAIN) => break,
                received => received.unwrap(),
            };
            // Without faults, segments arrive in order. A retransmission only repeats bytes.
            if let Some(CapturedStream { from, to, bytes }) = tcp_segment(&packet[..length]) {
                streams.entry((from, to)).or_default().extend(bytes);
            }
        }

        assert_eq!(self.dropped_packets(), 0, "the capture is incomplete");
        streams.into_iter().map(|((from, to), bytes)| CapturedStream { from, to, bytes }).collect()
    }

    fn dropped_packets(&self) -> u32 {
        let mut stats = libc::tpacket_stats { tp_packets: 0, tp_drops: 0 };
        let mut length = libc::socklen_t::try_from(size_of_val(&stats)).unwrap();
        let value = (&raw mut stats).cast();
        // SAFETY: the kernel writes at most `length` bytes to `stats`, and both outlive the call.
        let result = unsafe {
            libc::getsockopt(
                self.0.as_raw_fd(),
                libc::SOL_PACKET,
                libc::PACKET_STATISTICS,
                value,
                &raw mut length,
            )
        };
        Errno::result(result).unwrap();
        stats.tp_drops
    }
}

/// The payload of one direction of a TCP connection.
#[derive(Debug)]
pub struct CapturedStream {
    pub from: SocketAddrV4,
    pub to: SocketAddrV4,
    pub bytes: Vec<u8>,
}

impl CapturedStream {
    pub fn contains(&self, text: &str) -> bool {
        self.bytes.windows(text.len()).any(|window| window == text.as_bytes())
    }

    /// Returns whether it starts with a TLS record (RFC 8446, section 5.1).
    pub fn is_tls(&self) -> bool {
        matches!(self.bytes[..], [20..=23, 3, 1 | 3, ..])
    }
}

/// Parses an IPv4 packet with TCP payload (RFC 791 and RFC 9293, each section 3.1).
fn tcp_segment(packet: &[u8]) -> Option<CapturedStream> {
    if i32::from(packet[9]) != libc::IPPROTO_TCP {
        return None;
    }

    let tcp = &packet[usize::from(packet[0] & 0x0f) * 4..];
    let payload = &tcp[usize::from(tcp[12] >> 4) * 4..];
    let address = |ip: &[u8], port: &[u8]| {
        SocketAddrV4::new(Ipv4Addr::new(ip[0], ip[1], ip[2], ip[3]), u16::from_be_bytes([port[0], port[1]]))
    };
    (!payload.is_empty()).then(|| CapturedStream {
        from: address(&packet[12..], tcp),
        to: address(&packet[16..], &tcp[2..]),
        bytes: payload.to_vec(),
    })
}
