//! Measures what a member depends on: its disk, and the connections to the other members. For `kenger doctor`.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_types::{ClusterId, Incarnation};
use nix::sys::statfs::{self, statfs};
use tokio::time::Instant;

use crate::config::{MemberConfig, StaticMember};
use crate::env::{Disk, Env, NativeDisk, Space};
use crate::error::StartError;
use crate::membership::check_not_duplicate;
use crate::peer::{self, PeerAddress, PeerIdentity};
use crate::storage;

const SYNCS: usize = 50;
/// A slow disk gets fewer syncs, so that the test ends after about this time.
const SYNCS_TIME_MAX: Duration = Duration::from_secs(5);
/// About the size of a small write to the log.
const WRITE_BYTES: usize = 4 << 10;
const TEST_FILE: &str = "doctor.tmp";

/// The place where a file system keeps its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Medium {
    Disk,
    Memory,
    Network,
}

/// The measurements of a disk.
#[derive(Debug)]
pub struct DiskTest {
    pub medium: Medium,
    pub space: Space,
    /// The duration of each write with its sync, sorted.
    pub syncs: Vec<Duration>,
}

/// Writes and syncs a file in `directory` many times. Blocks.
///
/// # Errors
/// The directory does not exist, or cannot be written to.
pub fn test_disk(directory: &Path) -> io::Result<DiskTest> {
    let path = directory.join(TEST_FILE);
    let tested = sync_times(&path);
    let removed = fs::remove_file(&path);
    let syncs = tested?;
    removed?;
    let medium = match statfs(directory)?.filesystem_type() {
        statfs::TMPFS_MAGIC => Medium::Memory,
        statfs::NFS_SUPER_MAGIC | statfs::SMB_SUPER_MAGIC | statfs::FUSE_SUPER_MAGIC => Medium::Network,
        _ => Medium::Disk,
    };
    Ok(DiskTest { medium, space: NativeDisk.space(directory)?.unwrap_or_default(), syncs })
}

/// Checks that the member can open its store, as far as that is possible while it may be running.
///
/// # Errors
/// The store was damaged, or belongs to another engine or a newer release.
pub fn check_store(config: &MemberConfig) -> Result<(), StartError> {
    check_not_duplicate(&NativeDisk, &config.data_dir)?;
    storage::check(&NativeDisk, &config.data_dir, config.store)
}

fn sync_times(path: &Path) -> io::Result<Vec<Duration>> {
    let mut file = fs::File::create(path)?;
    let mut times = Vec::with_capacity(SYNCS);
    while times.len() < SYNCS && times.iter().sum::<Duration>() < SYNCS_TIME_MAX {
        let started = Instant::now();
        file.write_all(&[1; WRITE_BYTES])?;
        file.sync_data()?;
        times.push(started.elapsed());
    }
    times.sort();
    Ok(times)
}

/// Asks another member for its cluster, over the port for members. This shows that both have the same peer secret.
///
/// # Errors
/// The reason why there is no answer.
pub fn ask_member<'a>(
    env: &'a Env,
    config: &'a MemberConfig,
    member: &'a StaticMember,
) -> BoxFuture<'a, Result<Option<ClusterId>, String>> {
    Box::pin(async move {
        let incarnation = Incarnation(env.random_u128());
        let from = PeerIdentity { cluster: None, member: config.id, incarnation };
        let to = PeerAddress { member: member.id, address: member.peer.clone(), incarnation: None };
        let answer = peer::probe(env, config, from, &to).await;
        answer.map(|identity| identity.cluster).map_err(|error| error.to_string())
    })
}
