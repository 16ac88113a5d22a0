//! Links that half work, which turmoil does not have: a firewall, an MTU black hole, packet loss, outages, and a slow link with a long queue.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kenger_cluster::env::BoxStream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use turmoil::net::TcpStream;

const PACKET_MAX_BYTES: usize = 1_400;
const RETRANSMISSION_INTERVAL: Duration = Duration::from_millis(200);
/// TCP waits this long before it repeats a SYN (RFC 6298, section 2.1).
const SYN_RETRANSMISSION_INTERVAL: Duration = Duration::from_secs(1);
const SEGMENT_BYTES: usize = 4 << 10;

/// The faults of a member's links with all other members.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Uplink {
    pub(crate) drops_everything: bool,
    pub(crate) drops_new_connections: bool,
    pub(crate) drops_large_sent: bool,
    pub(crate) drops_large_received: bool,
    /// One in this many of the segments that the member sends is lost, and arrives this much later.
    pub(crate) loss: Option<(u32, Duration)>,
    /// For each direction, shared by all connections.
    pub(crate) bytes_per_second: Option<u32>,
}

/// Clones are the same links. Only members that had an [`Uplink`] when a connection was opened can fail on it.
#[derive(Clone, Default)]
pub(crate) struct Links(Arc<Mutex<BTreeMap<String, Host>>>);

#[derive(Default)]
struct Host {
    uplink: Uplink,
    /// The simulated times at which the queues for sending and for receiving are empty.
    busy_until: [Duration; 2],
    segments_sent: u32,
}

impl Links {
    #[cfg(test)]
    pub(crate) fn set(&self, member: u64, uplink: Uplink) {
        self.0.lock().entry(super::host(member)).or_default().uplink = uplink;
    }

    fn uplink(&self, host: &str) -> Uplink {
        self.0.lock().get(host).map(|host| host.uplink).unwrap_or_default()
    }

    /// Returns with the first retransmission that passes. TCP doubles the `pause` after each.
    async fn outlast_outage(&self, ends: [&str; 2], mut pause: Duration) {
        while ends.iter().any(|end| self.uplink(end).drops_everything) {
            sleep(pause).await;
            pause *= 2;
        }
    }

    pub(super) async fn connect(&self, from: String, address: &str) -> io::Result<BoxStream> {
        let to = address.split(':').next().unwrap_or_default().to_owned();
        while self.uplink(&to).drops_new_connections {
            sleep(RETRANSMISSION_INTERVAL).await;
        }
        self.outlast_outage([&from, &to], SYN_RETRANSMISSION_INTERVAL).await;
        let stream = TcpStream::connect(address).await?;
        if [&from, &to].iter().all(|host| !self.0.lock().contains_key(*host)) {
            return Ok(Box::new(stream));
        }

        let (caller, near) = tokio::io::duplex(16 * SEGMENT_BYTES);
        let (near_reader, near_writer) = tokio::io::split(near);
        let (far_reader, far_writer) = stream.into_split();
        tokio::spawn(self.clone().carry([from.clone(), to.clone()], near_reader, far_writer));
        tokio::spawn(self.clone().carry([to, from], far_reader, near_writer));
        Ok(Box::new(caller))
    }

    /// Carries one direction of a connection.
    async fn carry(
        self,
        ends: [String; 2],
        mut reader: impl AsyncRead + Unpin,
        mut writer: impl AsyncWrite + Unpin,
    ) {
        let (queue, mut queued) = mpsc::unbounded_channel();
        let send = async {
            let mut buffer = vec![0; SEGMENT_BYTES];
            while let Ok(bytes @ 1..) = reader.read(&mut buffer).await {
                let delay = self.enqueue(&ends, bytes) + self.retransmission_delay(&ends[0]);
                let _ = queue.send((Instant::now() + delay, buffer[..bytes].to_vec()));
            }
            drop(queue);
        };

        let drops_large =
            || self.uplink(&ends[0]).drops_large_sent || self.uplink(&ends[1]).drops_large_received;
        let deliver = async {
            while let Some((at, segment)) = queued.recv().await {
                sleep_until(at).await;
                self.outlast_outage([&ends[0], &ends[1]], RETRANSMISSION_INTERVAL).await;
                while segment.len() > PACKET_MAX_BYTES && drops_large() {
                    sleep(RETRANSMISSION_INTERVAL).await;
                }
                writer.write_all(&segment).await?;
            }
            writer.shutdown().await
        };
        let _ = tokio::join!(send, deliver);
    }

    fn retransmission_delay(&self, sender: &str) -> Duration {
        let mut hosts = self.0.lock();
        let Some(host) = hosts.get_mut(sender) else { return Duration::ZERO };
        host.segments_sent += 1;
        let loss = host.uplink.loss.filter(|(one_in, _)| host.segments_sent.is_multiple_of(*one_in));
        loss.map_or(Duration::ZERO, |(_, delay)| delay)
    }

    /// Returns how long a segment waits in the queues of its sender and its receiver.
    fn enqueue(&self, ends: &[String; 2], bytes: usize) -> Duration {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        let mut hosts = self.0.lock();
        let delays = ends.iter().enumerate().filter_map(|(direction, end)| {
            let Host { uplink, busy_until, .. } = hosts.get_mut(end)?;
            let transmission = Duration::from_secs(bytes as u64) / uplink.bytes_per_second?;
            busy_until[direction] = busy_until[direction].max(now) + transmission;
            Some(busy_until[direction] - now)
        });
        delays.max().unwrap_or_default()
    }
}
