//! Forwards the bytes of a connection through its two links.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::link::Link;

const CHUNK_BYTES: usize = 16 << 10;
/// Chunks that wait in one direction of a connection. When there are more, the sender must wait.
const CHUNKS_MAX: usize = 64;
/// Connecting takes no longer than this: the target is on this machine.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);

enum Chunk {
    /// Bytes, and the time at which they may leave.
    Bytes(Vec<u8>, Instant),
    /// Reading failed.
    Error(io::Error),
}

/// Forwards a connection to `target`, through `up` there and through `down` back. Resets both sides if a link
/// breaks it, or if either side does.
pub(super) async fn forward(mut client: TcpStream, target: SocketAddr, up: Arc<Link>, down: Arc<Link>) {
    let connecting = async {
        if up.is_reset() || down.is_reset() {
            return None;
        }
        timeout(CONNECT_LIMIT, TcpStream::connect(target)).await.ok()?.ok()
    };
    let Some(mut server) = connecting.await else {
        let _ = client.set_zero_linger();
        return;
    };
    let _ = (server.set_nodelay(true), client.set_nodelay(true));
    let ended_normally = {
        let (client_read, client_write) = client.split();
        let (server_read, server_write) = server.split();
        let both = async {
            tokio::try_join!(copy(client_read, server_write, &up), copy(server_read, client_write, &down))
        };
        tokio::select! {
            result = both => result.is_ok(),
            () = up.until_reset() => false,
            () = down.until_reset() => false,
        }
    };
    if !ended_normally {
        // Dropping the sockets then sends a reset instead of an orderly end.
        let _ = (client.set_zero_linger(), server.set_zero_linger());
    }
}

/// Copies one direction of a connection until its sender ends it, or its receiver has closed.
///
/// # Errors
/// The connection broke, or the link breaks it.
async fn copy(from: ReadHalf<'_>, to: WriteHalf<'_>, link: &Link) -> io::Result<()> {
    let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
    let ((), written) = tokio::join!(read(from, sender, link), write(chunks, to, link));
    written
}

async fn read(mut from: ReadHalf<'_>, chunks: mpsc::Sender<Chunk>, link: &Link) {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let read = tokio::select! {
            read = from.read(&mut buffer) => read,
            () = chunks.closed() => return,
        };
        let chunk = match read {
            Ok(0) => return,
            Ok(length) => Chunk::Bytes(buffer[..length].to_vec(), link.due()),
            Err(error) => Chunk::Error(error),
        };
        let is_last = matches!(chunk, Chunk::Error(_));
        if chunks.send(chunk).await.is_err() || is_last {
            return;
        }
    }
}

async fn write(mut chunks: mpsc::Receiver<Chunk>, mut to: WriteHalf<'_>, link: &Link) -> io::Result<()> {
    while let Some(chunk) = chunks.recv().await {
        match chunk {
            Chunk::Bytes(bytes, due) => {
                let breaks = link.pass(bytes.len(), due).await;
                // A receiver that has closed reports that in the other direction, which has faults of its
                // own.
                if to.write_all(&bytes).await.is_err() {
                    return Ok(());
                }
                if breaks {
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
            }
            Chunk::Error(error) => {
                link.pass(0, Instant::now()).await;
                return Err(error);
            }
        }
    }
    // The end of the stream must not pass a link that is cut, either.
    link.pass(0, Instant::now()).await;
    let _ = to.shutdown().await;
    Ok(())
}
