//! Recognizes a program that fails with the exit code 0: it ends right after each start, unlike one that recycles itself.
//!
//! A supervisor starts a new `kenger run` each time, so a file has the count. It exists only during such a series.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::libc::{O_NOFOLLOW, O_NONBLOCK};
use nix::unistd::geteuid;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::run::config::RunConfig;

/// A program that has run for this long has started successfully.
pub(crate) const RUN_MIN: Duration = Duration::from_secs(5);
/// This many shorter runs in a row are a crash, and so is each further one.
pub(crate) const SHORT_RUNS_MAX: u32 = 3;
/// Exits that are further apart are those of a scheduled job, or of another deployment.
const INTERVAL_MAX_MS: u64 = 20_000;

/// The short runs of one program of one version.
pub(super) struct ShortRuns {
    path: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Series {
    runs: u32,
    last_exit_ms: u64,
}

impl ShortRuns {
    pub(super) fn of(config: &RunConfig) -> Self {
        // The temporary directory of a unit of `kenger deploy` does not outlast a restart.
        let directory = config
            .members_file
            .as_deref()
            .and_then(Path::parent)
            .map_or_else(std::env::temp_dir, Path::to_owned);
        let program = (geteuid(), &config.namespace, config.metadata.version(), &config.worker);
        Self {
            path: directory
                .join(format!(".kenger-short-runs-{:.16x}", Sha256::digest(format!("{program:?}")))),
        }
    }

    /// Records a run that the program has ended itself. Returns true if it counts as a crash.
    pub(super) fn record(&self, duration: Duration, now_ms: u64) -> bool {
        if duration >= RUN_MIN {
            self.reset();
            return false;
        }

        let earlier = self.read().filter(|series| series.last_exit_ms.abs_diff(now_ms) <= INTERVAL_MAX_MS);
        let runs = earlier.map_or(0, |series| series.runs).saturating_add(1);
        if let Err(error) = self.write(&Series { runs, last_exit_ms: now_ms }) {
            tracing::warn!(%error, "cannot count the program's short runs in {}", self.path.display());
        }
        runs >= SHORT_RUNS_MAX
    }

    pub(super) fn reset(&self) {
        // Usually there is no file.
        let _ = fs::remove_file(&self.path);
    }

    /// In a shared directory, another user may have put anything at the path.
    fn read(&self) -> Option<Series> {
        let file = File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(&self.path).ok()?;
        let own = file.metadata().ok().filter(|metadata| metadata.uid() == geteuid().as_raw())?;
        serde_json::from_reader(file.take(own.len())).ok()
    }

    fn write(&self, series: &Series) -> io::Result<()> {
        self.reset();
        File::create_new(&self.path).and_then(|file| Ok(serde_json::to_writer(file, series)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_runs_in_quick_succession_are_crashes() {
        // In seconds: the durations of the runs, and the pause after each.
        for (runs, pause, crashes) in
            [([0; 5], 3, 3), ([4; 5], 3, 3), ([5; 5], 3, 0), ([1, 1, 9, 1, 1], 3, 0), ([1; 5], 59, 0)]
        {
            let directory = tempfile::tempdir().unwrap();
            let short_runs = ShortRuns { path: directory.path().join("count") };
            let mut now = 0;
            let counted = runs.into_iter().filter(|seconds| {
                now += pause + seconds;
                short_runs.record(Duration::from_secs(*seconds), now * 1_000)
            });
            assert_eq!(counted.count(), crashes, "{runs:?}");
        }
    }
}
