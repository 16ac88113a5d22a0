//! A queue for the frames of one body, in memory and then in a [`file`](mod@file), within the quotas of the [`storage`].
//!
//! Disk operations run on other threads, one at a time for each spool. A failed write loses nothing: the spool is then full.

mod file;
mod storage;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::{io, mem};

use kenger_types::log::THROTTLED;
use tokio::task::{JoinHandle, spawn_blocking};

pub(crate) use self::file::Full;
use self::file::SpoolFile;
pub(crate) use self::storage::{Purpose, Reservation, Storage};
use super::frame::Frame;

/// A larger body moves to disk.
pub(crate) const MEMORY_BYTES_MAX: usize = 64 << 10;

/// Spooled bytes could not be read back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lost;

/// The order of the body is `front`, `file`, `back`, `end`.
pub(crate) struct Spool {
    storage: Arc<Storage>,
    purpose: Purpose,
    front: Vec<u8>,
    /// `None` while `job` has it.
    file: Option<SpoolFile>,
    back: Vec<u8>,
    /// The last frame, without its data.
    end: Option<Frame>,
    /// Covers `back` while the spool waits for more.
    memory: Reservation,
    job: Option<JoinHandle<Option<(SpoolFile, Done)>>>,
    file_bytes_max: u64,
    is_writable: bool,
    is_lost: bool,
}

/// The result of a disk operation.
enum Done {
    Write { unwritten: Vec<u8>, result: io::Result<()> },
    Read(io::Result<Vec<u8>>),
}

impl Spool {
    /// `file_bytes_max` can only lower the storage's limit for one body.
    pub(crate) fn new(storage: &Arc<Storage>, purpose: Purpose, file_bytes_max: u64) -> Self {
        Self {
            storage: Arc::clone(storage),
            purpose,
            front: Vec::new(),
            file: None,
            back: Vec::new(),
            end: None,
            memory: Reservation::new(&storage.memory, purpose),
            job: None,
            file_bytes_max: file_bytes_max.min(storage.file_bytes_max()),
            is_writable: true,
            is_lost: false,
        }
    }

    /// Ready when the spool accepts another frame. After [`Full`], only [`Spool::poll_pop`] can make room.
    pub(crate) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Full>> {
        loop {
            ready!(self.poll_job(cx));
            if self.back.len() <= MEMORY_BYTES_MAX && self.memory.resize(self.back.capacity() as u64) {
                return Poll::Ready(Ok(()));
            }
            self.start_write()?;
        }
    }

    /// [`Spool::poll_room`] must have succeeded since the previous call.
    pub(crate) fn push(&mut self, mut frame: Frame) {
        self.back.extend_from_slice(&mem::take(&mut frame.data));
        self.end = frame.is_last.then_some(frame);
    }

    /// Returns the oldest bytes, or `None` if the spool is empty.
    pub(crate) fn poll_pop(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame>, Lost>> {
        loop {
            ready!(self.poll_job(cx));
            if self.is_lost {
                return Poll::Ready(Err(Lost));
            }
            if !self.front.is_empty() {
                return Poll::Ready(Ok(Some(Frame::data(mem::take(&mut self.front).into()))));
            }

            match self.file.take().filter(|file| file.unread_bytes() > 0) {
                Some(file) => self.start(file, |file, _| Done::Read(file.read())),
                None => return Poll::Ready(Ok(self.pop_back())),
            }
        }
    }

    /// Returns everything as one frame, unless the disk was needed.
    pub(crate) fn pop_all(&mut self) -> Option<Frame> {
        if self.file.is_none() && self.job.is_none() && !self.is_lost { self.pop_back() } else { None }
    }

    fn pop_back(&mut self) -> Option<Frame> {
        self.memory.resize(0);
        let frame = Frame { data: mem::take(&mut self.back).into(), ..self.end.take().unwrap_or_default() };
        (frame.is_last || !frame.data.is_empty()).then_some(frame)
    }

    fn start_write(&mut self) -> Result<(), Full> {
        if !self.is_writable || self.is_lost {
            return Err(Full::Storage);
        }

        let mut file = self.file.take().unwrap_or_else(|| SpoolFile::new(&self.storage, self.purpose));
        let count = match file.reserve(self.back.len(), self.file_bytes_max, &self.storage) {
            Ok(count) => count,
            Err(full) => {
                self.file = Some(file);
                // A body that would fit into memory has not reached its own limit, even if that allows no file.
                let lacks_memory = self.file_bytes_max == 0 && self.back.len() <= MEMORY_BYTES_MAX;
                return Err(if lacks_memory { Full::Storage } else { full });
            }
        };

        let data = mem::take(&mut self.back);
        self.start(file, move |file, storage| {
            let result = file.write(&data[..count], storage);
            Done::Write { unwritten: if result.is_ok() { data[count..].to_vec() } else { data }, result }
        });
        Ok(())
    }

    /// The operation is a separate task, so that a spool that nobody polls holds no permit.
    fn start(
        &mut self,
        mut file: SpoolFile,
        operation: impl FnOnce(&mut SpoolFile, &Storage) -> Done + Send + 'static,
    ) {
        let storage = Arc::clone(&self.storage);
        self.job = Some(tokio::spawn(async move {
            let _permit = storage.disk_jobs.acquire().await;
            let storage = Arc::clone(&storage);
            spawn_blocking(move || {
                let done = operation(&mut file, &storage);
                (file, done)
            })
            .await
            .ok()
        }));
    }

    /// Ready when no disk operation is running.
    fn poll_job(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(job) = &mut self.job else { return Poll::Ready(()) };
        let (file, done) = ready!(Pin::new(job).poll(cx)).ok().flatten().unzip();
        self.job = None;
        self.file = file;

        match done {
            Some(Done::Write { unwritten, result }) => {
                self.back = unwritten;
                self.is_writable = result.inspect_err(|error| self.report(error)).is_ok();
            }
            Some(Done::Read(Ok(data))) => self.front = data,
            Some(Done::Read(Err(error))) => {
                self.report(&error);
                self.is_lost = true;
            }
            // The runtime is shutting down.
            None => self.is_lost = true,
        }
        Poll::Ready(())
    }

    fn report(&self, error: &io::Error) {
        self.storage.disk_errors.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(
            target: THROTTLED,
            directory = %self.storage.directory.display(),
            %error,
            "cannot buffer a body on disk; the buffer directory must be writable and have free space"
        );
    }
}

#[cfg(test)]
mod tests;
