//! `kenger gateway`: runs a gateway, and replaces its process at SIGHUP.

mod dns;
mod fd_store;
mod log_rotation;
mod program_path;
mod successors;

use std::net::SocketAddr;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use kenger_deploy::process::{exit, notify};
use kenger_gateway::{Gateway, Outcome, RunError, SocketStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::process::{self, Control};
use crate::settings::{self, Arguments, GatewayConfig, Loaded};
use fd_store::FdStore;
use successors::Successors;

const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(500);
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(crate) struct GatewayCommand {
    #[command(flatten)]
    settings: Arguments<settings::Gateway>,
    /// Replace the running gateway that has started this process.
    #[arg(long, hide = true)]
    successor: bool,
}

/// Runs `kenger gateway`.
pub(crate) fn run(command: &GatewayCommand) -> ExitCode {
    match command.settings.load_or_exit("kenger gateway") {
        Ok(Loaded { mut config, log, warnings, .. }) => {
            config.gateway.is_successor = command.successor;
            process::run(&log, &warnings, |control| serve(config, control)).into()
        }
        Err(code) => code,
    }
}

/// Runs a gateway in this process. At each SIGHUP, starts a new process, which reads the settings again and takes
/// over the listeners. This process remains until the last one has ended, because a supervisor watches it.
async fn serve(config: GatewayConfig, control: Control) -> u8 {
    let Control { stop, mut hangup, .. } = control;
    let (replaced, admin) = (CancellationToken::new(), config.gateway.admin);
    let store = Arc::new(FdStore::default());
    let mut running = pin!(run_here(config, &store, &stop, replaced.clone()));
    // `own` is the exit code of the gateway in this process, as soon as it has ended.
    let (mut own, mut successors) = (None, Successors::new());
    // The exit code of the successor that has ended last, if it has failed.
    let mut failure = None;
    let mut is_stopping = false;
    loop {
        let may_be_orphaned = failure.is_some() && successors.is_empty() && !is_stopping;
        tokio::select! {
            ended = &mut running, if own.is_none() => own = Some(exit_code(ended)),
            Some(()) = hangup.recv(), if !is_stopping => successors.start(),
            Some(code) = successors.ended() => {
                if successors.is_empty() && own.is_some() {
                    return code;
                }
                failure = (code != exit::OK).then_some(code);
                if failure.is_some() && !(successors.is_empty() && replaced.is_cancelled()) {
                    tracing::warn!("the gateway continues with its previous settings");
                }
            }
            // Only a supervisor can end the outage. The requests that this process still finishes may take hours.
            () = outage(&replaced, admin), if may_be_orphaned => return failure.unwrap_or(exit::SOFTWARE),
            () = stop.cancelled(), if !is_stopping => is_stopping = true,
        }
        if is_stopping {
            // With stored sockets, connections would wait for the replaced processes. So the one that accepts them stops last.
            let has_others = own.is_none() || successors.len() > 1;
            successors.stop(has_others && store.has_sockets());
        }
        if let Some(code) = own
            && successors.is_empty()
        {
            return match failure {
                Some(failure) if replaced.is_cancelled() && !is_stopping && !accepts(admin).await => failure,
                _ => code,
            };
        }
    }
}

/// Waits until this process has been replaced, and no other one accepts connections. It may take a moment to close
/// its own listeners, and another gateway may have been started by hand.
async fn outage(replaced: &CancellationToken, admin: SocketAddr) {
    replaced.cancelled().await;
    while accepts(admin).await {
        sleep(OUTAGE_POLL_INTERVAL).await;
    }
    tracing::error!("no process accepts connections any more; the gateway ends");
}

/// A socket in the supervisor's store completes connections that nobody accepts. Only a process closes its side.
async fn accepts(address: SocketAddr) -> bool {
    let probe = async {
        let mut stream = kenger_net::connect_to(address).await?;
        stream.shutdown().await?;
        stream.read(&mut [0]).await
    };
    matches!(timeout(ACCEPT_TIMEOUT, probe).await, Ok(Ok(_)))
}

/// Runs the gateway of this process until it is stopped or replaced.
async fn run_here(
    GatewayConfig { gateway: config, behind_bridge, dns, log_rotation }: GatewayConfig,
    store: &Arc<FdStore>,
    stop: &CancellationToken,
    replaced: CancellationToken,
) -> Result<Outcome, RunError> {
    // Only a trial: the start may take seconds, during which a bound socket would take queries from the running gateway.
    dns.as_ref().map(dns::bind).transpose()?;

    if behind_bridge {
        kenger_gateway::set_behind_bridge();
    }

    // The supervisor listens only to the first process.
    let notifies = !config.is_successor;
    let Some(started) = stop.run_until_cancelled(Gateway::start_with(config, Some(store.clone()))).await
    else {
        return Ok(Outcome::Stopped);
    };

    if notifies && started.is_err() {
        // Clients must not wait for a gateway that cannot start.
        store.replace(&[]);
    }
    let gateway = started?;
    let name_server = dns.as_ref().map(dns::bind).transpose()?;
    if notifies {
        notify::ready();
    }

    let _rotating = log_rotation
        .map(|(path, max_bytes)| AbortOnDropHandle::new(tokio::spawn(log_rotation::run(path, max_bytes))));
    let registry = gateway.registry();
    let running = gateway.run(stop.cancelled(), replaced.clone());
    match name_server {
        Some(server) => Box::pin(dns::serve_during(server, registry, &replaced, running)).await,
        None => running.await,
    }
}

fn exit_code(ended: Result<Outcome, RunError>) -> u8 {
    let error = match ended {
        Ok(Outcome::Stopped | Outcome::Replaced) => return exit::OK,
        Err(error) => error,
    };
    tracing::error!("{error}");
    match error {
        RunError::Bind { .. } | RunError::NotReplaced(_) => exit::UNAVAILABLE,
        RunError::Registry(_) | RunError::AccessLog { .. } => exit::USAGE,
        RunError::Worker(_) | RunError::Tls(_) | RunError::Ended(_) => exit::SOFTWARE,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_listening_socket_counts_only_while_a_process_accepts() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serve = async { listener.accept().await.unwrap().0.read(&mut [0]).await.unwrap() };
        assert_eq!(tokio::join!(accepts(address), serve), (true, 0));

        tokio::time::pause();
        assert!(!accepts(address).await);
    }
}
