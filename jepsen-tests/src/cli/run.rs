//! `run`: makes one run.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jepsen_tests::run::{Backend, Plan, Store, execute};

use super::build::build_kenger;
use super::defaults::{RUNS, new_directory, random_seed};
use super::exit::{IO, UNAVAILABLE, USAGE, error};
use super::progress::ProgressLine;
use super::report;

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// The workloads: names from `list`, separated by commas
    #[arg(long, value_delimiter = ',', required = true, value_name = "NAMES")]
    workload: Vec<String>,
    /// The nemeses, which inject faults: names from `list`, separated by commas [default: none]
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    nemesis: Vec<String>,
    /// The number of members: 3 or 5
    #[arg(long, default_value_t = 5, value_name = "N")]
    nodes: u64,
    /// The time during which workloads and nemeses work
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    time_limit: u64,
    /// The seed of all random numbers [default: a random one]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// The network between the members: `netns` (network namespaces, needs root) or `proxy` [default: `netns` if possible]
    #[arg(long)]
    backend: Option<Backend>,
    /// The storage engine of the members: `sled` or `redb`
    #[arg(long, default_value = "sled")]
    store: Store,
    /// An empty directory for the results [default: a new one in target/jepsen]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The run fails if it has not ended after this time [default: four minutes after the time limit]
    #[arg(long, value_name = "SECONDS")]
    hard_limit: Option<u64>,
}

pub(super) fn main(args: &RunArgs) -> u8 {
    let seed = args.seed.unwrap_or_else(random_seed);
    let plan = Plan {
        workloads: args.workload.clone(),
        nemeses: args.nemesis.clone(),
        members: args.nodes,
        time_limit: Duration::from_secs(args.time_limit),
        seed,
        backend: args.backend.unwrap_or_else(|| Backend::Netns.or_proxy(&args.nemesis)),
        store: args.store,
        directory: args.out.clone().unwrap_or_else(|| new_directory(RUNS, seed)),
        hard_limit: args.hard_limit.map(Duration::from_secs),
    };
    if let Err(message) = plan.validate() {
        return error(USAGE, &message);
    }
    if let Err(message) = build_kenger() {
        return error(1, &message);
    }
    println!("{}", plan.command());
    println!("results: {}", plan.directory.display());
    let mut line = ProgressLine::new(plan.time_limit);
    let executed = execute(&plan, &mut |progress| line.update(progress));
    line.clear();
    match executed {
        Ok(verdicts) => {
            println!("{}", verdicts.text());
            println!("\nhistory and logs: {}", plan.directory.display());
            // Without a history there is nothing to report.
            if verdicts.run.is_some() && report::write(&plan.directory) != 0 {
                return IO;
            }
            if verdicts.is_impossible { UNAVAILABLE } else { verdicts.conclusion.exit_code() }
        }
        Err(reason) => error(IO, &format!("{}: {reason}", plan.directory.display())),
    }
}
