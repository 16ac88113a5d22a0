//! Waits for a program and its workers to start, and explains why they have not.

use std::time::Duration;

use kenger_types::text;
use tokio::time::{Instant, sleep};

use super::definition::Definition;
use super::release::Release;
use super::unit::{STATE_INTERVAL, Unit, UnitState};
use super::{diagnosis, names};
use crate::driver::CRASH_LOOP_RESTARTS;
use crate::machine::systemd;
use crate::process::terminal::remark;
use crate::run::short_runs::{RUN_MIN, SHORT_RUNS_MAX};
use crate::{CommandError, Result};

/// How long a process must keep running if no rollout judges it: a worker, or a program of `--stop-first`.
pub(super) const PROBATION: Duration = RUN_MIN;
/// Enough for the short runs of a worker to count as a crash, with the pauses before its restarts.
const EXTENDED_PROBATION: Duration = RUN_MIN.saturating_mul(2 * SHORT_RUNS_MAX);
/// More than an error quotes, because a server's own stack traces may follow the cause.
const DIAGNOSED_LINES: usize = 200;

pub(super) struct Failure {
    /// The unit whose log has the details.
    pub(super) unit: Unit,
    /// Continues a sentence about the version.
    pub(super) problem: String,
    /// Set if the program has never become healthy.
    pub(super) start: Option<FailedStart>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum FailedStart {
    Exit,
    Timeout,
    /// It has been healthy, but it or a worker has crashed on probation.
    Crash,
}

impl Failure {
    pub(super) fn new(unit: Unit, problem: String) -> Self {
        Self { unit, problem, start: None }
    }

    /// `since` is the start of the log, in Unix seconds.
    pub(super) async fn to_error(&self, definition: &Definition, since: u64) -> CommandError {
        let Unit { namespace, version, .. } = &self.unit;
        let evidence = systemd::log_lines(&self.unit.to_string(), since, DIAGNOSED_LINES).await;
        let mut hints = diagnosis::file_hints(definition, &evidence);
        if hints.is_empty() {
            hints.extend(self.conflict_hint(&evidence).await);
        }

        let hints: String = hints.iter().flat_map(|hint| ["\n", hint]).collect();
        let log = systemd::log_tail(&self.unit.to_string(), since).await;
        CommandError::RolloutFailed(format!(
            "{namespace} {version} {}{hints}\nThe end of its log (`kenger app logs {namespace}`):{log}",
            self.problem
        ))
    }

