//! Finds out whether bytes flow over the program's connections. Only `sock_diag(7)` has these counters.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Write};

use nix::libc::{AF_INET, AF_INET6, IPPROTO_TCP, NLM_F_DUMP, NLM_F_REQUEST};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};

// From `linux/sock_diag.h` and `linux/inet_diag.h`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET_DIAG_INFO: u16 = 2;
const ESTABLISHED: u32 = 1 << 1;
/// The sizes of `nlmsghdr`, of that with `inet_diag_req_v2`, and of `inet_diag_msg`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: u32 = 72;
const SOCKET_BYTES: usize = 72;
/// Offsets in `inet_diag_msg`.
const SOURCE_PORT: usize = 4;
const RECEIVE_QUEUE: usize = 56;
const INODE: usize = 68;
/// Offsets in `tcp_info`.
const BYTES_ACKED: usize = 120;
const BYTES_RECEIVED: usize = 128;
/// The kernel sends no larger part of a dump.
const DATAGRAM_MAX_BYTES: usize = 32 << 10;

/// The accepted connections, by inode.
pub(super) struct Traffic(HashMap<u32, Bytes>);

struct Bytes {
    sent: u64,
    read: u64,
}

impl Traffic {
    pub(super) fn on(port: u16) -> Self {
        let mut traffic = Self(HashMap::new());
        for family in [AF_INET, AF_INET6] {
            if let Err(error) = traffic.add(family, port) {
                tracing::debug!(%error, "cannot read the traffic of the program's connections");
            }
        }
        traffic
    }

    /// A server whose threads all hang may still read the request of each new connection, so that does not count.
    pub(super) fn has_flowed_since(&self, earlier: &Self) -> bool {
        self.0.iter().any(|(inode, now)| match earlier.0.get(inode) {
            Some(before) => now.sent > before.sent || now.read > before.read,
            None => now.sent > 0,
        })
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the constants are small")]
    fn add(&mut self, family: i32, port: u16) -> io::Result<()> {
        let mut request = REQUEST_BYTES.to_ne_bytes().to_vec();
        request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
        request.extend(((NLM_F_REQUEST | NLM_F_DUMP) as u16).to_ne_bytes());
        request.resize(HEADER_BYTES, 0);
        request.extend([family as u8, IPPROTO_TCP as u8, 1 << (INET_DIAG_INFO - 1), 0]);
        request.extend(ESTABLISHED.to_ne_bytes());
        request.resize(REQUEST_BYTES as usize, 0);

        let protocol = SockProtocol::NetlinkSockDiag;
        let mut kernel =
            File::from(socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?);
        kernel.write_all(&request)?;

        let mut buffer = vec![0; DATAGRAM_MAX_BYTES];
        loop {
            let length = kernel.read(&mut buffer)?;
            let mut rest = &buffer[..length];
            while let Some(length) = field(rest, 0).map(|length| u32::from_ne_bytes(length) as usize) {
                // Any other type ends the dump.
                let is_socket = field(rest, 4) == Some(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
                let Some(message) = rest.get(HEADER_BYTES..length).filter(|_| is_socket) else {
                    return Ok(());
                };
                self.0.extend(connection(message, port));
                rest = &rest[length..];
            }
        }
    }
}

fn connection(message: &[u8], port: u16) -> Option<(u32, Bytes)> {
    let inode = u32::from_ne_bytes(field(message, INODE)?);
    if inode == 0 || field(message, SOURCE_PORT)? != port.to_be_bytes() {
        return None;
    }

    // Each attribute begins with its length and its type.
    let mut attribute = message.get(SOCKET_BYTES..)?;
    while field(attribute, 2)? != INET_DIAG_INFO.to_ne_bytes() {
        let length = usize::from(u16::from_ne_bytes(field(attribute, 0)?));
        attribute = attribute.get(length.max(4).next_multiple_of(4)..)?;
    }

    let counter = |offset| field(&attribute[4..], offset).map(u64::from_ne_bytes);
    let unread = u32::from_ne_bytes(field(message, RECEIVE_QUEUE)?);
    Some((
        inode,
        Bytes { sent: counter(BYTES_ACKED)?, read: counter(BYTES_RECEIVED)?.saturating_sub(unread.into()) },
    ))
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_what_the_server_sends_or_keeps_reading_is_a_sign_of_life() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let port = address.port();
        let mut last = Traffic::on(port);
        let mut has_flowed = || {
            let earlier = std::mem::replace(&mut last, Traffic::on(port));
            last.has_flowed_since(&earlier)
        };

        let mut client = TcpStream::connect(address).unwrap();
        client.write_all(b"ab").unwrap();
        assert!(!has_flowed(), "the connection is in the backlog");
        let (mut server, _) = listener.accept().unwrap();
        server.read_exact(&mut [0]).unwrap();
        assert!(!has_flowed(), "the server has only read the request");
        client.write_all(b"c").unwrap();
        assert!(!has_flowed(), "the server does not read the upload");
        server.read_exact(&mut [0; 2]).unwrap();
        assert!(has_flowed());

        // The client's next byte carries the acknowledgement.
        server.write_all(b"d").unwrap();
        client.read_exact(&mut [0]).unwrap();
        client.write_all(b"e").unwrap();
        server.peek(&mut [0]).unwrap();
        assert!(has_flowed());
        assert!(!has_flowed());
    }
}
