//! `deploys`: restarts real programs behind a gateway under load.

use clap::Args;
use comfy_table::{ContentArrangement, Table, presets};
use indicatif::{ProgressBar, ProgressStyle};
use jepsen_tests::deploys::{self, Deploys, Plan, Program};

use super::build::build_kenger;
use super::exit::{UNAVAILABLE, error};

/// The progress is printed this often if the output is not a terminal.
const LOGGED_LINES: u64 = 20;

#[derive(Debug, Args)]
pub(super) struct DeploysArgs {
    /// The number of restarts, of all programs together, behind each proxy
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    restarts: u32,
    /// Only these programs, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAMES")]
    only: Vec<Program>,
    /// Also run the programs behind nginx, whose upstream list is changed and reloaded for each restart
    #[arg(long)]
    nginx: bool,
    /// Kill the leader of the registry during the restarts
    #[arg(long)]
    kill_leader: bool,
}

pub(super) fn main(args: &DeploysArgs) -> u8 {
    if let Err(message) = build_kenger() {
        return error(1, &message);
    }
    let programs = if args.only.is_empty() { Program::ALL.to_vec() } else { args.only.clone() };
    if let Some((program, why)) = programs.iter().find_map(|program| Some((program, program.missing()?))) {
        let advice = "`cargo xtask test --ci --install` installs them; --only selects other programs";
        return error(UNAVAILABLE, &format!("{program} cannot run on this machine: {why}; {advice}"));
    }
    if args.nginx && std::process::Command::new("nginx").arg("-v").output().is_err() {
        return error(UNAVAILABLE, "nginx is not installed; Debian has it in the package nginx-light");
    }
    let plan = Plan {
        programs,
        restarts: args.restarts as usize,
        with_nginx: args.nginx,
        kill_leader: args.kill_leader,
    };
    let style = ProgressStyle::with_template("{bar:40} {pos} of {len} restarts, {eta} left");
    let bar = ProgressBar::new(plan.total() as u64).with_style(style.expect("a valid template"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime for the clients");
    let restarted = || {
        bar.inc(1);
        let (done, all) = (bar.position(), plan.total() as u64);
        if bar.is_hidden() && done.is_multiple_of(all.div_ceil(LOGGED_LINES)) {
            eprintln!("{done} of {all} restarts, {} s", bar.elapsed().as_secs());
        }
    };
    let deploys = runtime.block_on(deploys::run(&plan, restarted));
    bar.finish_and_clear();
    match deploys {
        Ok(deploys) => report(&deploys),
        Err(message) => error(1, &message),
    }
}

fn report(all: &[Deploys]) -> u8 {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["PROXY", "PROGRAM", "RESTARTS", "REQUESTS", "FAILED", "DUPLICATES", "SLOWEST", "TOOK"]);
    for deploys in all {
        let Deploys { program, proxy, restarts, took, requests, failed, slowest, .. } = deploys;
        let (slowest, took) = (format!("{slowest:.0?}"), format!("{} s", took.as_secs()));
        table.add_row([
            (*proxy).to_owned(),
            program.to_string(),
            restarts.to_string(),
            requests.to_string(),
            failed.to_string(),
            deploys
                .executions
                .as_ref()
                .map_or("-".to_owned(), |executions| executions.duplicates.to_string()),
            slowest,
            took,
        ]);
    }
    println!("{table}");
    for Deploys { program, proxy, failures, .. } in all.iter().filter(|deploys| deploys.failed > 0) {
        println!("\n{program} behind {proxy}:");
        failures.iter().for_each(|failure| println!("  {failure}"));
    }
    u8::from(all.iter().any(Deploys::is_our_failure))
}
