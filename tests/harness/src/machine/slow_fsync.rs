//! Slow and hung disks without root: a preloaded library delays `fsync` and `fdatasync`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tokio::time::Instant;

use crate::member::MemberId;

const SOURCE: &str = include_str!("slow_fsync.c");
const PRELOAD: &str = "LD_PRELOAD";

/// A delay of each sync, which a test can change while processes run.
#[derive(Debug)]
pub struct FsyncDelay {
    library: PathBuf,
    delay_file: PathBuf,
}

impl FsyncDelay {
    /// Builds the library in `directory`. The delay starts at zero.
    ///
    /// # Errors
    /// This machine has no C compiler.
    ///
    /// # Panics
    /// The library does not compile.
    pub fn new(directory: &Path) -> Result<Self, String> {
        let directory = directory.canonicalize().unwrap();
        let source = directory.join("slow_fsync.c");
        let library = source.with_extension("so");
        std::fs::write(&source, SOURCE).unwrap();

        let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).output();
        let built = built.map_err(|error| format!("the C compiler `cc` cannot be started: {error}"))?;
        assert!(built.status.success(), "cc: {}", String::from_utf8_lossy(&built.stderr));

        let delay = Self { library, delay_file: directory.join("fsync-delay-ms") };
        delay.set(Duration::ZERO);
        Ok(delay)
    }

    pub fn set(&self, delay: Duration) {
        let next = self.delay_file.with_extension("next");
        std::fs::write(&next, delay.as_millis().to_string()).unwrap();
        // Renaming is atomic, so processes never read half a number.
        std::fs::rename(next, &self.delay_file).unwrap();
    }

    /// Blocks all syncs of a member until [`FsyncDelay::release`].
    pub fn hang(&self, id: MemberId) {
        std::fs::write(self.hang_file(id), "").unwrap();
    }

    pub fn release(&self, id: MemberId) {
        std::fs::remove_file(self.hang_file(id)).unwrap();
    }

    fn hang_file(&self, id: MemberId) -> PathBuf {
        self.delay_file.with_file_name(format!("fsync-of-{id}-hangs"))
    }

    /// Adds the library to those that a member's `command` preloads.
    pub fn apply_to(&self, id: MemberId, command: &mut Command) {
        let mut libraries = self.library.clone().into_os_string();
        if let Some((_, Some(others))) = command.get_envs().find(|(name, _)| *name == PRELOAD) {
            libraries.push(":");
            libraries.push(others);
        }
        command.env(PRELOAD, libraries).env("SLOW_FSYNC_FILE", &self.delay_file);
        command.env("HUNG_FSYNC_FILE", self.hang_file(id));
    }

    /// Returns how long a process on a member's machine takes to sync a file.
    ///
    /// # Panics
    /// The program `sync` is missing.
    pub async fn measure(&self, id: MemberId) -> Duration {
        let mut command = Command::new("sync");
        self.apply_to(id, command.arg(&self.delay_file));

        let started = Instant::now();
        tokio::process::Command::from(command).kill_on_drop(true).status().await.unwrap();
        started.elapsed()
    }
}
