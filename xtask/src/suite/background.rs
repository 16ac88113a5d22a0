//! Steps that run beside others.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::log::Log;
use super::{Done, now};
use crate::process::{self, Ended};

/// When a background step gets the CPU.
#[derive(Clone, Copy)]
pub(super) struct Schedule<'a> {
    has_low_priority: bool,
    previous: Option<&'a BackgroundStep>,
}

impl<'a> Schedule<'a> {
    /// Like any other step.
    pub(super) const NORMAL: Self = Self { has_low_priority: false, previous: None };
    /// At a low priority, which does not disturb tests that measure time.
    pub(super) const LOW: Self = Self { has_low_priority: true, previous: None };

    /// Also waits until `previous` has ended, if there is such a step.
    pub(super) fn after(self, previous: Option<&'a BackgroundStep>) -> Self {
        Self { previous, ..self }
    }
}

/// A program that runs in the background.
pub(super) struct BackgroundStep {
    pub(super) name: String,
    log: Log,
    ended_at: Arc<OnceLock<Instant>>,
    thread: JoinHandle<(Ended, Duration)>,
}

impl BackgroundStep {
    /// Starts the program. Its output goes to the file `log`.
    pub(super) fn start(
        name: &str,
        command: Command,
        schedule: Schedule<'_>,
        limit: Duration,
        log: &Path,
    ) -> Result<Self, String> {
        let log = Log::create(log)?;
        let output = log.output.clone();
        let mut command = if schedule.has_low_priority { with_low_priority(&command) } else { command };
        let previous = schedule.previous.map(|step| Arc::clone(&step.ended_at));

        let ended_at = Arc::new(OnceLock::new());
        let announced = Arc::clone(&ended_at);
        let thread = std::thread::spawn(move || {
            let began = previous.map_or_else(now, |previous| now().max(*previous.wait()));
            let ended = process::run_into(&mut command, limit, &output);
            (ended, *announced.get_or_init(now) - began)
        });
        Ok(Self { name: name.to_owned(), log, ended_at, thread })
    }

    /// Waits until the program has ended. Returns the outcome, the duration and the output.
    pub(super) fn join(self) -> (Done, Duration, String) {
        let (ended, took) = match self.log.follow(|| self.thread.join()) {
            Ok(ended) => ended,
            Err(panic) => std::panic::resume_unwind(panic),
        };
        (ended.into(), took, self.log.text())
    }
}

/// Returns the same command with a tenth of the usual share of a CPU. With less, it would hardly advance on a busy machine.
fn with_low_priority(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "10"]).arg(command.get_program()).args(command.get_args());
    nice.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    if let Some(directory) = command.get_current_dir() {
        nice.current_dir(directory);
    }
    nice
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::Outcome;

    const LIMIT: Duration = Duration::from_secs(60);

    fn start(script: &str, schedule: Schedule<'_>, folder: &Path, log: &str) -> BackgroundStep {
        let mut command = Command::new("sh");
        command.args(["-c", script]).env("X", "y").current_dir(folder);
        BackgroundStep::start(log, command, schedule, LIMIT, &folder.join(log)).unwrap()
    }

    #[test]
    fn a_background_step_returns_its_outcome_and_output() {
        let folder = tempfile::tempdir().unwrap();
        let background = start("echo \"here: $X\"; pwd; exit 3", Schedule::LOW, folder.path(), "logs/log");
        let (done, _, printed) = background.join();
        assert!(matches!(done.outcome, Outcome::Failed(why) if why.contains("exit status: 3")));
        assert!(
            printed.contains("here: y") && printed.contains(folder.path().to_str().unwrap()),
            "{printed}"
        );
    }

    #[test]
    fn a_step_waits_for_the_previous_one_even_if_that_fails() {
        let folder = tempfile::tempdir().unwrap();
        let first = start("sleep 0.2; touch done; exit 1", Schedule::NORMAL, folder.path(), "first");
        let second = start("test -e done", Schedule::LOW.after(Some(&first)), folder.path(), "second");
        assert_eq!(second.join().0.outcome, Outcome::Passed);
    }
}
