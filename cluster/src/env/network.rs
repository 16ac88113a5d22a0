//! Connections between members.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use kenger_outbound::{BoxFuture, BoxStream, Network};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

/// Accepts connections from other members.
pub trait Listener: Send {
    /// Waits for the next connection. An error concerns one connection only; the caller must call again.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>>;
}

/// The operating system's TCP.
pub(super) struct Tcp;

impl Network for Tcp {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let stream = kenger_net::connect(address).await?;
            configure(&stream)?;
            Ok(Box::new(stream) as BoxStream)
        })
    }
}

impl Listener for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(async move {
            let (stream, address) = TcpListener::accept(self).await?;
            configure(&stream)?;
            Ok((Box::new(stream) as BoxStream, address))
        })
    }
}

/// Idle time after which the system sends the first keepalive probe.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(10);

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Time after which sent data without an acknowledgement breaks the connection.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(20);

/// Sends small messages without delay, and detects that the other machine has disappeared.
fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
    Ok(())
}
