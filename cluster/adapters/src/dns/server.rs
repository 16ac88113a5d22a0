//! Receives queries over UDP and TCP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kenger_cluster::connections::{Activity, ConnectionLimit};
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::responder::{DATAGRAM_MAX_BYTES, Responder, Transport};
use super::source::Source;
use super::zone::Zone;

/// At this limit, the longest idle connections are closed.
pub(crate) const CONNECTIONS_MAX: usize = 64;
/// A TCP client must send each query and read its response within this time.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const ERROR_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub address: SocketAddr,
    pub zones: Vec<Zone>,
}

/// The bound sockets of a name server.
#[derive(Debug)]
pub struct Server {
    /// Registered with the runtime that serves it, so that no other thread handles a query.
    udp: std::net::UdpSocket,
    tcp: TcpListener,
    zones: Vec<Zone>,
}

impl Server {
    /// With `is_shared`, another process of the same user can bind the address too, and replace this one without a gap.
    ///
    /// # Errors
    /// The address is in use or cannot be bound.
    pub fn bind(config: &Config, is_shared: bool) -> io::Result<Self> {
        let bind = |kind, address: SocketAddr| {
            let socket = Socket::new(Domain::for_address(address), kind, None)?;
            socket.set_reuse_address(kind == Type::STREAM)?;
            socket.set_reuse_port(is_shared)?;
            socket.set_nonblocking(true)?;
            socket.bind(&address.into())?;
            io::Result::Ok(socket)
        };

        let udp = std::net::UdpSocket::from(bind(Type::DGRAM, config.address)?);
        let tcp = bind(Type::STREAM, udp.local_addr()?)?;
        tcp.listen(CONNECTIONS_MAX as i32)?;
        Ok(Self { udp, tcp: TcpListener::from_std(tcp.into())?, zones: config.zones.clone() })
    }

    /// Serves until it is dropped.
    pub async fn run(self, source: impl Source) {
        let source: Arc<dyn Source> = Arc::new(source);
        if let Ok(address) = self.udp.local_addr() {
            tracing::info!(%address, "serving DNS");
        }
        tokio::join!(
            serve_udp(self.udp, Responder::new(self.zones.clone(), Arc::clone(&source))),
            serve_tcp(self.tcp, Responder::new(self.zones, source)),
        );
    }
}

async fn serve_udp(socket: std::net::UdpSocket, mut responder: Responder) {
    let socket = match UdpSocket::from_std(socket) {
        Ok(socket) => socket,
        Err(error) => return tracing::error!("cannot serve DNS over UDP: {error}"),
    };

    let mut buffer = vec![0; DATAGRAM_MAX_BYTES.into()];
    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else {
            sleep(ERROR_PAUSE).await;
            continue;
        };
        if let Some(response) = responder.respond(&buffer[..length], Transport::Udp) {
            // The client repeats its query.
            let _ = socket.send_to(&response, client).await;
        }
    }
}

async fn serve_tcp(listener: TcpListener, responder: Responder) {
    let responder = Arc::new(Mutex::new(responder));
    let limit = ConnectionLimit::new("DNS", CONNECTIONS_MAX);
    let mut connections = JoinSet::new();
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            sleep(ERROR_PAUSE).await;
            continue;
        };
        let open = limit.place().await.open();
        let responder = Arc::clone(&responder);

        while connections.try_join_next().is_some() {}
        connections.spawn(async move {
            let exchanges = async {
                while let Ok(Ok(())) =
                    timeout(EXCHANGE_TIMEOUT, exchange(&mut stream, &responder, &open.activity)).await
                {
                }
            };
            tokio::select! {
                () = exchanges => {}
                () = open.activity.closing() => {}
            }
        });
    }
}

/// Each message follows its length (RFC 1035, section 4.2.2).
async fn exchange(
    stream: &mut TcpStream,
    responder: &Mutex<Responder>,
    activity: &Activity,
) -> io::Result<()> {
    let mut request = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut request).await?;
    activity.touch();

    let response = responder.lock().respond(&request, Transport::Tcp);
    let response = response.ok_or(io::ErrorKind::InvalidData)?;
    let length = u16::try_from(response.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &response].concat()).await
}
