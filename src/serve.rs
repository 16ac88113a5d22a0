//! `kenger serve`: starts a member and its API, reloads settings, and stops both in order.

mod contact;
mod join;
mod rescue;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use kenger_adapters::{Listeners, dns};
use kenger_api::Api;
use kenger_cluster::{Env, FatalError, Member, MemberConfig, PeerSecret, StartError};
use kenger_deploy::process::{exit, notify};
use nix::libc::{EDQUOT, ENOSPC};
use nix::sys::socket::{self, Backlog};
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::signal::unix::Signal;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::process::{self, Control};
use crate::settings::{self, Arguments, Discovery, Loaded, ServeConfig, Setting};
use join::{Join, Joined};
use kenger_cluster::webhook::{Dispatcher, Webhook};
use rescue::Rescue;

/// Files that are reserved for the member itself: about 50 connections to four other members and as many from them,
/// up to 128 unauthenticated connections on the peer port, and the store.
pub(crate) const OPEN_FILES_RESERVED: usize = 300;
/// With a lower limit of client connections, a member does not start.
const CLIENTS_MIN: usize = 50;

/// Limit for the transfer of leadership and for closing the store.
const MEMBER_STOP_MAX: Duration = Duration::from_secs(10);
/// A stopping member waits this long for a webhook request in flight.
const WEBHOOK_STOP_MAX: Duration = Duration::from_secs(2);

/// Maximum number of ids that a joining member tries. Each lost id means that another member has joined.
const JOIN_ATTEMPTS_MAX: usize = 32;

#[derive(Debug, Error)]
enum ServeError {
    #[error("cannot listen on {address} ({setting}): {error}")]
    Listen { setting: &'static str, address: String, error: io::Error },
    #[error(
        "the limit of open files is {max}; a member needs {needed} or more: raise it with `ulimit -n`, \
         `LimitNOFILE=` (systemd) or `--ulimit nofile=` (Docker)"
    )]
    OpenFiles { max: u64, needed: usize },
    #[error("the member cannot start: {0}")]
    Start(#[from] StartError),
    #[error("the member cannot join the cluster: {0}")]
    Join(String),
    #[error("the member stops because of a fatal error: {0}")]
    Failed(FatalError),
    #[error("{0}")]
    System(io::Error),
}

impl ServeError {
    fn exit_code(&self) -> u8 {
        match self {
            ServeError::Listen { .. } | ServeError::Join(_) => exit::UNAVAILABLE,
            ServeError::OpenFiles { .. } => exit::USAGE,
            ServeError::Start(error) if is_disk_full(&error.to_string()) => exit::DISK_FULL,
            ServeError::Start(StartError::Raft(_) | StartError::Threads(_) | StartError::Tls(_))
            | ServeError::Failed(FatalError::Other(_))
            | ServeError::System(_) => exit::SOFTWARE,
            ServeError::Failed(FatalError::DataDir(_))
            | ServeError::Start(
                StartError::DataDir { .. } | StartError::Identity(_) | StartError::Store(_),
            ) => exit::IO,
        }
    }
}

/// Recognizes the operating system's error in a message. The engines report many errors only as text.
fn is_disk_full(message: &str) -> bool {
    [ENOSPC, EDQUOT].into_iter().any(|code| message.contains(&io::Error::from_raw_os_error(code).to_string()))
}

/// Runs `kenger serve`.
pub(crate) fn main(arguments: Arguments<settings::Member>) -> ExitCode {
    let Loaded { config, log, settings, warnings } = match arguments.load_or_exit("kenger serve") {
        Ok(loaded) => loaded,
        Err(code) => return code,
    };
    let reload = Reload {
        arguments,
        started_with: settings,
        peer_secret: config.member.peer_secret.clone(),
        previous_peer_secret: config.member.previous_peer_secret.clone(),
        webhook: watch::Sender::new(config.webhook.clone()),
    };
    let run_and_report = |control| async move {
        match run(config, control, reload).await {
            Ok(()) => exit::OK,
            Err(error) => {
                tracing::error!("{error}");
                error.exit_code()
            }
        }
    };
    process::run(&log, &warnings, run_and_report).into()
}

/// Runs a member and its API until the process is asked to stop.
async fn run(mut config: ServeConfig, control: Control, reload: Reload) -> Result<(), ServeError> {
    let Control { stop, mut hangup, open_files_max } = control;
    let Discovery { adapters, dns, .. } = &config.discovery;
    let for_adapters = if adapters.is_empty() && dns.is_none() { 0 } else { kenger_adapters::OPEN_FILES_MAX };
    config.api.connections_max = connections_max(open_files_max, for_adapters, config.api.connections_max)?;
    tracing::info!(open_files_max, clients_max = config.api.connections_max, "connection limits");

    let backup_dir = config.backups.as_ref().map(|schedule| schedule.directory.as_path());
    let rescue = Rescue::new(&config.member.data_dir, backup_dir).map_err(ServeError::System)?;

    let server = Server { config, rescue, reload };
    for _ in 0..JOIN_ATTEMPTS_MAX {
        match server.run_member(stop.child_token(), &mut hangup).await? {
            Ended::Stopped => return Ok(()),
            Ended::IdTaken => {
                tracing::info!("another member has taken the same id; joining with the next one");
            }
        }
    }
    Err(ServeError::Join(format!("other members took its id {JOIN_ATTEMPTS_MAX} times; start it again")))
}

