//! Sends test packets between network namespaces, and counts the arrivals.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::links::{PROBE_BYTES, PROBE_LIMIT, ProbeResult};

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Counts the packets of concurrent probes, which share the receiving sockets.
#[derive(Debug, Default)]
pub(super) struct PacketCounter {
    next: AtomicU32,
    /// Packets that have arrived, by the number of their probe.
    arrived: Mutex<BTreeMap<[u8; 4], u32>>,
}

impl PacketCounter {
    /// Sends `packets` from one socket to another. Returns when all have arrived, or after [`PROBE_LIMIT`].
    pub(super) async fn probe(
        &self,
        from: &UdpSocket,
        (to, address): (&UdpSocket, SocketAddr),
        packets: u32,
        payload_bytes: usize,
    ) -> ProbeResult {
        // Each packet begins with the number of its probe.
        let number = self.next.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        self.arrived.lock().unwrap().insert(number, 0);
        let mut packet = vec![7; payload_bytes];
        packet[..number.len()].copy_from_slice(&number);
        let started = Instant::now();
        let mut result = ProbeResult { sent: packets, arrived: 0, slowest: Duration::ZERO };
        let update = |result: &mut ProbeResult| {
            let arrived = self.receive(to, number);
            if arrived > result.arrived {
                (result.arrived, result.slowest) = (arrived, started.elapsed());
            }
        };
        for left in (0..packets).rev() {
            // A packet that cannot be sent does not arrive.
            let _ = from.send_to(&packet, address);
            if left % 32 == 0 {
                update(&mut result);
            }
        }
        while started.elapsed() < PROBE_LIMIT && result.arrived < packets {
            sleep(POLL_INTERVAL).await;
            update(&mut result);
        }
        self.arrived.lock().unwrap().remove(&number);
        result
    }

    /// Reads all waiting packets. Returns how many of the probe `number` have arrived so far.
    fn receive(&self, to: &UdpSocket, number: [u8; 4]) -> u32 {
        let mut arrived = self.arrived.lock().unwrap();
        let mut buffer = [0; PROBE_BYTES];
        loop {
            match to.recv_from(&mut buffer) {
                Ok((length, _)) => {
                    let number = buffer[..length].first_chunk::<4>();
                    // Packets of a probe that has ended are ignored.
                    if let Some(count) = number.and_then(|number| arrived.get_mut(number)) {
                        *count += 1;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => panic!("a test packet cannot be received: {error}"),
            }
        }
        arrived.get(&number).copied().unwrap_or(0)
    }
}
