//! `mutants`: tests whether the checkers catch broken rules of the product.

use std::path::PathBuf;

use clap::Args;
use jepsen_tests::mutants::{self, Campaign, Entry};

use super::build::build_kenger;
use super::defaults::{new_directory, random_seed};
use super::exit::{USAGE, error, test_result};

const RUNS: &str = "target/jepsen/mutants";

#[derive(Debug, Args)]
pub(super) struct MutantsArgs {
    /// Only these mutants: names from `--list`, separated by commas
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    only: Vec<String>,
    /// Print the mutants with their runs and the rules that can catch them
    #[arg(long)]
    list: bool,
    /// Make this many runs of each mutant, also after it was caught, and print in how many it was caught
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: Option<u32>,
    /// Make this many runs at the same time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=16))]
    jobs: u8,
    /// The seed of the first run of each mutant [default: a random one]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// The directory for the runs [default: a new one in target/jepsen/mutants]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

pub(super) fn main(args: &MutantsArgs) -> u8 {
    let entries = match select(args) {
        Ok(entries) => entries,
        Err(message) => return error(USAGE, &message),
    };
    if args.list {
        println!("{}", mutants::list(&entries));
        return 0;
    }
    match campaign(args, entries) {
        Ok(campaign) => run(&campaign),
        Err(message) => error(1, &message),
    }
}

fn select(args: &MutantsArgs) -> Result<Vec<Entry>, String> {
    let mut entries = mutants::table();
    let is_known = |name: &String| entries.iter().any(|entry| entry.mutant.name() == *name);
    if let Some(name) = args.only.iter().find(|name| !is_known(name)) {
        return Err(format!("there is no mutant {name:?}; `mutants --list` prints all names"));
    }
    entries.retain(|entry| args.only.is_empty() || args.only.iter().any(|name| name == entry.mutant.name()));
    Ok(entries)
}

fn campaign(args: &MutantsArgs, entries: Vec<Entry>) -> Result<Campaign, String> {
    build_kenger()?;
    let product = mutants::product()?;
    let runner = std::env::current_exe().map_err(|error| format!("the path of this program: {error}"))?;
    let seed = args.seed.unwrap_or_else(random_seed);
    let folder = args.out.clone().unwrap_or_else(|| new_directory(RUNS, seed));
    Ok(Campaign { entries, runner, product, seed, runs: args.runs, jobs: args.jobs.into(), folder })
}

fn run(campaign: &Campaign) -> u8 {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime for the runs");
    let (rows, control) = runtime.block_on(campaign.run(&|line| eprintln!("{line}")));
    println!("\n{}", mutants::report(&rows, &control));
    println!("\nseed {}, histories and logs: {}", campaign.seed, campaign.folder.display());

    let caught = rows.iter().filter(|row| row.is_caught()).count();
    let failed = rows.len() - caught + control.failed.len();
    println!("{}", test_result(caught, failed, campaign.entries.len() - rows.len()));
    u8::from(failed > 0)
}