    async fn conflict_hint(&self, log: &str) -> Option<String> {
        let start = self.start?;
        let other = running_beside(&self.unit).await.ok()?.into_iter().next()?;
        // A program may wait for a lock without a word.
        let is_likely =
            diagnosis::shows_conflict(log) || (start == FailedStart::Timeout && other.unit().has_file_lock());
        is_likely.then(|| {
            format!(
                "If it cannot run beside {}, which may lock its data or a port, add --stop-first.",
                other.version
            )
        })
    }
}

/// How long a unit was seen to run without a restart.
#[derive(Default)]
struct Uptime {
    /// The id of the run, and when it was first seen.
    run: Option<(String, Instant)>,
    duration: Duration,
}

impl Uptime {
    fn observe(&mut self, run: Option<String>, now: Instant) {
        let continued = self.run.take().filter(|(id, _)| Some(id) == run.as_ref());
        self.run = continued.or(run.map(|id| (id, now)));
        self.duration = self.run.as_ref().map_or(Duration::ZERO, |(_, since)| now - *since);
    }
}

/// Watches a healthy version that has just been started, and its workers. If it `is_last_check`, as no rollout will judge the
/// version, waits until each worker has had a run that was not short.
pub(super) async fn probation(release: &Release, is_last_check: bool) -> Result<Option<Failure>> {
    let mut failure = None;
    let lifecycle = &release.lifecycle;
    let has_probation = lifecycle.stop_first || !lifecycle.workers.is_empty();
    let names = lifecycle.workers.keys().filter(|_| is_last_check);
    let mut unproven: Vec<_> = names.map(|name| (release.unit().worker(name), Uptime::default())).collect();

    let started = Instant::now();
    while failure.is_none() && has_probation {
        for (worker, uptime) in &mut unproven {
            uptime.observe(worker.current_run().await?, Instant::now());
        }
        unproven.retain(|(_, uptime)| uptime.duration < RUN_MIN);
        if started.elapsed() >= if unproven.is_empty() { PROBATION } else { EXTENDED_PROBATION } {
            break;
        }

        sleep(STATE_INTERVAL).await;
        let unit = release.unit();
        failure = if lifecycle.stop_first && !matches!(unit.state().await?, UnitState::Ready) {
            Some(Failure::new(unit, "exited just after it passed its health check".to_owned()))
        } else {
            crashed_worker(release).await?
        };
    }
    Ok(failure)
}

pub(super) async fn crashed_worker(release: &Release) -> Result<Option<Failure>> {
    for name in release.lifecycle.workers.keys() {
        let unit = release.unit().worker(name);
        if unit.has_crashed().await? {
            return Ok(Some(Failure::new(unit, format!("failed, because its worker {name} crashed"))));
        }
    }
    Ok(None)
}

/// Waits until the program has passed its health check and is registered.
pub(super) async fn await_program(unit: &Unit, release: &Release) -> Result<Option<Failure>> {
    let Release { user, directory, namespace, lifecycle, .. } = release;
    let Some((start, problem)) = start_problem(unit, lifecycle.start_timeout()).await? else {
        return Ok(None);
    };

    let sandbox =
        if *user == names::user(namespace) { ", and saw nothing else of /home and /root" } else { "" };
    let problem = format!("{problem}\nIt ran as {user} in {}{sandbox}.", directory.display());
    Ok(Some(Failure { unit: unit.clone(), problem, start: Some(start) }))
}

/// Returns true if a version that has never been healthy has outlasted its start timeout, or is being restarted.
pub(super) async fn is_overdue(release: &Release) -> Result<bool> {
    let unit = release.unit();
    if !unit.first_start_file().exists() {
        return Ok(false);
    }

    let age = unit.uptime().await?;
    Ok(unit.restarts().await? > 0 || age.is_some_and(|age| age >= release.lifecycle.start_timeout()))
}

/// Returns the application's other running versions.
pub(super) async fn running_beside(unit: &Unit) -> Result<Vec<Release>> {
    let mut running = Vec::new();
    for release in Release::all(&unit.namespace)? {
        if release.unit().stem != unit.stem && release.unit().is_running().await? {
            running.push(release);
        }
    }
    Ok(running)
}

async fn start_problem(unit: &Unit, timeout: Duration) -> Result<Option<(FailedStart, String)>> {
    let deadline = Instant::now() + timeout;
    let exit = || Ok(Some((FailedStart::Exit, "exited before it passed its health check".to_owned())));
    let is_first_start = unit.first_start_file().exists();
    let restarts_before = unit.restarts().await?;
    let mut shown = String::new();
    loop {
        match unit.state().await? {
            UnitState::Ready => return Ok(None),
            UnitState::Stopped => return exit(),
            UnitState::Starting(_)
                if is_first_start && keeps_exiting(unit, restarts_before, deadline).await? =>
            {
                return exit();
            }
            UnitState::Starting(problem) if Instant::now() >= deadline => {
                let timeout = text::age(timeout.as_secs());
                let problem = if problem.is_empty() { "it has not registered" } else { &problem };
                let problem = format!(
                    "was not healthy within {timeout}: {problem}\nIt must listen on $PORT. If it was still starting, raise --start-timeout, or move \
                     a migration into --before COMMAND. A program without a port is a --worker."
                );
                return Ok(Some((FailedStart::Timeout, problem)));
            }
            UnitState::Starting(problem) if problem != shown && !problem.is_empty() => {
                remark(&format!("  waiting: {problem}"));
                shown = problem;
            }
            UnitState::Starting(_) | UnitState::Stopping => sleep(STATE_INTERVAL).await,
        }
    }
}

/// A program that takes long to exit has few restarts by the `deadline`, and is probably running then.
async fn keeps_exiting(unit: &Unit, restarts_before: u64, deadline: Instant) -> Result<bool> {
    let restarts = unit.restarts().await?.saturating_sub(restarts_before);
    let is_down = unit.is_awaiting_restart().await?;
    Ok(if Instant::now() < deadline {
        is_down && restarts >= CRASH_LOOP_RESTARTS
    } else {
        is_down || restarts > 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_begins_a_new_uptime() {
        let start = Instant::now();
        let mut uptime = Uptime::default();
        for (second, run, expected) in
            [(0, Some("a"), 0), (4, Some("a"), 4), (6, Some("b"), 0), (7, None, 0), (20, None, 0)]
        {
            uptime.observe(run.map(str::to_owned), start + Duration::from_secs(second));
            assert_eq!(uptime.duration.as_secs(), expected, "after {second} s");
        }
    }
}
