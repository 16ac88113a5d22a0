//! `kenger compose release`: the program behind the script `kenger-release`.
//!
//! The agent registers the containers, and the leader decides the rollout. This command only creates, starts and removes containers.
//! It reads its progress from the engine and the registry, so an interrupted release continues when it is run again.
//!
//! Modules use each other in one direction: [`host`], [`definition`] ← [`service`] ← [`previous`], [`replacement`] ← [`forward`] ←
//! [`rollback`].

mod definition;
mod forward;
mod host;
mod previous;
mod replacement;
mod rollback;
mod service;

use std::time::Duration;

use clap::Args;
use kenger_types::{ServiceVersion, parse};

use super::context::Context;
use super::metadata;
use crate::machine::driver::registry::Registry;
use crate::machine::terminal::warn;
use crate::machine::{CommandError, Result, driver, eventually};
use crate::process::StopSignals;
use forward::RolloutFlags;
use host::Host;
use replacement::{Site, interrupted};
use service::{ComposeFlags, Service};

/// An interrupted command takes a moment to end.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

const EXIT_CODES: &str = "\
Exit codes: 0 the version serves, or its rollout waits for other machines · 76 it did not start,
or was rolled back · 75 its rollout continues, but is blocked or no longer watched · 64 invalid
command line or service · 73 not possible now
";

#[derive(Args)]
#[command(override_usage = "kenger-release SERVICE [OPTIONS]", after_help = EXIT_CODES)]
pub(crate) struct ReleaseCommand {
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
    /// Time for the new containers to become ready
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse::seconds)]
    start_timeout: u32,
    /// Time for the losing containers to finish their requests
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse::seconds)]
    drain_timeout: u32,
    #[command(flatten)]
    compose: ComposeFlags,
    #[command(flatten)]
    context: Context,
}

pub(super) async fn run(command: &ReleaseCommand) -> Result<()> {
    let mut stop = StopSignals::listen()?;
    let host = Host::connect();
    tokio::select! {
        biased;
        () = stop.next() => Err(interrupted()),
        () = host.closed.cancelled() => Err(interrupted()),
        result = Box::pin(release(command, &host)) => result,
    }
}

async fn release(command: &ReleaseCommand, host: &Host) -> Result<()> {
    let context = &command.context;
    let service = Service::read(host, &command.compose, &command.service).await?;
    let namespace = service.labels.namespace.clone();
    let _lock =
        eventually(LOCK_TIMEOUT, async || context.layout().lock(&format!("release of {namespace}"))).await?;
    let name = format!("{}.{}", service.project, service.name);
    let mut record = context.record(&format!("previous.{name}"))?;
    // `kenger-release shop || kenger-release shop --rollback` must not undo the last good release.
    let mut failed = context.record(&format!("failed.{name}"))?;

    let mut registry = Registry::with_client(context.client()?, namespace);
    registry.names_machine =
        |node| node.metadata.get(metadata::AGENT).is_some() && node.host.address().is_some();
    let site = Site {
        service,
        registry: if command.rollback { registry.for_rollback()? } else { registry },
        start_timeout: Duration::from_secs(command.start_timeout.into()),
        drain_timeout: Duration::from_secs(command.drain_timeout.into()),
    };

    let result = match command.rollback {
        false => forward::release(&site, &command.rollout, &mut record, &mut failed).await,
        true => {
            rollback::roll_back(&site, command.version.as_ref(), record.get().as_ref(), &mut failed).await
        }
    };
    if result.is_err() {
        // The release's error is the one to report, and the next command tries this again.
        let _ = site.service.remove_unstarted().await;
    }
    if !command.rollback && matches!(result, Err(CommandError::RolloutFailed(_))) {
        warn(
            "the Compose file still names this version; undo your edit, or `docker compose up` starts it without a rollout",
        );
    }
    result
}
