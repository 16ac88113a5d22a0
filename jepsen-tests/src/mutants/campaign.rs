//! Runs all mutants one after the other, then the same runs without a mutant.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures_util::stream::{self, StreamExt};

use super::table::{Entry, Rules, Schedule};
use super::trial::{Trial, TrialResult, unexpected_problems};
use crate::check::Verdicts;
use crate::harness::skip;

#[derive(Debug, Clone)]
pub struct Campaign {
    pub entries: Vec<Entry>,
    /// The `jepsen-tests` program, which makes the runs.
    pub runner: PathBuf,
    /// A debug build of `kenger`.
    pub product: PathBuf,
    /// The seed of each mutant's first run. Its further runs count up from here.
    pub seed: u64,
    /// Makes exactly this many runs of each mutant; `None`: stops at the first run that catches it.
    pub runs: Option<u32>,
    /// Runs at the same time.
    pub jobs: usize,
    /// The directory for histories and logs.
    pub folder: PathBuf,
}

/// The runs of one mutant.
#[derive(Debug, Clone)]
pub struct Row {
    pub entry: Entry,
    pub results: Vec<TrialResult>,
    pub took: Duration,
}

/// The runs without a mutant.
#[derive(Debug, Clone, Default)]
pub struct Control {
    pub runs: usize,
    /// Each run in which a checker found a problem.
    pub failed: Vec<(String, Vec<String>)>,
    pub took: Duration,
}

impl Row {
    pub fn is_caught(&self) -> bool {
        self.times_caught() > 0
    }

    pub fn times_caught(&self) -> usize {
        self.results.iter().filter(|result| matches!(result, TrialResult::Caught { .. })).count()
    }
}

impl Campaign {
    /// Makes all runs, and reports each step to `log`. A mutant that this machine cannot run is skipped, and has no row.
    pub async fn run(&self, log: &dyn Fn(String)) -> (Vec<Row>, Control) {
        let mutants = (1..).zip(&self.entries).map(|(number, entry)| self.mutant(entry, number, log));
        let rows: Vec<Option<Row>> = stream::iter(mutants).buffered(self.jobs).collect().await;
        let rows: Vec<Row> = rows.into_iter().flatten().collect();
        let control = self.control(&rows, log).await;
        (rows, control)
    }

    async fn mutant(&self, entry: &Entry, number: usize, log: &dyn Fn(String)) -> Option<Row> {
        let began = now();
        let name = entry.mutant.name();
        let label = format!("[{number}/{}] {name}", self.entries.len());
        let mut results = Vec::new();
        for (run, seed) in (1..=self.runs.unwrap_or(entry.tries)).zip(self.seed..) {
            log(format!("{label}: run {run} ({})", entry.schedule));
            let verdicts = self.trial(entry, seed, Some(name)).run().await;
            if let Ok(Verdicts { is_impossible: true, failures, .. }) = &verdicts {
                skip(&format!("mutant {name}"), &failures.join("; "));
                return None;
            }

            let result = TrialResult::of(entry.caught_by, &verdicts);
            log(format!("{label}: {}", describe(&result)));
            let is_caught = matches!(result, TrialResult::Caught { .. });
            results.push(result);
            if is_caught && self.runs.is_none() {
                break;
            }
        }
        Some(Row { entry: *entry, results, took: began.elapsed() })
    }

    /// Makes one run of each schedule without a mutant.
    async fn control(&self, rows: &[Row], log: &dyn Fn(String)) -> Control {
        let mut expected: BTreeMap<Schedule, Vec<Rules>> = BTreeMap::new();
        for Row { entry, .. } in rows {
            expected.entry(entry.schedule).or_default().push(entry.caught_by);
        }
        let began = now();
        let entry = |schedule| self.entries.iter().find(|entry| entry.schedule == schedule);
        let runs = (1..).zip(expected).filter_map(|(number, (schedule, expected))| {
            let trial = self.trial(entry(schedule)?, self.seed, None);
            Some(async move {
                log(format!("[control {number}] {schedule}"));
                let problems = unexpected_problems(&trial.run().await, &expected);
                let result = if problems.is_empty() { "valid".to_owned() } else { problems.join("; ") };
                log(format!("[control {number}] {result}"));
                (schedule.to_string(), problems)
            })
        });
        let mut failed: Vec<_> = stream::iter(runs).buffered(self.jobs).collect().await;
        let runs = failed.len();
        failed.retain(|(_, problems)| !problems.is_empty());
        Control { runs, failed, took: began.elapsed() }
    }

    fn trial(&self, entry: &Entry, seed: u64, mutant: Option<&str>) -> Trial {
        let name = mutant.map_or_else(|| format!("control-of-{}", entry.mutant), str::to_owned);
        Trial {
            runner: self.runner.clone(),
            product: self.product.clone(),
            mutant: mutant.map(|_| entry.mutant),
            schedule: entry.schedule,
            seed,
            folder: self.folder.join(format!("{name}-{seed}")),
        }
    }
}

fn describe(result: &TrialResult) -> String {
    match result {
        TrialResult::Caught { rule, after, what } => {
            let after =
                after.map_or_else(String::new, |after| format!(" after {:.1} s", after.as_secs_f64()));
            format!("caught by {rule}{after}: {what}")
        }
        TrialResult::CaughtByOthers(others) => {
            format!("caught only by other rules: {}", others.join("; "))
        }
        TrialResult::NotCaught => "not caught".to_owned(),
        TrialResult::Failed(reason) => format!("the run failed: {reason}"),
    }
}

#[expect(clippy::disallowed_methods, reason = "durations for people")]
fn now() -> Instant {
    Instant::now()
}
