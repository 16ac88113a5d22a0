//! Finds the member that opened a connection on this machine, through the process that holds the socket.
//!
//! Reading `/proc` takes some milliseconds, and after a partition all members connect to each other at once.
//! Therefore concurrent lookups share one reading. When each lookup read `/proc` by itself, a busy machine
//! was so slow that members gave up and connected again before the answer came.

use std::collections::HashMap;
use std::fs;
use std::net::{SocketAddr, SocketAddrV4};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use crate::member::MemberId;

/// A process that has just started may be missing in the first readings.
const READINGS_MAX: u32 = 5;
const READING_PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct SocketOwners(Mutex<SocketTable>);

/// The members' sockets as `/proc` showed them at one time.
#[derive(Debug, Default)]
struct SocketTable {
    read_at: Option<Instant>,
    /// Local and remote address, formatted as in `/proc/net/tcp`.
    owners: HashMap<(String, String), MemberId>,
}

impl SocketOwners {
    /// Returns the member with a connection from `source` to `target`. `None` if no member has one, for
    /// example because it has closed the connection or ended.
    pub(super) async fn find(
        &self,
        source: SocketAddr,
        target: SocketAddr,
        pids: impl Fn() -> Vec<(MemberId, u32)>,
    ) -> Option<MemberId> {
        let (SocketAddr::V4(source), SocketAddr::V4(target)) = (source, target) else { return None };
        let addresses = (table_format(source), table_format(target));
        for _ in 0..READINGS_MAX {
            let asked_at = Instant::now();
            let mut table = self.0.lock().await;
            if table.read_at.is_none_or(|read_at| read_at < asked_at) {
                if let Some(read_at) = table.read_at {
                    sleep_until(read_at + READING_PAUSE).await;
                }
                // On another thread, so that the connections of this one are forwarded meanwhile.
                let pids = pids();
                let reading = spawn_blocking(move || SocketTable::read(&pids));
                *table = reading.await.expect("reading /proc panicked");
            }
            if let Some(member) = table.owners.get(&addresses) {
                return Some(*member);
            }
        }
        None
    }
}

impl SocketTable {
    fn read(pids: &[(MemberId, u32)]) -> Self {
        let read_at = Some(Instant::now());
        let members: HashMap<u64, MemberId> =
            pids.iter().flat_map(|(member, pid)| socket_inodes(*pid).map(|inode| (inode, *member))).collect();
        let table = fs::read_to_string("/proc/thread-self/net/tcp").unwrap_or_default();
        let parse = |line: &str| {
            let mut words = line.split_whitespace().skip(1);
            let addresses = (words.next()?.to_owned(), words.next()?.to_owned());
            let inode = words.nth(6)?.parse().ok()?;
            Some((addresses, *members.get(&inode)?))
        };
        Self { read_at, owners: table.lines().filter_map(parse).collect() }
    }
}

/// Formats an address as in `/proc/net/tcp`: the IP address as a number in host byte order, and the port.
fn table_format(address: SocketAddrV4) -> String {
    format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port())
}

/// Returns the inodes of a process's sockets; none if it has ended.
fn socket_inodes(pid: u32) -> impl Iterator<Item = u64> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    entries.filter_map(|entry| {
        let link = fs::read_link(entry.path()).ok()?;
        link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    })
}
