//! Checks that a TCP port accepts connections, without making a MySQL or MariaDB server block this machine.
//!
//! Such a server counts each connection that ends before the login. After `max_connect_errors` in a row, 100 by default, it
//! rejects all clients of that machine with error 1129. A failed login would not count, but could trigger tools such as fail2ban.
//!
//! So a check listens for the server's greeting. Later checks of a MySQL server reset the connection instead of completing
//! TCP's handshake. The server's kernel has responded by then, but the server never sees a connection.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// A server looks up the client's name before it greets, which takes seconds if a name server is down.
const GREETING_TIMEOUT: Duration = Duration::from_secs(15);

/// Each wait for a greeting holds a socket, until the server sends something or closes its end.
static GREETINGS_AWAITED: Semaphore = Semaphore::const_new(64);

/// A relay in front of the database may close the connection as soon as the check has, before the greeting. So these checks of
/// a server that has never greeted stay open for [`PATIENCE`]. They are few, because they occupy a server with one thread.
const PATIENT_CHECKS: [u32; 2] = [8, 32];
const PATIENCE: Duration = Duration::from_secs(2);

/// Shared by all checks of this process, because a database counts by machine.
static SERVERS: Mutex<BTreeMap<SocketAddr, Server>> = Mutex::new(BTreeMap::new());

/// Beyond this number, all servers are forgotten, and recognized again by their next checks.
const SERVERS_MAX: usize = 100_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Server {
    /// It has not greeted in this many checks.
    Silent(u32),
    Mysql,
    Other,
}

fn servers() -> MutexGuard<'static, BTreeMap<SocketAddr, Server>> {
    SERVERS.lock()
}

/// Returns as soon as the port has accepted a connection. The caller sets the timeout.
///
/// # Errors
/// As [`TcpStream::connect`].
pub async fn check(address: SocketAddr) -> io::Result<()> {
    check_with(crate::socket_for(address)?, address).await
}

/// As [`check`], from a socket that the caller has configured.
///
/// # Errors
/// As [`TcpStream::connect`].
pub async fn check_with(socket: TcpSocket, address: SocketAddr) -> io::Result<()> {
    let known = servers().get(&address).copied().unwrap_or(Server::Silent(0));
    if known == Server::Mysql {
        withhold_handshake(&socket)?;
    }

    let stream = crate::connect_socket(socket, address).await.inspect_err(|error| {
        // The next program on the port may be another kind of server.
        if error.kind() == io::ErrorKind::ConnectionRefused {
            servers().remove(&address);
        }
    })?;

    if let Server::Silent(earlier) = known
        && let Ok(permit) = GREETINGS_AWAITED.try_acquire()
    {
        let checks = earlier.saturating_add(1);
        remember(address, Server::Silent(checks));
        tokio::spawn(async move {
            let greeting = read_greeting(stream, PATIENT_CHECKS.contains(&checks));
            if let Ok(Ok(server)) = timeout(GREETING_TIMEOUT, greeting).await {
                remember(address, server);
            }
            drop(permit);
        });
    }
    Ok(())
}

/// Makes Linux delay the handshake's last ACK by 200 ms. Closing the socket then sends a reset before it.
fn withhold_handshake(socket: &TcpSocket) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    SockRef::from(socket).set_tcp_quickack(false)?;
    SockRef::from(socket).set_linger(Some(Duration::ZERO))
}

async fn read_greeting(mut stream: TcpStream, is_patient: bool) -> io::Result<Server> {
    if is_patient {
        let _ = timeout(PATIENCE, stream.peek(&mut [0])).await;
    }
    // To the server, this is the same as a closed connection. If it fails, the greeting may still have arrived.
    let _ = stream.shutdown().await;

    // A packet begins with its length in three bytes, the lowest first, and its sequence number. Then comes protocol version
    // 10, or 0xff for an error, such as that this machine is blocked.
    let mut head = [0; 5];
    stream.read_exact(&mut head).await?;
    Ok(if matches!(head, [_, 0, 0, 0, 10 | 0xff]) { Server::Mysql } else { Server::Other })
}

fn remember(address: SocketAddr, server: Server) {
    let mut servers = servers();
    if servers.len() >= SERVERS_MAX {
        servers.clear();
    }

    // A check that began before the greeting of an earlier one must not undo it.
    let known = servers.entry(address).or_insert(server);
    if matches!(known, Server::Silent(_)) {
        *known = server;
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const MARIADB: &[u8] = b"\x5a\0\0\0\x0a11.8.3-MariaDB\0";

    /// Accepts one connection. Returns what the client has sent.
    async fn greet(listener: &TcpListener, greeting: &[u8]) -> Vec<u8> {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.unwrap();
        stream.write_all(greeting).await.unwrap();
        received
    }

    async fn until_recognized(address: SocketAddr) {
        let recognized = async {
            while servers().get(&address) != Some(&Server::Mysql) {
                tokio::task::yield_now().await;
            }
        };
        timeout(GREETING_TIMEOUT, recognized).await.unwrap();
    }

    /// Tests share what is known about addresses, so each has its own host.
    async fn listen(host: &str) -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind((host, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    #[tokio::test]
    async fn a_late_greeting_is_heard_through_a_relay_that_closes_with_the_check() {
        let (listener, address) = listen("127.0.0.2").await;
        for _ in 1..PATIENT_CHECKS[0] {
            check(address).await.unwrap();
            greet(&listener, b"").await;
        }

        check(address).await.unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(timeout(Duration::from_millis(20), stream.read(&mut [0])).await.is_err(), "it stays open");
        stream.write_all(MARIADB).await.unwrap();
        until_recognized(address).await;
    }

    #[tokio::test]
    async fn a_mysql_server_sees_only_the_first_check_and_is_still_found_dead() {
        let (listener, address) = listen("127.0.0.3").await;
        check(address).await.unwrap();
        greet(&listener, MARIADB).await;
        until_recognized(address).await;

        for _ in 0..20 {
            check(address).await.unwrap();
        }
        let client = TcpStream::connect(address).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1, client.local_addr().unwrap());

        drop(listener);
        assert_eq!(check(address).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(servers().get(&address), None);
    }

    #[tokio::test]
    async fn other_servers_see_each_check_connect_and_close() {
        for greeting in [&b""[..], b"220 ready\r\n", b"SSH-2.0-OpenSSH\r\n", b"\0\0\0\x04\0\0\0\0\0"] {
            let (listener, address) = listen("127.0.0.4").await;
            for _ in 0..3 {
                check(address).await.unwrap();
                assert_eq!(greet(&listener, greeting).await, b"");
            }
            assert_ne!(servers().get(&address), Some(&Server::Mysql));
        }
    }
}