/// The parts of the process that remain when a joining member starts over with another id.
struct Server {
    config: ServeConfig,
    rescue: Rescue,
    reload: Reload,
}

/// The reason for an orderly shutdown of a member.
enum Ended {
    Stopped,
    /// See [`Joined::IdTaken`].
    IdTaken,
}

impl Server {
    async fn run_member(&self, stop: CancellationToken, hangup: &mut Signal) -> Result<Ended, ServeError> {
        let Some(started) = stop.run_until_cancelled(self.start_member()).await else {
            return Ok(Ended::Stopped);
        };
        let (member, clients, join) = started?;
        member.set_prometheus(self.config.prometheus.clone());
        let api = Api::new(member.clone(), self.config.api.clone(), stop.clone());
        let dispatcher = Dispatcher::new(member.clone(), api.webhook_metrics());
        let dispatching = dispatcher.run(self.reload.webhook.subscribe(), stop.clone());
        let dispatching = AbortOnDropHandle::new(tokio::spawn(dispatching));
        let _watching = AbortOnDropHandle::new(tokio::spawn(
            stop.clone().run_until_cancelled_owned(kenger_api::watch_problems(api.clone())),
        ));
        let serving = tokio::spawn(kenger_adapters::serve(
            clients,
            api.clone(),
            self.config.discovery.adapters.clone(),
            self.config.discovery.consul_datacenter.clone(),
        ));
        // Not only with a quorum: systemd would restart a member that waits for the others.
        notify::ready();

        let backing_up = async {
            self.rescue.archive_when_joined(&member).await;
            if let Some(schedule) = &self.config.backups {
                member.write_backups(schedule).await;
            }
            std::future::pending().await
        };
        let joining = async {
            if let Some(join) = join
                && join.until_voting(&member).await? == Joined::IdTaken
            {
                return Ok(Ended::IdTaken);
            }
            member.complete_readmission().await;
            std::future::pending().await
        };
        let ended = tokio::select! {
            reason = member.failed() => Err(ServeError::Failed(reason)),
            never = self.reload.run(hangup, &api) => match never {},
            never = backing_up => match never {},
            ended = joining => ended,
            () = stop.cancelled() => Ok(Ended::Stopped),
        };

        stop.cancel();
        if ended.is_ok() {
            tracing::info!("stopping");
            // The API ends first: its last requests need the member.
            if let Err(e) = serving.await {
                tracing::error!(error = %e, "the API panicked");
            }
            if tokio::time::timeout(WEBHOOK_STOP_MAX, dispatching).await.is_err() {
                tracing::info!("a webhook request was interrupted; the next leader retries it");
            }
        }
        // Whatever has ended the member, its memory may hold the only copy of the state.
        if let Some(loss) = member.directory_loss().await {
            return Err(ServeError::Failed(FatalError::DataDir(self.rescue.save(loss).await)));
        }
        let ended = ended?;

        if tokio::time::timeout(MEMBER_STOP_MAX, member.shutdown()).await.is_err() {
            tracing::warn!("the member did not stop within {} s", MEMBER_STOP_MAX.as_secs());
        }
        tracing::info!("stopped");
        Ok(ended)
    }

    /// Binds the ports and starts the member. Returns it with the listeners for its clients.
    async fn start_member(&self) -> Result<(Member, Listeners, Option<Join>), ServeError> {
        let peers = listen("listen_peer", &self.config.listen_peer).await?;
        let clients = self.listen_for_clients().await?;
        let peer = local_address(&peers)?;
        let api = local_address(&clients.api)?;

        let mut config = MemberConfig { bound_api: Some(api), ..self.config.member.clone() };
        found_after_recovery(&mut config)?;
        self.rescue.check_start(&mut config).await?;
        let join = match config.joins {
            true => Some(Join::prepare(&self.config.join, &mut config).await?),
            false => None,
        };

        let id = config.id;
        tracing::info!(member = %id, data_dir = %config.data_dir.display(), "starting");
        let member = Member::start(config, Env::system(), Box::new(peers)).await?;
        tracing::info!(member = %id, %api, %peer, version = env!("CARGO_PKG_VERSION"), "serving");
        Ok((member, clients, join))
    }

