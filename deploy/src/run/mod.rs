//! `kenger run`: runs any program as a node. The program needs no code for the registry.
//!
//! [`service`] keeps the node registered while the program serves, which [`probe`], [`recheck`], [`listeners`] and [`traffic`] find out, at
//! one of its [`hosts`], a [`port`] and a [`health_check`]. [`program`] starts the program and forwards [`signals`] to it, and [`shutdown`]
//! stops its process [`tree`], also behind [`wrappers`] and a script's [`trap`]. [`standing`] notices when its version has lost. [`readiness`] informs systemd.
//! [`short_runs`] finds the crashes that an exit code hides.
//! A sidecar runs only the [`service`], for a server that something else starts and stops. A worker has no service, and waits for its [`turn`].

pub mod config;
mod descendant;
pub(crate) mod health_check;
mod hosts;
mod listeners;
pub(crate) mod port;
pub(crate) mod probe;
mod program;
mod readiness;
mod recheck;
mod service;
pub(crate) mod short_runs;
mod shutdown;
mod signals;
pub(crate) mod standing;
mod traffic;
mod trap;
mod tree;
pub mod turn;
mod wrappers;

use std::ffi::OsString;
use std::io::ErrorKind;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kenger_sdk::Client;
use kenger_types::inventory::CrashReport;
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::process::signals::SAME_REQUEST;
use crate::process::{env, exit, notify};
use config::{PortChoice, RunConfig};
use port::ProgramPort;
use program::Program;
use service::Service;
use short_runs::{RUN_MIN, SHORT_RUNS_MAX, ShortRuns};
pub(crate) use signals::END_DRAIN;
use signals::Signals;
use standing::Standing;
use turn::Turn;

/// How long an unavailable registry delays the restart after a crash.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a program, and returns its exit code. This must be the process's only thread.
pub fn with_program(command: &[OsString], config: RunConfig) -> ExitCode {
    // One thread is enough, and `child::end_with_parent` needs the main thread.
    let runtime = || {
        let built = crate::process::runtime::single_threaded();
        built.inspect_err(|error| tracing::error!(%error, "cannot start the runtime"))
    };

    let turn = if config.worker.is_some() { Turn::from_environment() } else { Ok(None) };
    let Ok(turn) = turn.inspect_err(|error| tracing::error!(%error, "cannot use {}", turn::VARIABLE)) else {
        return exit::SOFTWARE.into();
    };

    // Dropping this runtime joins the threads that have looked up host names. The program must be started without any.
    let lookups =
        async { tokio::join!(exit_before_start(&config, turn.as_ref()), registered_ports(&config)) };
    let Ok((lost, ports)) = runtime().map(|runtime| runtime.block_on(lookups)) else {
        return exit::SOFTWARE.into();
    };
    if let Some(code) = lost {
        return code.into();
    }

    let Ok(runtime) = runtime() else { return exit::SOFTWARE.into() };
    let code = runtime.block_on(run_program(command, config, &ports, turn.as_ref()));
    // Does not wait for the lookup of a host name.
    runtime.shutdown_background();
    code.into()
}

/// Keeps a server registered until `stop`, and returns the exit code.
pub fn as_sidecar(config: RunConfig, stop: CancellationToken) -> LocalBoxFuture<'static, u8> {
    Box::pin(run_sidecar(config, stop))
}

async fn run_sidecar(config: RunConfig, stop: CancellationToken) -> u8 {
    let client = client(&config).inspect_err(|error| tracing::error!("{error}"));
    let (Ok(client), PortChoice::Fixed(port)) = (client, &config.port) else { return exit::USAGE };

    let mut service = Service::new(&config, client, *port);
    Box::pin(service.keep_registered(stop)).await;
    service.drain_unhealthy().await;
    exit::OK
}

async fn run_program(
    command: &[OsString],
    config: RunConfig,
    registered_ports: &[u16],
    turn: Option<&Turn>,
) -> u8 {
    let client = match client(&config) {
        Ok(client) => client,
        Err(error) => {
            tracing::error!("{error}");
            return exit::USAGE;
        }
    };
    let port = match ProgramPort::choose(&config, registered_ports) {
        Ok(port) => port,
        Err(error) => {
            tracing::error!("{error}");
            return exit::UNAVAILABLE;
        }
    };
    let mut service = port.as_ref().map(|port| Service::new(&config, client.clone(), port.number));
    let mut signals = match Signals::listen() {
        Ok(signals) => signals,
        Err(error) => {
            tracing::error!(%error, "cannot listen for signals");
            return exit::SOFTWARE;
        }
    };
    let mut program = match Program::start(command, port.as_ref(), &config) {
        Ok(program) => program,
        Err(error) => {
            tracing::error!("cannot start {}: {error}", command[0].display());
            return if error.kind() == ErrorKind::NotFound { exit::NOT_FOUND } else { exit::NOT_EXECUTABLE };
        }
    };

    let lost = async {
        let Some(code) = lost_exit_code(&config) else { return std::future::pending().await };
        let standing = Standing::new(client.clone(), &config);
        tracing::info!("stopping, because this version {}", standing.until_lost(turn).await);
        if config.notifies {
            notify::stopping();
        }
        code
    };
    let started = Instant::now();
    let (code, was_stopped) = Box::pin(supervise(&mut program, &mut signals, service.as_mut(), lost)).await;
    if lost_exit_code(&config).is_none() {
        return code;
    }
    if was_stopped {
        ShortRuns::of(&config).reset();
        return code;
    }

    let Some(code) = crash_code(&config, code, started.elapsed()) else { return code };
    report_crash(&client, &config).await;
    code
}

