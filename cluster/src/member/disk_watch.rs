//! Watches the disk of this member: warns before it is full, and measures its syncs.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::cluster::DiskStatus;
use tokio::time::Instant;

use super::parts::Parts;
use crate::env::Disk;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between checks for lost files.
const FILES_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between repeated warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);
/// Fewer syncs in an interval say nothing about the disk.
const SYNCS_MIN: u64 = 5;

/// Runs until the member stops.
pub(super) async fn run(parts: Arc<Parts>) {
    let stats = Arc::clone(&parts.replica.store.stats);
    let (mut syncs, mut sync_time) = (stats.syncs(), stats.sync_time());
    let mut warned: Option<Instant> = None;
    while parts.stopping().run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
        let (count, time) = (stats.syncs() - syncs, stats.sync_time().saturating_sub(sync_time));
        (syncs, sync_time) = (syncs + count, sync_time + time);
        // If the process or its machine is paused during a sync, that one lasts as long as the pause.
        let without_longest = time.saturating_sub(stats.take_longest_sync());
        let sync_micros = (count >= SYNCS_MIN).then(|| micros(without_longest) / (count - 1));
        let directory = parts.replica.local.identity.directory().to_owned();
        let measured = parts.leader.env.disk_io().run(move |disk| measure(disk, &directory)).await;
        let status = match measured {
            Ok(status) => DiskStatus { sync_micros, ..status },
            Err(error) => {
                tracing::debug!(%error, "the disk cannot be measured");
                DiskStatus { sync_micros, ..DiskStatus::default() }
            }
        };
        parts.reporter.disk.send_replace(Some(status));
        let Some(warning) = status.warning() else { continue };
        let now = parts.leader.env.now();
        if warned.is_none_or(|at| now.saturating_duration_since(at) >= WARNING_INTERVAL) {
            warned = Some(now);
            tracing::warn!("{warning}");
        }
    }
}

/// Stops an idle member whose files are lost. A busy one notices at its next sync.
pub(super) async fn watch_files(parts: Arc<Parts>) {
    while parts.stopping().run_until_cancelled(tokio::time::sleep(FILES_INTERVAL)).await.is_some() {
        if let Some(reason) = parts.lost_file().await {
            return parts.fatal.refuse_directory(&reason);
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn measure(disk: &dyn Disk, directory: &Path) -> io::Result<DiskStatus> {
    let space = disk.space(directory)?.unwrap_or_default();
    Ok(DiskStatus { free_bytes: space.free_bytes, total_bytes: space.total_bytes, sync_micros: None })
}
