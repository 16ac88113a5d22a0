//! Files as tower-http sees them: without the modification times on which it would panic.

use std::fs;
use std::io::{self, ErrorKind, SeekFrom};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};
use tower_http::services::fs::{File, Metadata, TokioFile};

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

pub(super) struct ServedFile(pub(super) TokioFile);

impl File for ServedFile {
    type Metadata = ServedMetadata;
    type MetadataFuture<'a> = BoxFuture<'a, io::Result<ServedMetadata>>;

    fn metadata(&self) -> Self::MetadataFuture<'_> {
        Box::pin(async { self.0.metadata().await.map(ServedMetadata) })
    }
}

impl AsyncRead for ServedFile {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncSeek for ServedFile {
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        Pin::new(&mut self.0).start_seek(position)
    }

    fn poll_complete(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Pin::new(&mut self.0).poll_complete(cx)
    }
}
