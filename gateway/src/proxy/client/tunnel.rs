//! Forwards bytes in both directions after a change of protocol, such as to WebSocket.
//!
//! A tunnel does not depend on the routing table: changes of weights or nodes do not close it.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

use crate::proxy::stall_timer::StallTimer;

/// The size of the buffer for each direction.
const BUFFER_BYTES: usize = 16 << 10;

/// One end of a tunnel.
pub(crate) struct End<'a> {
    pub(crate) tcp: &'a mut TcpStream,
    /// Bytes for the other end that were read before the tunnel began.
    pub(crate) read_before: Vec<u8>,
}

/// Forwards bytes until both sides have closed their direction, one of them fails, or no bytes arrive for
/// `idle_timeout`.
pub(crate) async fn run(client: End<'_>, node: End<'_>, idle_timeout: Duration) -> io::Result<()> {
    let timer = StallTimer::new(idle_timeout);
    let (from_client, to_client) = client.tcp.split();
    let (from_node, to_node) = node.tcp.split();
    let both = async {
        tokio::try_join!(
            forward(client.read_before, from_client, to_node, &timer),
            forward(node.read_before, from_node, to_client, &timer),
        )
    };
    tokio::select! {
        ended = both => ended.map(|_| ()),
        () = poll_fn(|cx| timer.poll_stalled(idle_timeout, cx)) => Err(io::ErrorKind::TimedOut.into()),
    }
}

async fn forward(
    read_before: Vec<u8>,
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    timer: &StallTimer,
) -> io::Result<()> {
    to.write_all(&read_before).await?;
    drop(read_before);
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = from.read(&mut buffer).await?;
        timer.record_progress();
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..count]).await?;
        timer.record_progress();
    }
}
