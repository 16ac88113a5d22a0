//! Files as tower-http sees them: read in the calling thread, and without the modification times on which it would panic.
//!
//! As in nginx, a read blocks its thread. Handing each call to another thread would cost several times as much as a cached read.

use std::fs;
use std::future::{Ready, ready};
use std::io::{self, ErrorKind, SeekFrom};
use std::os::unix::fs::FileExt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};
use tower_http::services::fs::{File, Metadata};

/// The year of an HTTP date has four digits (RFC 9110, section 5.6.7).
const YEAR_10000_UNIX_SECONDS: u64 = 253_402_300_800;

pub(super) struct ServedMetadata(pub(super) fs::Metadata);

impl Metadata for ServedMetadata {
    fn is_dir(&self) -> bool {
        self.0.is_dir()
    }

    /// After an error, the response has no validators. A substitute time would give different files the same `ETag`.
    fn modified(&self) -> io::Result<SystemTime> {
        let modified = self.0.modified()?;
        match modified.duration_since(UNIX_EPOCH) {
            Ok(age) if age.as_secs() < YEAR_10000_UNIX_SECONDS => Ok(modified),
            _ => Err(ErrorKind::InvalidData.into()),
        }
    }

    fn len(&self) -> u64 {
        self.0.len()
    }
}

pub(super) struct ServedFile {
    file: fs::File,
    metadata: fs::Metadata,
    position: u64,
}

impl ServedFile {
    pub(super) fn new(file: fs::File, metadata: fs::Metadata) -> Self {
        Self { file, metadata, position: 0 }
    }
}

impl File for ServedFile {
    type Metadata = ServedMetadata;
    type MetadataFuture<'a> = Ready<io::Result<ServedMetadata>>;

    fn metadata(&self) -> Self::MetadataFuture<'_> {
        ready(Ok(ServedMetadata(self.metadata.clone())))
    }
}

impl AsyncRead for ServedFile {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Initializing the whole buffer would cost more than reading a small file.
        let left = usize::try_from(self.metadata.len().saturating_sub(self.position)).unwrap_or(usize::MAX);
        let count =
            self.file.read_at(buf.initialize_unfilled_to(left.min(buf.remaining())), self.position)?;
        buf.advance(count);
        self.position += count as u64;
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for ServedFile {
    /// tower-http seeks only to the start of a range.
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        let SeekFrom::Start(position) = position else { return Err(ErrorKind::Unsupported.into()) };
        self.position = position;
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.position))
    }
}