    async fn listen_for_clients(&self) -> Result<Listeners, ServeError> {
        let ServeConfig { listen_api, discovery, .. } = &self.config;
        let api = listen("listen_api", listen_api).await?;
        let nacos_grpc = match &discovery.listen_nacos_grpc {
            Some(address) => Some(listen("listen_nacos_grpc", address).await?),
            None => None,
        };
        let bind_dns = |config: &dns::Config| {
            let failed = |error| ServeError::Listen {
                setting: "listen_dns",
                address: config.address.to_string(),
                error,
            };
            dns::Server::bind(config, false).map_err(failed)
        };
        Ok(Listeners { api, nacos_grpc, dns: discovery.dns.as_ref().map(bind_dns).transpose()? })
    }
}

/// After `kenger recover`, a member does not join the members of the setting `join` again, but founds a new cluster.
fn found_after_recovery(member: &mut MemberConfig) -> Result<(), ServeError> {
    if member.joins
        && let Some(id) = Member::recovered_as(&Env::system(), &member.data_dir)?
    {
        (member.joins, member.id) = (false, id);
        member.members.iter_mut().for_each(|own| own.id = id);
    }
    Ok(())
}

/// Returns the limit of client connections that the limit of open files allows.
fn connections_max(open_files_max: u64, for_adapters: usize, wanted: usize) -> Result<usize, ServeError> {
    let reserved = OPEN_FILES_RESERVED + for_adapters;
    let left = usize::try_from(open_files_max).unwrap_or(usize::MAX).saturating_sub(reserved);
    if left < CLIENTS_MIN {
        return Err(ServeError::OpenFiles { max: open_files_max, needed: reserved + CLIENTS_MIN });
    }
    Ok(left.min(wanted))
}

/// Reloads the settings at SIGHUP.
struct Reload {
    arguments: Arguments<settings::Member>,
    started_with: Vec<Setting>,
    /// The secrets at the start. Settings do not show whether they have changed.
    peer_secret: PeerSecret,
    previous_peer_secret: Option<PeerSecret>,
    webhook: watch::Sender<Option<Arc<Webhook>>>,
}

impl Reload {
    /// Applies changed settings of the API, the webhook and Prometheus. Changes of other settings need a restart.
    async fn run(&self, hangup: &mut Signal, api: &Api) -> Infallible {
        while hangup.recv().await.is_some() {
            self.reload(api);
        }
        std::future::pending().await
    }

    /// Reads and applies the settings. The log reports the reload only once it is in effect.
    fn reload(&self, api: &Api) {
        let Loaded { config, settings, warnings, .. } = match self.arguments.load() {
            Ok(loaded) => loaded,
            Err(mistakes) => return tracing::error!("SIGHUP: nothing is changed, because {mistakes}"),
        };
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        api.reconfigure(config.api.clone());
        self.webhook.send_replace(config.webhook);
        api.member().set_prometheus(config.prometheus);
        tracing::info!(tokens = config.api.tokens.len(), "SIGHUP: reloaded the settings");

        let pairs = settings.iter().zip(&self.started_with);
        let mut waiting: Vec<_> =
            pairs.filter(|(new, old)| new.needs_restart(old)).map(|(new, _)| new.key).collect();
        if !config.member.peer_secret.is_generated() && config.member.peer_secret != self.peer_secret {
            waiting.push("peer_secret");
        }
        if config.member.previous_peer_secret != self.previous_peer_secret {
            waiting.push("previous_peer_secret");
        }
        if !waiting.is_empty() {
            tracing::warn!("a restart is needed for the new values of {}", waiting.join(", "));
        }
    }
}

async fn listen(setting: &'static str, address: &str) -> Result<TcpListener, ServeError> {
    let failed = |error| ServeError::Listen { setting, address: address.to_owned(), error };
    let listener = TcpListener::bind(address).await.map_err(failed)?;

    // Reconnecting readers overflow the default of 128, and a heartbeat's dropped SYN is retried only after a second.
    socket::listen(&listener, Backlog::MAXCONN).map_err(|error| failed(error.into()))?;
    Ok(listener)
}

fn local_address(listener: &TcpListener) -> Result<SocketAddr, ServeError> {
    listener.local_addr().map_err(ServeError::System)
}

#[cfg(test)]
mod tests {
    use nix::libc::{EACCES, EROFS};

    use super::*;

    #[test]
    fn only_a_lack_of_space_makes_a_failed_start_temporary() {
        for (code, expected) in [(ENOSPC, 75), (EDQUOT, 75), (EACCES, 74), (EROFS, 74)] {
            let reason = format!("cannot write: {}", io::Error::from_raw_os_error(code));
            let in_directory = StartError::DataDir { path: "data".into(), reason: reason.clone() };
            for error in [in_directory, StartError::Store(reason)] {
                assert_eq!(ServeError::Start(error).exit_code(), expected, "{code}");
            }
        }
    }
}
