//! Marks the connections of a gateway to its nodes, so that a member or an admin API grants their address no rights.
//!
//! A TCP listener forwards bytes unchanged, possibly TLS, and cannot know whether a node is a part of Kenger. So the mark is in the
//! IP header: a hop limit (TTL) that no operating system uses, much as in RFC 5082. It passes routers and NAT, other servers ignore
//! it, and the listener's client cannot remove it. Like the signs of [`proxied`](crate::proxied), it may only take rights away.

use std::io;
use std::net::SocketAddr;

use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};

/// Operating systems start at 64, 128 or 255.
const HOP_LIMIT: u32 = 192;
/// Each router on the way subtracts one.
const ROUTERS_MAX: u32 = 40;

/// Opens a marked connection. The caller sets the timeout.
///
/// # Errors
/// As [`TcpStream::connect`].
pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    crate::connect_socket(socket(address)?, address).await
}

/// Returns a socket whose connection to `address` has the mark.
///
/// # Errors
/// The system cannot create the socket.
pub fn socket(address: SocketAddr) -> io::Result<TcpSocket> {
    socket_with(address, HOP_LIMIT)
}

fn socket_with(address: SocketAddr, hop_limit: u32) -> io::Result<TcpSocket> {
    let socket = crate::socket_for(address)?;
    if uses_ipv4(address) {
        SockRef::from(&socket).set_ttl_v4(hop_limit)?;
    } else {
        SockRef::from(&socket).set_unicast_hops_v6(hop_limit)?;
    }
    Ok(socket)
}

/// Returns whether a connection that was accepted from `peer` has the mark.
pub fn is_marked(stream: &TcpStream, peer: SocketAddr) -> bool {
    // TCP has no multicast, so Linux keeps the hop limit of the handshake's last packet in these options.
    let socket = SockRef::from(stream);
    let received = if uses_ipv4(peer) { socket.multicast_ttl_v4() } else { socket.multicast_hops_v6() };
    received.is_ok_and(|hop_limit| (HOP_LIMIT - ROUTERS_MAX..=HOP_LIMIT).contains(&hop_limit))
}

/// An IPv6 socket exchanges IPv4 packets with `::ffff:a.b.c.d`.
fn uses_ipv4(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_ipv4()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_a_gateway_has_the_mark_also_behind_routers() {
        let has_ipv6 = TcpListener::bind("[::1]:0").await.is_ok();
        let hosts: &[_] = if has_ipv6 { &["127.0.0.1", "::1", "::ffff:127.0.0.1"] } else { &["127.0.0.1"] };

        for host in hosts {
            let listener = TcpListener::bind((*host, 0)).await.unwrap();
            let address = listener.local_addr().unwrap();
            let has_mark = async |_client: TcpStream| {
                let (stream, peer) = listener.accept().await.unwrap();
                is_marked(&stream, peer)
            };

            assert!(has_mark(connect(address).await.unwrap()).await, "{host}");
            for (hop_limit, expected) in
                [(HOP_LIMIT - 30, true), (64, false), (128, false), (225, false), (255, false)]
            {
                let client = socket_with(address, hop_limit).unwrap().connect(address).await.unwrap();
                assert_eq!(has_mark(client).await, expected, "{host} with {hop_limit}");
            }
        }
    }
}
