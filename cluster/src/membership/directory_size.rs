//! Measures the data directory on one thread, however many clients ask for the status.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::timeout;

use crate::env::{Disk, DiskIo};
use crate::leader::Rounds;
use crate::storage::RESERVE_FILE;

/// After this time the last size is reported, because a member whose disk hangs must still report its status.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(200);

pub(crate) struct DirectorySize {
    measurements: Rounds<(), ()>,
    last_bytes: Arc<AtomicU64>,
}

impl DirectorySize {
    pub(crate) fn new(disk_io: DiskIo, directory: PathBuf) -> Self {
        let last_bytes = Arc::new(AtomicU64::new(0));
        let bytes = Arc::clone(&last_bytes);
        let measurements = Rounds::start(move |_| {
            let disk_io = disk_io.clone();
            let directory = directory.clone();
            let bytes = Arc::clone(&bytes);
            async move {
                let measured = disk_io.run(move |disk| bytes_in(disk, &directory)).await;
                bytes.store(measured.unwrap_or_default(), Ordering::Relaxed);
                Ok(())
            }
        });
        Self { measurements, last_bytes }
    }

    pub(super) async fn bytes(&self) -> u64 {
        let _ = timeout(MEASURE_TIMEOUT, self.measurements.next(())).await;
        self.last_bytes.load(Ordering::Relaxed)
    }
}

/// Returns the bytes of all files under `directory`. A file that is deleted meanwhile does not count.
fn bytes_in(disk: &dyn Disk, directory: &Path) -> io::Result<u64> {
    let mut total = 0;
    for name in disk.names(directory)?.into_iter().filter(|name| name != RESERVE_FILE) {
        let path = directory.join(name);
        total += if disk.is_directory(&path) {
            bytes_in(disk, &path).unwrap_or_default()
        } else {
            disk.bytes(&path).unwrap_or_default()
        };
    }
    Ok(total)
}
