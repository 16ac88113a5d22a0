//! Runs long and blocking work.

use std::io;
use std::sync::Arc;

use tokio::task::JoinError;
use tokio_util::task::TaskTracker;

use super::disk::{Disk, NativeDisk};

/// Decides where long or blocking work runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workers {
    /// On separate threads, so that it blocks no other task.
    Threads,
    /// Within the calling task, so that a simulation runs on one thread and in a repeatable order.
    Inline,
}

impl Workers {
    /// # Errors
    /// `work` panicked, or the runtime is shutting down.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        match self {
            Workers::Threads => tokio::task::spawn_blocking(work).await,
            Workers::Inline => Ok(work()),
        }
    }
}

/// A disk, and where to do the work with it. Clones share the disk.
#[derive(Debug, Clone)]
pub(crate) struct DiskIo {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) workers: Workers,
    running: TaskTracker,
}

impl DiskIo {
    pub(super) fn new(disk: Arc<dyn Disk>, workers: Workers) -> Self {
        Self { disk, workers, running: TaskTracker::new() }
    }

    /// Returns the operating system's disk and threads.
    pub(crate) fn native() -> Self {
        Self::new(Arc::new(NativeDisk), Workers::Threads)
    }

    /// Runs `work`, which may block. Fails after [`Self::close`].
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let disk = Arc::clone(&self.disk);
        let token = self.running.token();
        if self.is_closed() {
            return Err(io::Error::other("the member has stopped"));
        }

        let tracked = move || {
            let _token = token;
            work(&*disk)
        };
        self.workers.run(tracked).await.unwrap_or_else(|error| Err(io::Error::other(error)))
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.running.is_closed()
    }

    /// Rejects further work, and waits until none runs. Cancelling the callers of [`Self::run`] does neither: a cancelled task
    /// is polled once more, and a thread continues its work.
    pub(crate) async fn close(&self) {
        self.running.close();
        self.running.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_disk_is_not_idle_while_the_work_of_a_cancelled_caller_runs() {
        let disk_io = DiskIo::native();
        let barrier = Arc::new(Barrier::new(2));
        let of_work = Arc::clone(&barrier);
        let cancelled = disk_io.run(move |_| Ok(of_work.wait())).now_or_never();
        let was_idle = disk_io.close().now_or_never().is_some();
        barrier.wait();

        assert!(cancelled.is_none() && !was_idle);
        disk_io.close().await;
    }

    #[tokio::test]
    async fn no_work_starts_after_closing() {
        let disk_io = DiskIo::native();
        assert!(disk_io.run(|_| Ok(())).await.is_ok());

        assert!(disk_io.close().now_or_never().is_some());
        assert!(disk_io.clone().run(|_| Ok(())).await.is_err());
    }
}
