//! Kenger's development tasks: `cargo xtask test | lint | fix | tidy | sim | upgrade | image | dist | bench`.
//!
//! `test` and `tidy` never change a file of the repository; `fix` does. The public modules are shared with the benchmark.

mod bench;
mod dist;
mod docker;
mod fix;
pub mod packages;
pub mod process;
mod sim;
mod suite;
pub mod tally;
mod tidy;
mod tools;
mod upgrade;
pub mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Development tasks of Kenger.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Run the tests. By default: unit tests, real clusters, the data of all releases, the README, the Python SDK, a fault run.
    Test(suite::Options),
    /// Check formatting, house rules and clippy.
    Lint,
    /// Format the code and apply clippy's automatic fixes.
    Fix,
    /// Check the house rules: layers, module headers, leftovers, lengths, manifests, texts.
    Tidy,
    /// Simulate clusters from seeds: `cargo xtask sim -- run --seeds 0..200`.
    Sim(sim::Options),
    /// Upgrade a cluster of an earlier commit member by member, while clients use it.
    Upgrade(upgrade::Options),
    /// Build the container image, from base images that are made on this machine.
    Image {
        /// Install the program of the debug build instead of compiling it in a container.
        #[arg(long)]
        built: bool,
    },
    /// Build the Debian package, the tarball, the container image and the Python wheel in `target/dist`.
    Dist(dist::Options),
    /// Measure a release build beside etcd, nginx, haproxy and Caddy.
    #[command(disable_help_flag = true)]
    Bench(bench::Options),
}

/// Runs the task that the command line names.
pub fn run() -> ExitCode {
    let root = workspace::root();
    match Arguments::parse().task {
        Task::Test(options) => suite::run(&root, &options),
        Task::Bench(options) => bench::run(&root, &options),
        Task::Sim(options) => sim::run(&root, &options),
        Task::Upgrade(options) => upgrade::run(&root, &options),
        Task::Dist(options) => exit(dist::run(&root, &options)),
        Task::Lint => suite::lint(&root),
        Task::Fix => fix::run(&root),
        Task::Tidy => exit(suite::tidy_step(&root)),
        Task::Image { built } => {
            let image = docker::build_image(&root, &workspace::target(&root), built);
            exit(image.map(|image| println!("{image}")))
        }
    }
}

fn exit(outcome: Result<(), String>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}
