//! Receives a snapshot from the leader.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::file::{SnapshotFile, Temporary};
use crate::codec::Kind;
use crate::env::{Disk, DiskFile, DiskIo};

/// Writes the chunks of a snapshot to a temporary file, which is removed if the receiver is dropped early.
#[derive(Debug)]
pub(crate) struct SnapshotReceiver {
    disk_io: DiskIo,
    file: Arc<dyn DiskFile>,
    received_bytes: u64,
    temporary: Temporary,
}

impl SnapshotReceiver {
    pub(super) async fn create(disk_io: DiskIo, path: PathBuf) -> io::Result<Self> {
        let temporary = Temporary { disk: Arc::clone(&disk_io.disk), path: path.clone() };
        let file = disk_io.run(move |disk| disk.create(&path)).await?;
        Ok(Self { disk_io, file, received_bytes: 0, temporary })
    }

    /// Returns the number of received bytes, and so the offset of the next chunk.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// A chunk may repeat earlier bytes, because a lost response makes the leader send them again.
    ///
    /// # Errors
    /// `chunk` would leave a gap, the snapshot is too large, or the file could not be written.
    pub(crate) async fn write_chunk(&mut self, offset: u64, chunk: Bytes) -> io::Result<()> {
        if offset > self.received_bytes {
            let reason = format!("got the chunk at {offset}, expected the one at {}", self.received_bytes);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        let grown = self.received_bytes.max(offset + chunk.len() as u64);
        let max = Kind::SnapshotHead.payload_max_bytes() + Kind::SnapshotBody.payload_max_bytes();
        if grown > max {
            return Err(io::Error::from(io::ErrorKind::FileTooLarge));
        }
        let file = Arc::clone(&self.file);
        self.disk_io.run(move |_| file.write_all_at(&chunk, offset)).await?;
        self.received_bytes = grown;
        Ok(())
    }

    /// Syncs the file and verifies its checksums.
    pub(crate) async fn finish(self) -> io::Result<SnapshotFile> {
        let Self { disk_io, file, temporary, .. } = self;
        let finish = move |_: &dyn Disk| {
            file.sync()?;
            Ok(SnapshotFile::temporary(file, 0, temporary)?.checked()?.0)
        };
        disk_io.run(finish).await
    }
}
