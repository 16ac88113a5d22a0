//! The thread that writes the access log.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use kenger_types::log::THROTTLED;
use nix::libc::{O_NONBLOCK, PIPE_BUF};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::config::{AccessLogConfig, AccessLogTarget};
use crate::error::RunError;

const QUEUED_BYTES_MAX: usize = 8 << 20;
/// Longest wait for the last lines when the gateway stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Addresses and paths of clients are not for all users of the machine.
const FILE_MODE: u32 = 0o640;

#[derive(Debug)]
pub(crate) struct AccessLog {
    pub(crate) sender: Sender,
    ended: oneshot::Receiver<()>,
}

#[derive(Debug, Clone)]
pub(crate) struct Sender {
    pub(super) config: AccessLogConfig,
    /// Counts the lines that were not written.
    pub(crate) dropped: Arc<AtomicU64>,
    /// Has a permit for each byte that the queue may still take.
    room: Arc<Semaphore>,
    batches: mpsc::Sender<Batch>,
}

type Batch = (Vec<u8>, OwnedSemaphorePermit);

struct Output {
    file: File,
    /// `None` for standard output.
    path: Option<PathBuf>,
}

impl AccessLog {
    /// Opens the output, and starts the thread.
    pub(crate) fn open(config: &AccessLogConfig) -> Result<Self, RunError> {
        let output = Output::open(&config.target)?;
        let (batches, queue) = mpsc::channel();
        let room = Arc::new(Semaphore::new(QUEUED_BYTES_MAX));
        let sender = Sender { config: config.clone(), dropped: Arc::default(), room, batches };

        let dropped = Arc::clone(&sender.dropped);
        let (running, ended) = oneshot::channel();
        let thread = std::thread::Builder::new().name("access-log".to_owned()).spawn(move || {
            output.write_batches(&queue, &dropped);
            let _ = running.send(());
        });
        thread.map_err(RunError::Worker)?;
        Ok(Self { sender, ended })
    }

    /// Waits until all lines are written. The workers must have ended.
    pub(crate) async fn close(self) {
        drop(self.sender);
        if tokio::time::timeout(CLOSE_TIMEOUT, self.ended).await.is_err() {
            tracing::warn!("the output of the access log is blocked; its last lines are lost");
        }
    }
}

impl Sender {
    pub(super) fn send(&self, batch: Vec<u8>) {
        let bytes = u32::try_from(batch.capacity()).unwrap_or(u32::MAX);
        match Arc::clone(&self.room).try_acquire_many_owned(bytes) {
            // The thread ends only after all senders.
            Ok(permit) => drop(self.batches.send((batch, permit))),
            Err(_) => count_lines(&self.dropped, &batch),
        }
    }
}

impl Output {
    fn open(target: &AccessLogTarget) -> Result<Self, RunError> {
        match target {
            AccessLogTarget::Stdout => {
                let file = io::stdout().as_fd().try_clone_to_owned().map_err(RunError::Worker)?.into();
                Ok(Self { file, path: None })
            }
            AccessLogTarget::File(path) => match append(path) {
                Ok(file) => Ok(Self { file, path: Some(path.clone()) }),
                // To `follow_rotation`, this is a rotated file. So each write tries the path again.
                Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                    tracing::warn!(file = %path.display(), %error, "cannot create the access log; dropping lines until there is room");
                    let file = append(Path::new("/dev/null")).map_err(RunError::Worker)?;
                    Ok(Self { file, path: Some(path.clone()) })
                }
                Err(source) => Err(RunError::AccessLog { path: path.clone(), source }),
            },
        }
    }

    fn write_batches(mut self, queue: &Receiver<Batch>, dropped: &AtomicU64) {
        for (batch, _permit) in queue {
            let mut rest = &batch[..];
            if let Err(error) = self.write(&mut rest) {
                count_lines(dropped, rest);
                tracing::warn!(target: THROTTLED, %error, "cannot write the access log; dropping lines");
            }
        }
    }

    /// Leaves what was not written in `rest`.
    fn write(&mut self, rest: &mut &[u8]) -> io::Result<()> {
        let opened = self.file.metadata()?;
        self.follow_rotation(&opened);

        // During a reload, two processes write. Appending to a file is atomic, but writing to a pipe only up to this size.
        let atomic_bytes = if opened.is_file() { rest.len() } else { PIPE_BUF };
        while !rest.is_empty() {
            let line_end = memchr::memrchr(b'\n', &rest[..rest.len().min(atomic_bytes)])
                .or_else(|| memchr::memchr(b'\n', rest));
            let (lines, after) = rest.split_at(line_end.map_or(rest.len(), |end| end + 1));
            self.file.write_all(lines)?;
            *rest = after;
        }
        Ok(())
    }

    /// Opens the path again if the file was renamed or deleted, so that log rotation needs no signal.
    fn follow_rotation(&mut self, opened: &fs::Metadata) {
        let Some(path) = &self.path else { return };
        if fs::metadata(path).is_ok_and(|named| (named.dev(), named.ino()) == (opened.dev(), opened.ino())) {
            return;
        }

        match append(path) {
            Ok(file) => self.file = file,
            Err(error) => {
                tracing::warn!(target: THROTTLED, file = %path.display(), %error, "cannot reopen the access log; continuing in the rotated file");
            }
        }
    }
}

fn count_lines(counter: &AtomicU64, lines: &[u8]) {
    counter.fetch_add(memchr::memchr_iter(b'\n', lines).count() as u64, Ordering::Relaxed);
}

/// Fails instead of blocking if the path is a named pipe without a reader.
fn append(path: &Path) -> io::Result<File> {
    let file =
        File::options().append(true).create(true).mode(FILE_MODE).custom_flags(O_NONBLOCK).open(path)?;
    nix::fcntl::fcntl(&file, nix::fcntl::FcntlArg::F_SETFL(nix::fcntl::OFlag::O_APPEND))?;
    Ok(file)
}
