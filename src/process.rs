//! Runs a server task of the program: starts the log, handles signals and raises the limit of open files.

use std::future::Future;
use std::io;

use futures_util::future::LocalBoxFuture;
use kenger_deploy::process::exit;
use kenger_deploy::process::signals::SAME_REQUEST;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::logging;
use crate::settings::LogConfig;

/// Requests and limits of the operating system.
#[derive(Debug)]
pub(crate) struct Control {
    /// Cancelled by SIGTERM and SIGINT.
    pub(crate) stop: CancellationToken,
    /// SIGHUP, which asks a server to reload its settings.
    pub(crate) hangup: Signal,
    /// Limit of open files, including connections.
    pub(crate) open_files_max: u64,
}

/// Runs `task` and returns its exit code. A second SIGTERM or SIGINT ends the process at once. Logs
/// `warnings` first.
pub(crate) fn run<F: Future<Output = u8>>(
    log: &LogConfig,
    warnings: &[String],
    task: impl FnOnce(Control) -> F,
) -> u8 {
    run_boxed(log, warnings, Box::new(|control| Box::pin(task(control))))
}

type Task<'a> = Box<dyn FnOnce(Control) -> LocalBoxFuture<'a, u8> + 'a>;

fn run_boxed(log: &LogConfig, warnings: &[String], task: Task<'_>) -> u8 {
    let throttle = logging::start(log);
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let open_files_max = raise_file_limit();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!(%error, "cannot start the runtime");
            return exit::SOFTWARE;
        }
    };
    let code = runtime.block_on(async {
        tokio::select! {
            code = run_until_stopped(task, open_files_max) => code,
            // Logs how often repeated messages were left out.
            never = throttle.summarize_regularly() => match never {},
        }
    });
    throttle.summarize();
    // Does not wait for tasks that have ignored the request to stop.
    runtime.shutdown_background();
    code
}

async fn run_until_stopped(task: Task<'_>, open_files_max: u64) -> u8 {
    let (mut signals, hangup) = match Signals::listen() {
        Ok(listening) => listening,
        Err(error) => {
            tracing::error!(%error, "cannot listen for signals");
            return exit::SOFTWARE;
        }
    };
    let stop = CancellationToken::new();
    let mut running = task(Control { stop: stop.clone(), hangup, open_files_max });
    tokio::select! {
        code = running.as_mut() => return code,
        () = signals.stop_requested() => stop.cancel(),
    }
    let requested_at = Instant::now();
    let requested_again = async {
        loop {
            signals.stop_requested().await;
            if requested_at.elapsed() >= SAME_REQUEST {
                return;
            }
        }
    };
    tokio::select! {
        code = running => code,
        () = requested_again => {
            tracing::warn!("received a second request to stop: exiting immediately");
            exit::INTERRUPTED
        }
    }
}

/// Signals with the same meaning for all tasks.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    user: [Signal; 2],
}

impl Signals {
    /// Replaces the default actions of the signals: each would end the process.
    fn listen() -> io::Result<(Self, Signal)> {
        let signals = Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            user: [signal(SignalKind::user_defined1())?, signal(SignalKind::user_defined2())?],
        };
        Ok((signals, signal(SignalKind::hangup())?))
    }

    async fn stop_requested(&mut self) {
        let [first, second] = &mut self.user;
        loop {
            let ignored = tokio::select! {
                _ = self.interrupt.recv() => return,
                _ = self.terminate.recv() => return,
                _ = first.recv() => "SIGUSR1",
                _ = second.recv() => "SIGUSR2",
            };
            tracing::info!("{ignored} has no effect");
        }
    }
}

/// Raises the soft limit of open files to the hard limit and returns it. The usual soft limit of 1024 exists for
/// programs that use `select`, and a server needs a file for each connection.
fn raise_file_limit() -> u64 {
    let raised = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(soft, hard)| {
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map(|()| hard).or_else(|error| {
            tracing::warn!(%error, "cannot raise the limit of open files above {soft}");
            Ok(soft)
        })
    });
    raised.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the limit of open files");
        u64::MAX
    })
}
