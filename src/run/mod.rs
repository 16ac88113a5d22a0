//! `kenger run`: runs any program as a node. The program needs no code for the registry.
//!
//! [`service`] keeps the node registered while the program serves, which [`probe`] and [`listeners`] find out, at an
//! [`address`] and a [`health_check`]. [`program`] starts the program and forwards [`signals`] to it, and [`shutdown`] stops the
//! rest of its process [`tree`].

mod address;
mod health_check;
mod listeners;
mod probe;
mod program;
mod service;
mod shutdown;
mod signals;
mod tree;

use std::ffi::OsString;
use std::io::ErrorKind;
use std::pin::pin;
use std::process::ExitCode;

use clap::Args;
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::process::SAME_REQUEST;
use crate::settings::{self, Arguments, Loaded, RunConfig};
use crate::{exit, logging};
use program::Program;
use service::Service;
use signals::Signals;

#[derive(Args)]
#[command(override_usage = "kenger run [OPTIONS] -- PROGRAM [ARGUMENT]...")]
pub(crate) struct RunCommand {
    #[command(flatten)]
    settings: Arguments<settings::Run>,
    /// The program and its arguments
    #[arg(value_name = "PROGRAM", trailing_var_arg = true, required_unless_present = "check", hide = true)]
    program: Vec<OsString>,
}

/// Runs the program, and returns its exit code.
pub(crate) fn run(command: &RunCommand) -> ExitCode {
    let (config, log, warnings) = match command.settings.load_or_exit("kenger run") {
        Ok(Loaded { config: Some(config), log, warnings, .. }) => (config, log, warnings),
        Ok(_) => return exit::USAGE.into(),
        Err(code) => return code,
    };
    logging::start(&log);
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    // One thread is enough, and `child::end_with_parent` needs the main thread.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!(%error, "cannot start the runtime");
            return exit::SOFTWARE.into();
        }
    };
    let code = runtime.block_on(run_program(&command.program, config));
    // Does not wait for the lookup of a host name.
    runtime.shutdown_background();
    code.into()
}

async fn run_program(command: &[OsString], config: RunConfig) -> u8 {
    let port = config.port;
    let credentials = config.credentials.clone();
    let mut service = match Service::new(config) {
        Ok(service) => service,
        Err(error) => {
            tracing::error!("{error}");
            return exit::USAGE;
        }
    };
    let mut signals = match Signals::listen() {
        Ok(signals) => signals,
        Err(error) => {
            tracing::error!(%error, "cannot listen for signals");
            return exit::SOFTWARE;
        }
    };
    let mut program = match Program::start(command, port, &credentials) {
        Ok(program) => program,
        Err(error) => {
            tracing::error!("cannot start {}: {error}", command[0].display());
            return if error.kind() == ErrorKind::NotFound { exit::NOT_FOUND } else { exit::NOT_EXECUTABLE };
        }
    };
    supervise(&mut program, &mut signals, &mut service).await
}

/// Waits until the program and its descendants have exited, and returns the program's exit code. A stop signal reaches the
/// program only after its node is deregistered, because the gateways send it requests until then.
async fn supervise(program: &mut Program, signals: &mut Signals, service: &mut Service) -> u8 {
    let drain = CancellationToken::new();
    let server_exited = CancellationToken::new();
    let mut registration = pin!(async {
        server_exited.run_until_cancelled(service.keep_registered(drain.clone())).await;
        // Does nothing if the node was drained.
        service.deregister().await;
    });
    let mut is_deregistered = false;
    let mut requested_at = None::<Instant>;
    let mut stop_signal = Signal::SIGTERM;
    let mut next_poll = pin!(sleep(shutdown::POLL_INTERVAL));

    loop {
        tokio::select! {
            signal = signals.next() => match (signal, requested_at) {
                (Signal::SIGCHLD, _) => {
                    program.reap();
                    // A wrapper may have left its server behind, which is then drained and stopped.
                    if program.has_exited() && !is_deregistered {
                        let next_step = if program.is_listening() { &drain } else { &server_exited };
                        next_step.cancel();
                    }
                }
                (Signal::SIGTERM | Signal::SIGINT, None) => {
                    requested_at = Some(Instant::now());
                    stop_signal = signal;
                    drain.cancel();
                }
                (Signal::SIGTERM | Signal::SIGINT, Some(at)) if at.elapsed() < SAME_REQUEST => continue,
                (Signal::SIGTERM | Signal::SIGINT, Some(_)) => {
                    // Also limits the rate: reading the process tree for each signal would starve SIGCHLD.
                    program.stop(signal);
                    requested_at = Some(Instant::now());
                    continue;
                }
                (Signal::SIGHUP | Signal::SIGUSR1 | Signal::SIGUSR2, _) => program.reload(signal),
                _ => program.signal(signal),
            },
            () = &mut registration, if !is_deregistered => {
                is_deregistered = true;
                if !program.is_stopping() {
                    program.stop(stop_signal);
                }
            }
            () = &mut next_poll, if program.is_stopping() => {}
        }

        if let Some(code) = program.poll_shutdown()
            && is_deregistered
        {
            return code;
        }
        next_poll.set(sleep(shutdown::POLL_INTERVAL));
    }
}