/// Judges a run that the program has ended itself. If that was a crash, returns an exit code that tells the supervisor so.
fn crash_code(config: &RunConfig, code: u8, duration: Duration) -> Option<u8> {
    let is_repeated = ShortRuns::of(config).record(duration, env::unix_ms());
    // SIGTERM from elsewhere, such as an operator's `kill`, is no crash.
    if ![exit::OK, 128 + Signal::SIGTERM as u8].contains(&code) {
        return Some(code);
    }

    is_repeated.then(|| {
        tracing::error!(
            "the program has exited within {RUN_MIN:?} of its start {SHORT_RUNS_MAX} times in a row, which counts as a crash; \
             if it is meant to, run it in a loop: while COMMAND; do sleep 1; done; exit 1"
        );
        exit::SOFTWARE
    })
}

/// Returns `None` for a program that ignores rollouts.
fn lost_exit_code(config: &RunConfig) -> Option<u8> {
    config.worker.as_ref().map(|_| exit::OK).or(config.exit_when_lost)
}

async fn report_crash(client: &Client, config: &RunConfig) {
    let Ok(version) = config.metadata.version().unwrap_or_default().parse() else { return };
    let report = CrashReport::new(config.namespace.clone(), version, config.worker.clone());
    if !matches!(tokio::time::timeout(REPORT_TIMEOUT, client.report_crash(&report)).await, Ok(Ok(()))) {
        tracing::warn!("cannot report the crash to the registry");
    }
}

/// Returns the exit code if the version has lost already. A program that crashes at its start would otherwise be restarted for ever.
async fn exit_before_start(config: &RunConfig, turn: Option<&Turn>) -> Option<u8> {
    let code = lost_exit_code(config)?;
    let standing = Standing::new(client(config).ok()?, config);
    if config.worker.is_some() {
        standing.stand_by(turn).await;
        return None;
    }

    let defeat = standing.has_lost().await?;
    tracing::info!(
        "not starting, because this version {defeat}; to try again: kengerctl rollout start --again"
    );
    Some(code)
}

async fn registered_ports(config: &RunConfig) -> Vec<u16> {
    let Ok(client) = client(config) else { return Vec::new() };
    port::registered(&client, config).await
}

fn client(config: &RunConfig) -> Result<Client, kenger_sdk::Error> {
    let builder = Client::builder().endpoints(config.registry.iter().map(ToString::to_string));
    let builder = builder.credentials(config.credentials.clone());
    match &config.members_file {
        Some(path) => builder.members_file(path).build(),
        None => builder.build(),
    }
}

/// Waits until the program and its descendants have exited, and returns the program's exit code. A stop signal reaches the
/// program only after its node is deregistered, because the gateways send it requests until then. If `lost` completes first, it
/// acts as a stop signal, and its result is the exit code. Also returns whether the program was asked to stop.
async fn supervise(
    program: &mut Program,
    signals: &mut Signals,
    service: Option<&mut Service<'_>>,
    lost: impl Future<Output = u8>,
) -> (u8, bool) {
    let mut lost = pin!(lost);
    let mut lost_code = None;
    let drain = CancellationToken::new();
    let server_exited = CancellationToken::new();
    let mut registration = pin!(async {
        let Some(service) = service else {
            server_exited.run_until_cancelled(drain.cancelled()).await;
            return;
        };
        server_exited.run_until_cancelled(Box::pin(service.keep_registered(drain.clone()))).await;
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
                (END_DRAIN, _) => {
                    if drain.is_cancelled() && !program.is_stopping() {
                        program.stop(stop_signal);
                    }
                }
                (Signal::SIGHUP | Signal::SIGUSR1 | Signal::SIGUSR2, _) => program.reload(signal),
                _ => program.signal(signal),
            },
            code = &mut lost, if !drain.is_cancelled() && !program.has_exited() => {
                lost_code = Some(code);
                drain.cancel();
            }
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
            return (lost_code.unwrap_or(code), lost_code.is_some() || requested_at.is_some());
        }
        next_poll.set(sleep(shutdown::POLL_INTERVAL));
    }
}
