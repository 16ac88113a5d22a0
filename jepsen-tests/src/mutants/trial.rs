//! One run with or without a mutant, and its result.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use kenger_mutant::{Mutant, VARIABLE};

use super::table::{Rules, Schedule};
use crate::check::{COVERAGE, Problem, Verdict, Verdicts};
use crate::harness::{Namespaces, Process};

/// The run's own limit for everything beside its schedule: members start, recover and agree, or fail to do so
/// because of the mutant.
const EXTRA: Duration = Duration::from_secs(120);
/// A run that does not keep its limit is killed after this extra time.
const KILL_AFTER: Duration = Duration::from_secs(90);

#[derive(Debug, Clone)]
pub struct Trial {
    /// The `jepsen-tests` program.
    pub runner: PathBuf,
    /// A debug build of `kenger`.
    pub product: PathBuf,
    /// `None`: the product keeps all rules.
    pub mutant: Option<Mutant>,
    pub schedule: Schedule,
    pub seed: u64,
    /// The directory for the run's files.
    pub folder: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrialResult {
    /// One of the expected rules caught the mutant.
    Caught {
        /// `checker/rule`.
        rule: String,
        /// Since the start of the run; `None` if only the final state shows the problem.
        after: Option<Duration>,
        what: String,
    },
    /// Only other rules found problems; `checker/rule` of each.
    CaughtByOthers(Vec<String>),
    NotCaught,
    /// The run left no verdicts.
    Failed(String),
}

impl Trial {
    /// Makes the run in a process of its own, because members inherit `KENGER_MUTANT` from its environment.
    pub async fn run(&self) -> Result<Verdicts, String> {
        let failed = |error: std::io::Error| format!("{}: {error}", self.folder.display());
        std::fs::create_dir_all(&self.folder).map_err(failed)?;
        let folder = self.folder.join("run");
        let limit = Duration::from_secs(self.schedule.seconds) + EXTRA;
        let mut command = self.command(&folder, limit);
        let log = self.folder.join("run.log");
        File::create(&log).map_err(failed)?;
        let mut process = Process::start("a run", &mut command, &log, None);
        let ended = tokio::time::timeout(limit + KILL_AFTER, process.wait(limit + KILL_AFTER * 2)).await;
        drop(process);
        match (Verdicts::read(&folder), ended) {
            (Ok(verdicts), Ok(_)) => Ok(verdicts),
            (_, Err(_)) => Err(format!("killed after {:?}, see {}", limit + KILL_AFTER, log.display())),
            (Err(error), Ok(status)) => {
                Err(format!("{status} without a verdict ({error}), see {}", log.display()))
            }
        }
    }

    fn command(&self, folder: &Path, limit: Duration) -> Command {
        let Schedule { workloads, nemeses, members, store, seconds } = self.schedule;
        let backend = if Namespaces::unsupported_reason().is_none() { "netns" } else { "proxy" };
        let mut command = Command::new(&self.runner);
        command.args(["run", "--workload", &workloads.join(",")]);
        if !nemeses.is_empty() {
            command.args(["--nemesis", &nemeses.join(",")]);
        }
        command.args(["--nodes", &members.to_string(), "--time-limit", &seconds.to_string()]);
        command.args(["--seed", &self.seed.to_string(), "--backend", backend, "--store", store]);
        command.args(["--hard-limit", &limit.as_secs().to_string(), "--out"]).arg(folder);
        command.env("KENGER_BIN", &self.product).stdin(Stdio::null());
        match self.mutant {
            Some(mutant) => command.env(VARIABLE, mutant.name()),
            None => command.env_remove(VARIABLE),
        };
        command
    }
}

impl TrialResult {
    pub fn of(expected: Rules, outcome: &Result<Verdicts, String>) -> Self {
        let verdicts = match outcome {
            Ok(verdicts) => verdicts,
            Err(reason) => return TrialResult::Failed(reason.clone()),
        };
        let problems = verdicts
            .findings
            .iter()
            .filter(|finding| finding.verdict == Verdict::Invalid)
            .flat_map(|finding| {
                let name = |problem: &Problem| format!("{}/{}", finding.checker, problem.rule);
                finding.problems.iter().map(move |problem| (name(problem), problem))
            })
            .filter(|(rule, _)| expected.contains(&rule.as_str()));
        if let Some((rule, first)) = problems.min_by_key(|(_, problem)| problem.at.unwrap_or(u64::MAX)) {
            return TrialResult::Caught {
                rule,
                after: first.at.map(Duration::from_micros),
                what: first.what.clone(),
            };
        }
        let mut others = broken(verdicts);
        others.extend(verdicts.failures.iter().cloned());
        if others.is_empty() { TrialResult::NotCaught } else { TrialResult::CaughtByOthers(others) }
    }
}

/// Returns the problems of a run without a mutant. It also counts as a problem if a checker of an expected rule did
/// not apply, because then it could not have caught the mutant in such a run.
pub fn unexpected_problems(outcome: &Result<Verdicts, String>, expected: &[Rules]) -> Vec<String> {
    let verdicts = match outcome {
        Ok(verdicts) => verdicts,
        Err(reason) => return vec![reason.clone()],
    };
    let mut problems = broken(verdicts);
    problems.extend(verdicts.failures.iter().cloned());
    for checker in expected.iter().copied().flatten().filter_map(|rule| rule.split('/').next()) {
        let finding = verdicts.findings.iter().find(|finding| finding.checker == checker);
        if finding.is_none_or(|finding| finding.verdict == Verdict::NotApplicable) {
            problems.push(format!("{checker} had nothing to judge"));
        }
    }
    problems.sort_unstable();
    problems.dedup();
    problems
}

/// `checker/rule` of all problems except those of the `coverage` checker: these runs are too short for it.
fn broken(verdicts: &Verdicts) -> Vec<String> {
    let mut rules = verdicts.rules();
    rules.retain(|rule| rule.split('/').next() != Some(COVERAGE));
    rules
}
