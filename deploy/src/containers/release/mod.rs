//! `kenger compose release`: the program behind the script `kenger-release`.
//!
//! [`forward`] and [`rollback`] make a plan, and the [`driver`] carries it out. The agent registers the containers, and the leader decides
//! the rollout. The command reads its progress from the engine, the registry and its records, so an interrupted release continues when it
//! is run again.
//!
//! Each folder uses only those below it:
//!
//! | folder | question |
//! |---|---|
//! | [`backend`] | in which steps are the containers replaced, and put back? |
//! | [`plan`] | may the versions overlap, and may the release begin? |
//! | [`judging`] | has the new version failed, and what becomes of it then? |
//! | [`parts`] | which other services change with it, and which run before it? |
//! | [`records`] | what must be remembered to go back? |
//! | [`traffic`] | how do requests wait, and leave a container? |
//! | [`project`] | what does the Compose file say, and which containers has a service? |
//! | [`docker`] | how does this command reach Compose and the engine? |

mod backend;
mod docker;
mod flags;
mod forward;
mod judging;
mod parts;
mod plan;
mod project;
mod records;
mod rollback;
mod traffic;

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kenger_types::{ServiceVersion, parse};

use super::context::Context;
use crate::driver::registry::Registry;
use crate::process::signals::StopSignals;
use crate::process::terminal::warn;
use crate::{CommandError, Result, block_on, driver};
use backend::interrupted;
use docker::host::Host;
use flags::{ComposeFlags, RolloutFlags};
use project::service::Service;
use records::Records;
pub use records::archive::filter_archive;
use traffic::holds::Holds;
use traffic::site::Site;

/// After the script was killed, time to give the requests back to containers that it has not stopped.
const UNDRAIN_TIME: Duration = Duration::from_secs(1);

const EXIT_CODES: &str = "\
Exit codes: 0 the version serves, or its rollout waits for other machines · 76 it did not start,
or was rolled back · 75 undecided: interrupted, blocked, or failing where data may have changed ·
64 invalid command line or service · 73 not possible now
";

#[derive(Args)]
#[command(override_usage = "kenger-release SERVICE [OPTIONS]", after_help = EXIT_CODES)]
pub struct ReleaseCommand {
    /// A labelled service of the Compose project in the current directory
    service: String,
    #[command(flatten)]
    rollout: RolloutFlags,
    /// Return to the version before the last release now. During a rollout, abort it
    #[arg(long, conflicts_with_all = ["now", "again", "replace"])]
    rollback: bool,
    /// Confirm the version to roll back to
    #[arg(long, requires = "rollback", conflicts_with_all = ["now", "again", "replace"], value_parser = driver::version)]
    version: Option<ServiceVersion>,
    /// Time for the new containers to become ready [default: what their health check allows, at least 60s]
    #[arg(long, value_name = "TIME", value_parser = parse::seconds)]
    start_timeout: Option<u32>,
    /// Time for the losing containers to finish their requests [default: 5m; when stopping first, their stop_grace_period, at least 10s, but 2s for streams]
    #[arg(long, value_name = "TIME", value_parser = parse::seconds)]
    drain_timeout: Option<u32>,
    #[arg(long, env = "KENGER_SCRIPT_VERSION", default_value = "1", hide = true)]
    script_version: u32,
    #[command(flatten)]
    compose: ComposeFlags,
    #[command(flatten)]
    context: Context,
}

pub fn run(command: &ReleaseCommand) -> ExitCode {
    block_on(release_until_interrupted(command))
}

async fn release_until_interrupted(command: &ReleaseCommand) -> Result<()> {
    let mut stop = StopSignals::listen()?;
    let host = Host::connect(command.script_version);
    let signalled = async {
        stop.next().await;
        if host.is_deferring() {
            std::future::pending::<()>().await;
        }
    };
    let abandoned = async {
        host.closed.cancelled().await;
        if host.is_deferring() {
            tokio::time::sleep(UNDRAIN_TIME).await;
        }
    };

    let mut holds = None;
    let result = tokio::select! {
        biased;
        () = signalled => Err(interrupted()),
        () = abandoned => Err(interrupted()),
        result = Box::pin(release(command, &host, &mut holds)) => result,
    };
    if let Some(holds) = holds {
        holds.restore().await;
    }
    result
}

/// `holds` outlasts an interruption.
async fn release<'a>(command: &'a ReleaseCommand, host: &Host, holds: &mut Option<Holds<'a>>) -> Result<()> {
    let context = &command.context;
    let mut service = Service::read(host, &command.compose, &command.service).await?;
    let labels = service.labels()?;
    let holds = holds.insert(Holds::lock(context, labels.namespace.clone()).await?);
    let mut records = Records::open(context, &service)?;
    service.include(&records.companions()).await;

    let registry = Registry::with_client(context.client()?, labels.namespace.clone());
    let site = Site {
        service,
        labels,
        holds,
        registry: if command.rollback { registry.for_rollback()? } else { registry },
        start_timeout: command.start_timeout.map(u64::from).map(Duration::from_secs),
        drain_timeout: command.drain_timeout.map(u64::from).map(Duration::from_secs),
    };

    let result = match command.rollback {
        false => forward::release(&site, &command.rollout, &mut records).await,
        true => rollback::roll_back(&site, command.version.as_ref(), &mut records).await,
    };
    if result.is_err() {
        // The release's error is the one to report, and the next command tries this again.
        let _ = site.service.remove_unstarted().await;
    }
    if let Err(error) = records.remove_unused_images(&site.service).await {
        warn(&format!("cannot remove a saved image: {}", error.describe().0));
    }
    if !command.rollback && matches!(result, Err(CommandError::RolloutFailed(_))) {
        warn(&format!(
            "the Compose file still names this version; {}, or `docker compose up` starts it without a rollout",
            site.service.undo_advice()
        ));
    }
    result
}
