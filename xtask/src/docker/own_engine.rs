//! Runs a Docker engine for the duration of the tests, on a machine that has none running.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::engine_answers;
use crate::workspace::find_program;

/// The engine leaves the machine's firewall and routing alone, so containers reach only each other and the machine.
const FLAGS: [&str; 4] = ["--iptables=false", "--ip-forward=false", "--ip-masq=false", "--bridge=none"];
const START_POLL_INTERVAL: Duration = Duration::from_millis(500);
const START_POLLS_MAX: u32 = 120;

/// A running `dockerd`. It stops when this value is dropped.
pub(crate) struct OwnEngine(Child);

impl OwnEngine {
    /// Starts the engine and waits until it responds. Its output goes to the file `log`.
    pub(crate) fn start(log: &Path) -> Result<Self, String> {
        let program = find_program("dockerd").ok_or("dockerd is not installed")?;
        Self::spawn(Command::new(program).args(FLAGS), log, engine_answers)
    }

    pub(super) fn pid(&self) -> u32 {
        self.0.id()
    }

    #[expect(clippy::disallowed_methods, reason = "xtask has no runtime")]
    pub(super) fn spawn(
        dockerd: &mut Command,
        log: &Path,
        responds: impl Fn() -> bool,
    ) -> Result<Self, String> {
        let child = File::create(log)
            .and_then(|file| dockerd.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn());
        let mut engine = Self(child.map_err(|error| format!("cannot start dockerd: {error}"))?);

        for _ in 0..START_POLLS_MAX {
            if responds() {
                return Ok(engine);
            }
            if !matches!(engine.0.try_wait(), Ok(None)) {
                break;
            }
            std::thread::sleep(START_POLL_INTERVAL);
        }
        Err(format!("dockerd does not respond; see {}", log.display()))
    }
}

impl Drop for OwnEngine {
    fn drop(&mut self) {
        if let (Ok(None), Ok(pid)) = (self.0.try_wait(), i32::try_from(self.0.id())) {
            let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
            let _ = self.0.wait();
        }
    }
}
