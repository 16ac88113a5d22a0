//! `mix`: makes many runs, each in a process of its own, so that a crash or a hang fails only one of them.

mod result;
mod table;

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use futures_util::stream::{self, StreamExt};
use jepsen_tests::check::{COVERAGE, Conclusion, VERDICTS_FILE, Verdicts};
use jepsen_tests::harness::{Process, kenger, skip, within};
use jepsen_tests::run::{Plan, random_plan, short_mix};
use tokio::time::Instant;

use self::result::RunResult;
use super::build::build_kenger;
use super::defaults::{RUNS, new_directory, random_seed};
use super::exit::{IO, UNAVAILABLE, error, test_result};

/// A run's process is killed this long after the run's hard limit. The time is for the checkers.
const KILL_AFTER_HARD_LIMIT: Duration = Duration::from_secs(240);
/// Directories of failed runs that are kept.
const KEPT_MAX: usize = 60;
const HOURS_MAX: f64 = 168.0;

#[derive(Debug, Args)]
pub(super) struct MixArgs {
    /// Make the runs of a fixed list, which has every workload and fault
    #[arg(long, required_unless_present = "long", conflicts_with = "long")]
    short: bool,
    /// Only the runs of the fixed list with these numbers, separated by commas
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', conflicts_with = "long", value_parser = run_number)]
    only: Vec<usize>,
    /// Make random runs until `--hours` have passed
    #[arg(long, requires = "hours")]
    long: bool,
    /// The time during which random runs are started
    #[arg(long, value_name = "H", requires = "long", conflicts_with = "short", value_parser = hours)]
    hours: Option<f64>,
    /// The seed of the random runs [default: a random one]
    #[arg(long, value_name = "N", requires = "long", conflicts_with = "short")]
    seed: Option<u64>,
    /// Make this many runs at the same time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=16))]
    jobs: u8,
    /// The directory for the results [default: a new one in target/jepsen/mix]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

fn run_number(text: &str) -> Result<usize, String> {
    let count = short_mix().len();
    let number = text.parse().ok().filter(|number| (1..=count).contains(number));
    number.ok_or_else(|| format!("must be a number from 1 to {count}"))
}

fn hours(text: &str) -> Result<f64, String> {
    let hours: f64 = text.parse().map_err(|_| format!("{text:?} is not a number of hours"))?;
    if hours > 0.0 && hours <= HOURS_MAX {
        Ok(hours)
    } else {
        Err(format!("must be more than 0 and at most {HOURS_MAX} hours, not {text}"))
    }
}

pub(super) fn main(args: &MixArgs) -> u8 {
    if let Err(message) = build_kenger() {
        return error(1, &message);
    }
    let seed = args.seed.unwrap_or_else(random_seed);
    let out = args.out.clone().unwrap_or_else(|| new_directory(&format!("{RUNS}/mix"), seed));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    match runtime.block_on(mix(args, seed, &out)) {
        Ok(code) => code,
        Err(reason) => error(IO, &format!("{}: {reason}", out.display())),
    }
}

async fn mix(args: &MixArgs, seed: u64, out: &Path) -> std::io::Result<u8> {
    std::fs::create_dir_all(out)?;
    let mut file = OpenOptions::new().create_new(true).append(true).open(out.join("results.jsonl"))?;
    let programs = Programs::copy(out)?;
    println!("results: {}", out.display());
    if args.long {
        println!("the seed of the random runs: {seed}");
    }
    let started = Instant::now();
    let until = args.hours.map(|hours| started + Duration::from_secs_f64(hours * 3_600.0));
    let mut results = Vec::new();
    let mut kept = 0;
    let is_selected = |(number, _): &(usize, Plan)| args.only.is_empty() || args.only.contains(number);
    let running = (1..).zip(plans(until, seed)).filter(is_selected).map(|(number, plan)| {
        let plan = Plan { directory: out.join(format!("{number:04}")), ..plan };
        run(plan, number, &programs)
    });
    let mut running = stream::iter(running).buffer_unordered(args.jobs.into());
    while let Some(mut result) = running.next().await {
        keep_or_remove(&mut result, &mut kept);
        println!("{}", line(&result));
        serde_json::to_writer(&mut file, &result)?;
        file.write_all(b"\n")?;
        results.push(result);
    }
    let text = table::text(&results, started.elapsed());
    File::create(out.join("table.md"))?.write_all(text.as_bytes())?;
    println!("\n{text}");
    println!("{}", totals(&results));
    let worst = [Conclusion::Invalid, Conclusion::Unknown]
        .into_iter()
        .find(|worst| results.iter().any(|result| result.conclusion == Some(*worst)));
    Ok(worst.map_or(0, Conclusion::exit_code))
}

fn totals(results: &[RunResult]) -> String {
    let conclusions: Vec<_> = results.iter().filter_map(|result| result.conclusion).collect();
    let skipped = results.len() - conclusions.len();
    let failed = conclusions.iter().filter(|conclusion| **conclusion != Conclusion::Valid).count();
    test_result(conclusions.len() - failed, failed, skipped)
}

/// Returns the runs of the short mix, or random ones until a point in time.
fn plans(until: Option<Instant>, seed: u64) -> Box<dyn Iterator<Item = Plan>> {
    let Some(until) = until else { return Box::new(short_mix().into_iter()) };
    let mut rng = fastrand::Rng::with_seed(seed);
    Box::new(std::iter::from_fn(move || (Instant::now() < until).then(|| random_plan(&mut rng))))
}

/// Copies of the programs, so that all runs test the same `kenger`, even if it is built again meanwhile.
struct Programs {
    runner: PathBuf,
    kenger: PathBuf,
}

impl Programs {
    fn copy(out: &Path) -> std::io::Result<Self> {
        let directory = out.canonicalize()?.join("programs");
        std::fs::create_dir(&directory)?;
        let programs = Self { runner: directory.join("jepsen-tests"), kenger: directory.join("kenger") };
        std::fs::copy(std::env::current_exe()?, &programs.runner)?;
        std::fs::copy(kenger(), &programs.kenger)?;
        Ok(programs)
    }
}

/// Makes one run in a process of its own.
async fn run(plan: Plan, number: usize, programs: &Programs) -> RunResult {
    let mut command = Command::new(&programs.runner);
    command.args(plan.arguments()).arg("--out").arg(&plan.directory).env("KENGER_BIN", &programs.kenger);
    let started = Instant::now();
    let log = plan.directory.with_extension("txt");
    let mut process = Process::start(&format!("run {number}"), &mut command, &log, None);
    let limit = plan.hard_limit() + KILL_AFTER_HARD_LIMIT;
    let status = within(limit, async || process.exit_status()).await;
    if status.is_none() {
        process.kill();
    }
    let mut result = RunResult {
        number,
        command: plan.command(),
        members: plan.members,
        backend: plan.backend.to_string(),
        store: plan.store.name(),
        seed: plan.seed,
        seconds: started.elapsed().as_secs(),
        conclusion: Some(Conclusion::Invalid),
        rules: Vec::new(),
        failures: Vec::new(),
        operations: 0,
        leader_changes: 0,
        faults: 0,
        workloads: plan.workloads,
        nemeses: plan.nemeses,
        directory: Some(plan.directory),
    };
    read_verdicts(&mut result, status.and_then(|status| status.code()), &process.log_tail());
    result
}

/// Fills in the verdicts that the run has stored. They must fit the exit code of its process.
fn read_verdicts(result: &mut RunResult, exit_code: Option<i32>, log: &str) {
    let directory = result.directory.as_deref().expect("the run has a directory");
    match Verdicts::read(directory) {
        Ok(verdicts) if exit_code == Some(UNAVAILABLE.into()) => {
            result.conclusion = None;
            result.failures = verdicts.failures;
            skip(&format!("mix: {}", result.command), &result.failures.join("; "));
        }
        Ok(verdicts) if exit_code == Some(verdicts.conclusion.exit_code().into()) => {
            result.conclusion = Some(verdicts.conclusion);
            result.rules = verdicts.rules();
            result.operations = verdicts.figure(COVERAGE, "acknowledged");
            result.leader_changes = verdicts.figure(COVERAGE, "leader_changes");
            result.faults = verdicts.figure(COVERAGE, "faults");
            result.failures = verdicts.failures;
        }
        other => {
            let error = other.err().map_or_else(String::new, |error| format!("; {VERDICTS_FILE}: {error}"));
            result.failures = vec![format!("the process ended with {exit_code:?}{error}: {log}")];
        }
    }
}

/// Removes the directory of a run, unless the run failed and there is room for one more.
fn keep_or_remove(result: &mut RunResult, kept: &mut usize) {
    let has_failed = result.conclusion.is_some_and(|conclusion| conclusion != Conclusion::Valid);
    if has_failed && *kept < KEPT_MAX {
        *kept += 1;
    } else if let Some(directory) = result.directory.take() {
        // If it cannot be removed, it only takes up space.
        let _ = std::fs::remove_dir_all(directory);
    }
}

fn line(result: &RunResult) -> String {
    let conclusion =
        result.conclusion.map_or_else(|| "skipped".to_owned(), |conclusion| conclusion.to_string());
    let mut line = format!(
        "{:>4}  {conclusion:<8}{:>4} s  {} × {} ({} members, {}, {}, seed {}): {} acknowledged, {} leader changes, {} faults",
        result.number,
        result.seconds,
        result.workloads.join("+"),
        result.nemeses.join("+"),
        result.members,
        result.backend,
        result.store,
        result.seed,
        result.operations,
        result.leader_changes,
        result.faults
    );
    let first_lines = result.failures.iter().map(|failure| failure.lines().next().unwrap_or_default());
    let details = (!result.rules.is_empty()).then(|| result.rules.join(", ")).into_iter();
    let details = details.chain(first_lines.map(str::to_owned));
    let directory = result.directory.iter().map(|directory| directory.display().to_string());
    for detail in details.chain(directory) {
        line += &format!("\n        {detail}");
    }
    line
}
