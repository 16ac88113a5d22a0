//! `kenger dev`: a whole system on one machine, to try Kenger and to develop services.
//!
//! Three members, a gateway and two versions of a demo service run as separate processes, configured as in
//! production. The user can kill any of them and start it again.

mod components;
pub(crate) mod demo_service;
mod directory;
mod error;
pub(crate) mod healthcheck;
mod layout;
mod processes;
mod ready;
mod terminal;
mod traffic;

use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use clap::Args;
use kenger_adapters::Adapter;
use kenger_deploy::process::exit;
use kenger_deploy::process::signals::StopSignals;
use tokio::task::JoinSet;
use tokio::time::Instant;

use components::{Component, Stage};
use directory::Directory;
use error::DevError;
use layout::Ports;
use processes::Processes;

/// Limit for each stage of the start.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Run three members, a gateway and two demo services on this machine, to try Kenger out.
#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// Keep data and logs in this directory, and continue with the data in it. By default, they are in a
    /// temporary directory that is removed at the end.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The port of the first member's API. All other ports are at fixed distances: APIs at +0, +100 and
    /// +200, peer ports one above, demo services at +2001 and +2002, the gateway's admin API at +3081,
    /// the gateway at +13080.
    #[arg(long, value_name = "PORT", default_value_t = Ports::DEFAULT_BASE, value_parser = clap::value_parser!(u16).range(1024..=Ports::MAX_BASE))]
    port_base: u16,
    /// Send 20 requests a second through the gateway, so that the dashboard shows traffic.
    #[arg(long)]
    traffic: bool,
    /// Serve the protocols of other systems, such as consul,nacos.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    adapters: Vec<Adapter>,
    /// Show the logs of all processes.
    #[arg(long, short)]
    verbose: bool,
}

/// Runs the system until Ctrl-C, SIGTERM or SIGHUP.
pub(crate) fn run(args: &DevArgs) -> ExitCode {
    // One thread only: the kernel kills the processes when the thread that started them ends, and the main thread
    // lives as long as this program.
    match kenger_deploy::process::runtime::block_on(run_system(args))
        .map_err(DevError::io("starting the runtime"))
        .flatten()
    {
        Ok(()) => ExitCode::from(exit::OK),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(error.exit_code())
        }
    }
}

async fn run_system(args: &DevArgs) -> Result<(), DevError> {
    let mut stop = StopSignals::listen().map_err(DevError::io("listening for signals"))?;
    let ports = Ports::new(args.port_base);
    ports.check_free()?;
    let directory = Directory::open(args.data_dir.as_deref(), ports)?;
    let components = components::plan(&directory, ports, &args.adapters)?;
    let pin_file = directory.pin_file();
    let mut processes = Processes::new(args.verbose);

    let outcome = tokio::select! {
        outcome = serve(&mut processes, components, ports, &pin_file, args.traffic) => outcome,
        () = stop.next() => Ok(()),
    };
    eprintln!("\nstopping …");
    tokio::select! {
        () = processes.stop() => {}
        () = stop.next() => processes.kill().await,
    }
    if let Some(message) = directory.close(reason_to_keep(&outcome, ports).as_deref()) {
        eprintln!("{message}");
    }
    outcome
}

/// Returns the reason to keep a temporary directory: the user needs its logs, or a process that the user has
/// started again still uses it.
fn reason_to_keep(outcome: &Result<(), DevError>, ports: Ports) -> Option<String> {
    if outcome.is_err() {
        return Some("its logs may show the cause".to_owned());
    }
    let running: Vec<String> = ports.taken().into_iter().map(|(_, purpose, _)| purpose).collect();
    (!running.is_empty())
        .then(|| format!("a process that you have started still uses it: {}", running.join(", ")))
}

/// Starts all processes and reports each that ends. Returns only if the start fails.
async fn serve(
    processes: &mut Processes,
    components: Vec<Component>,
    ports: Ports,
    pin_file: &Path,
    sends_traffic: bool,
) -> Result<(), DevError> {
    let started = Instant::now();
    for stage in [Stage::Members, Stage::Services, Stage::Gateway] {
        let _spinner = terminal::progress(stage.goal());
        for component in components.iter().filter(|component| component.stage == stage) {
            processes.start(component.clone())?;
        }
        let ready = tokio::time::timeout(READY_TIMEOUT, ready::wait(stage, ports, pin_file));
        tokio::select! {
            ready = ready => ready.map_err(|_| DevError::NotReady { goal: stage.goal(), after: READY_TIMEOUT })?,
            (component, status) = processes.next_end() => return Err(ended_early(&component, status)),
        }
    }
    let leader = ready::leader(ports, pin_file).await;
    terminal::welcome(processes, ports, leader, started.elapsed());

    let mut background = JoinSet::new();
    if sends_traffic {
        background.spawn(traffic::send(ports));
    }
    loop {
        let (component, status) = processes.next_end().await;
        terminal::process_ended(&component, status);
    }
}

fn ended_early(component: &Component, status: ExitStatus) -> DevError {
    let log_tail = component.log_tail().unwrap_or_else(|error| error.to_string());
    let log = component.log.display().to_string();
    DevError::EndedEarly { name: component.name.clone(), status, log, log_tail }
}
