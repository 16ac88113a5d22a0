//! Lets only one version of a worker run on a machine: the one that was deployed last.
//!
//! The versions share an empty file, and lock ranges of it, which the kernel unlocks when a process ends. So a worker returns without
//! any command. Each version locks one byte to *claim* the turn, and the one that has the turn locks as many bytes from the start as
//! tell its rank.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc::{F_UNLCK, F_WRLCK, O_NOFOLLOW, O_NONBLOCK, SEEK_SET, c_int, flock};
use tokio::time::{Instant, sleep};

/// `RANK:FILE`, set by the units of `kenger deploy`. The highest rank runs.
pub const VARIABLE: &str = "KENGER_WORKER_TURN";
/// The offset of the claim of rank 0, beyond the turn of any rank.
const CLAIMS: i64 = 1 << 33;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Longer than systemd needs to restart a worker, so that an older one does not run in between.
const RESTART_GRACE: Duration = Duration::from_secs(8);

pub(super) struct Turn {
    file: File,
    rank: i64,
}

impl Turn {
    /// Returns `None` under another supervisor.
    pub(super) fn from_environment() -> io::Result<Option<Self>> {
        let Ok(value) = std::env::var(VARIABLE) else { return Ok(None) };
        let parsed = value.split_once(':').and_then(|(rank, path)| Some((rank.parse().ok()?, path)));
        let (rank, path) = parsed.ok_or_else(|| io::Error::other("expected RANK:FILE"))?;
        Self::open(path.as_ref(), rank).map(Some)
    }

    fn open(path: &Path, rank: u32) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        Ok(Self { file, rank: rank.into() })
    }

    /// Waits until no newer version claims the turn, and the previous holder has exited. Returns whether that took any time.
    pub(super) async fn take(&self) -> bool {
        let mut outranked_at = None;
        let mut has_waited = false;
        loop {
            // Fails while another version with the same rank has the claim, which then stands for both.
            self.lock(F_WRLCK, CLAIMS + self.rank, 1);
            if self.is_outranked() {
                outranked_at = Some(Instant::now());
            }
            if outranked_at.is_none_or(|at| at.elapsed() >= RESTART_GRACE)
                && self.lock(F_WRLCK, 0, self.rank + 1)
            {
                return has_waited;
            }

            if !std::mem::replace(&mut has_waited, true) {
                tracing::info!("standing by, because another version runs this worker");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Gives up the turn and the claim.
    pub(super) fn release(&self) {
        self.lock(F_UNLCK, 0, 0);
    }

    pub(super) async fn until_outranked(&self) {
        while !self.is_outranked() {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_outranked(&self) -> bool {
        foreign_lock(&self.file, CLAIMS + self.rank + 1, 0).is_some()
    }

    fn lock(&self, kind: c_int, start: i64, length: i64) -> bool {
        fcntl(&self.file, FcntlArg::F_OFD_SETLK(&range(kind, start, length))).is_ok()
    }
}

/// Returns the rank of the version that has the turn.
pub(crate) fn holder(path: &Path) -> Option<u32> {
    // Root calls this, and the application's user can replace the file.
    let file = OpenOptions::new().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(path).ok()?;
    (foreign_lock(&file, 0, 1)?.l_len - 1).try_into().ok()
}

fn foreign_lock(file: &File, start: i64, length: i64) -> Option<flock> {
    let mut found = range(F_WRLCK, start, length);
    fcntl(file, FcntlArg::F_OFD_GETLK(&mut found)).ok()?;
    (c_int::from(found.l_type) != F_UNLCK).then_some(found)
}

/// A `length` of 0 has no end, see `fcntl(2)`.
fn range(kind: c_int, start: i64, length: i64) -> flock {
    let short = |constant: c_int| constant.try_into().unwrap_or_default();
    flock { l_type: short(kind), l_whence: short(SEEK_SET), l_start: start, l_len: length, l_pid: 0 }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    async fn ends(future: impl Future) -> bool {
        timeout(2 * RESTART_GRACE, future).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_version_runs_once_the_previous_one_has_exited() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let open = |rank| Turn::open(file.path(), rank).unwrap();
        let old = open(0);
        assert!(!old.take().await);
        assert!(!ends(old.until_outranked()).await);

        let new = open(u32::MAX);
        assert!(!ends(new.take()).await);
        assert!(ends(old.until_outranked()).await);
        assert_eq!(holder(file.path()), Some(0));

        drop(old);
        let old = open(0);
        assert!(!ends(old.take()).await);
        assert!(ends(new.take()).await);
        assert!(!ends(new.until_outranked()).await);
        assert_eq!(holder(file.path()), Some(u32::MAX));

        new.release();
        assert_eq!(holder(file.path()), None);
        assert!(ends(old.take()).await);
    }

    #[tokio::test(start_paused = true)]
    async fn an_older_version_does_not_run_while_the_newer_one_restarts() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let [old, new] = [1, 2].map(|rank| Turn::open(file.path(), rank).unwrap());
        new.take().await;

        let restarts = async {
            for _ in 0..5 {
                sleep(Duration::from_secs(1)).await;
                new.release();
                sleep(Duration::from_secs(5)).await;
                assert!(!new.take().await);
            }
            new.release();
        };
        assert!(tokio::join!(old.take(), restarts).0);
    }
}
