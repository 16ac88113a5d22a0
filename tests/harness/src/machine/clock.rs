//! Wall clocks that can jump: libfaketime, preloaded into the members. The monotonic clock stays real.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tokio::time::Instant;

use crate::member::MemberId;

/// The paths at which distributions install the library.
const LIBRARIES: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
];

/// A wall clock that a test can set while processes use it.
#[derive(Debug)]
pub struct FakeClock {
    library: PathBuf,
    /// libfaketime reads the clock's offset from this file.
    offset_file: PathBuf,
}

impl FakeClock {
    /// Sets the clock to a number of seconds after the real time, or before it if negative.
    pub fn set_offset(&self, seconds: i64) {
        let next = self.offset_file.with_extension("next");
        std::fs::write(&next, format!("{seconds:+}s\n")).unwrap();
        // Renaming is atomic, so processes never read half an offset.
        std::fs::rename(next, &self.offset_file).unwrap();
    }

    /// Returns the offset in seconds that a process with this clock sees.
    ///
    /// # Panics
    /// The program `date` is missing.
    pub fn measured_offset(&self) -> i64 {
        let date = |environment: Vec<(String, String)>| {
            let output = Command::new("date").arg("+%s").envs(environment).output().unwrap();
            String::from_utf8_lossy(&output.stdout).trim().parse::<i64>().expect("seconds since 1970")
        };
        date(self.environment()) - date(Vec::new())
    }

    /// Returns the environment variables that give this clock to a process.
    pub fn environment(&self) -> Vec<(String, String)> {
        let pairs = [
            ("LD_PRELOAD", self.library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.offset_file.display().to_string()),
            // Read the file at each call, so that a jump takes effect at once.
            ("FAKETIME_NO_CACHE", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            // Has no effect on offsets such as ours: it keeps child processes from starting an absolute time
            // (`@…`) again.
            ("FAKETIME_DONT_RESET", "1".to_owned()),
        ];
        pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Checks that libfaketime moves the wall clock of a process, and not its monotonic clock.
    async fn self_test(&self) {
        self.set_offset(86_400);
        assert!(self.measured_offset() >= 86_000, "libfaketime does not move the wall clock");
        self.set_offset(0);

        let started = Instant::now();
        let script = "import time\na = time.monotonic()\nopen(0, 'rb').read()\nprint(time.monotonic() - a)";
        let mut child = tokio::process::Command::new("python3");
        child.args(["-c", script]).envs(self.environment()).kill_on_drop(true);
        let child = child.stdin(std::process::Stdio::piped()).stdout(std::process::Stdio::piped());
        let mut child = child.spawn().unwrap();
        tokio::time::sleep(Duration::from_millis(300)).await;
        self.set_offset(86_400);
        drop(child.stdin.take());
        let output = child.wait_with_output().await.unwrap();
        let monotonic: f64 = String::from_utf8_lossy(&output.stdout).trim().parse().expect("seconds");
        self.set_offset(0);
        let limit = started.elapsed().as_secs_f64() + 0.5;
        assert!((0.0..limit).contains(&monotonic), "libfaketime moves the monotonic clock: {monotonic} s");
    }
}

/// A wall clock for each member, so that they can jump one by one.
#[derive(Debug)]
pub struct Clocks(BTreeMap<MemberId, FakeClock>);

impl Clocks {
    /// Makes clocks for members 1 to `members`, which keep their offsets in files in `directory`.
    ///
    /// # Errors
    /// This machine has no libfaketime, or no Python to test it with.
    ///
    /// # Panics
    /// libfaketime does not work as the tests need it.
    pub async fn new(directory: &Path, members: u64) -> Result<Self, String> {
        let installed = LIBRARIES.iter().map(Path::new).find(|path| path.is_file());
        let library = installed.ok_or("libfaketime is not installed (Debian package: faketime)")?;
        let python = Command::new("python3").arg("--version").output();
        python.map_err(|error| format!("python3, which tests libfaketime, cannot be started: {error}"))?;
        let clocks = (1..=members).map(|id| {
            let offset_file = directory.join(format!("clock-offset-{id}"));
            let clock = FakeClock { library: library.to_path_buf(), offset_file };
            clock.set_offset(0);
            (id, clock)
        });
        let clocks = Self(clocks.collect());
        clocks.of(1).self_test().await;
        Ok(clocks)
    }

    pub fn of(&self, id: MemberId) -> &FakeClock {
        &self.0[&id]
    }
}
