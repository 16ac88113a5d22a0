//! `kenger deploy`: starts a version of an application as a systemd unit, and watches its rollout.
//!
//! This command supervises nothing. The leader decides the rollout, `kenger run` stops a version that has lost, and the unit enables
//! itself once it serves and disables itself once it has lost. Wherever the outcome depends on this process, stop signals wait.
//! A failure after the old version was stopped leaves the deployment [`paused`].
//!
//! Modules use each other in one direction: [`files`], [`lifecycle`], [`links`], [`names`], [`python`] ← [`environment`], [`resolve`],
//! [`unit`](mod@unit) ← [`env_files`], [`program`], [`recovery`] ← [`definition`] ← [`account`], [`diagnosis`],
//! [`directories`], [`pinning`], [`release`], [`variables`] ← [`paused`] ← [`attempt`], [`copied_environments`], [`history`],
//! [`link_warnings`], [`template`] ← [`interpreters`] ← [`cleanup`], [`installed`], [`startup`] ← [`hand_over`], [`pausing`], [`turn`] ←
//! [`one_off`], [`repair`], [`settings`] ← [`backend`] ← [`resumption`], [`rollback`] ← [`app`].
//! The [`driver`] has the sequence of a deployment, and [`backend`] is its back end.

mod account;
pub mod app;
mod attempt;
mod backend;
mod cleanup;
mod copied_environments;
mod definition;
mod diagnosis;
mod directories;
mod env_files;
mod environment;
mod files;
mod hand_over;
mod history;
mod installed;
mod interpreters;
mod lifecycle;
mod link_warnings;
mod links;
mod names;
mod one_off;
mod paused;
mod pausing;
mod pinning;
mod program;
mod python;
pub mod recovery;
mod release;
pub mod repair;
mod resolve;
mod resumption;
mod rollback;
mod settings;
mod startup;
mod template;
#[cfg(test)]
mod tests;
mod turn;
mod unit;
mod variables;

use std::fs::File;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kenger_types::policy::ReplayPattern;
use kenger_types::rollout::Rollout;
use kenger_types::{NamespaceName, ServiceVersion, parse};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::driver::registry::Registry;
use crate::driver::{self, Backend, Options, conflict};
use crate::machine::systemd;
use crate::process::signals::StopSignals;
use crate::process::terminal::{remark, say, warn};
use crate::{CommandError, Result, block_on};
use attempt::Attempt;
use backend::Units;
use definition::Definition;
use files::Files;
use history::History;
use paused::Paused;
use release::{Outcome, Release};
use settings::Settings;
use turn::lock;
use unit::{Unit, UnitState};

/// The working directories of earlier versions, one per line. `kenger files` reads it.
pub const EARLIER_VARIABLE: &str = "KENGER_EARLIER_DIRECTORIES";

#[derive(Args)]
#[command(
    override_usage = "kenger deploy NAMESPACE --version VERSION [OPTIONS] [-- PROGRAM [ARGUMENT]...]\n       \
                            kenger deploy NAMESPACE --rollback"
)]
pub struct DeployCommand {
    /// The namespace of the application
    namespace: NamespaceName,
    /// A name for this version, such as v2 or a commit id
    #[arg(long, required_unless_present = "rollback", value_parser = driver::version)]
    version: Option<ServiceVersion>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    rollout: RolloutFlags,
    /// Roll back to the previous version now, or to --version. During a rollout, abort it
    #[arg(long, conflicts_with_all = ["program", "dir", "env", "env_file", "expand_env", "assets_from", "unset", "user", "health_path", "before", "worker", "wait", "replay"])]
    rollback: bool,
    /// Roll back even if the files of the previous version have changed
    #[arg(long, requires = "rollback", conflicts_with = "program")]
    force: bool,
    /// See [`Options::skips_jobs`].
    #[arg(skip)]
    skips_before: bool,
}

/// An alias, so that clap takes the list for one value.
type ReplayList = Vec<ReplayPattern>;

#[derive(Args, Default)]
struct RolloutFlags {
    /// Give the version all requests once it passes its health check, without a canary phase
    #[arg(long)]
    now: bool,
    /// Deploy a version that was rolled back or replaced before
    #[arg(long)]
    again: bool,
    /// Abort the rollout of another version, if there is one
    #[arg(long)]
    replace: bool,
    /// Wait until earlier deployments and their rollouts have ended, for at most this time [default: 1h]
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "1h", value_parser = parse::duration, conflicts_with = "replace")]
    wait: Option<Duration>,
    /// From now on, remember the GETs of visitors that match, as in '/posts/*', and let checks replay them; or all, or none
    #[arg(long, value_name = "PATTERN,…", value_parser = ReplayPattern::parse_list)]
    replay: Vec<ReplayList>,
}

pub fn run(command: &DeployCommand) -> ExitCode {
    block_on(async {
        systemd::require(
            "start the program with `kenger run --port auto --exit-when-lost` under your supervisor",
        )?;
        repair::repair_units().await;
        command.execute().await
    })
}

impl DeployCommand {
    fn rollback(namespace: NamespaceName, version: Option<ServiceVersion>, force: bool) -> Self {
        let settings = Settings::default();
        let rollout = RolloutFlags::default();
        Self { namespace, version, settings, rollout, rollback: true, force, skips_before: false }
    }

    /// Waits for the command's turn, and runs it.
    async fn execute(&self) -> Result<()> {
        let registry = Registry::new(&self.namespace)?;
        let lock = match &self.version {
            Some(version) if !self.rollback => {
                // A link may be switched while the command waits. An error is reported with the other settings.
                let _ = self.settings.location();
                let joins = |active: &Rollout| [&active.from, &active.to].contains(&version);
                turn::take(&registry, self.rollout.wait, joins).await?
            }
            target => match turn::for_rollback(&registry, target.is_some()).await? {
                Some(lock) => lock,
                None => return Ok(()),
            },
        };
        let start = match &self.version {
            Some(version) if !self.rollback => Start::Version(self, version),
            _ => Start::Rollback(self),
        };
        Box::pin(deploy(start, registry, lock)).await
    }
}

/// What a deployment begins with.
#[derive(Clone, Copy)]
enum Start<'a> {
    Version(&'a DeployCommand, &'a ServiceVersion),
    Rollback(&'a DeployCommand),
    Resume(&'a Paused),
}

/// Returns a token that Ctrl-C cancels. Unlike a lost terminal, that withdraws a version that has not started yet.
fn listen_for_interrupt() -> Result<CancellationToken> {
    let mut signals = signal(SignalKind::interrupt())?;
    let interrupt = CancellationToken::new();
    let sender = interrupt.clone();
    tokio::spawn(async move {
        signals.recv().await;
        remark("interrupted: this command ends as soon as that is safe");
        sender.cancel();
    });
    Ok(interrupt)
}

async fn deploy(start: Start<'_>, registry: Registry, lock: File) -> Result<()> {
    let is_rollback = matches!(start, Start::Rollback(_));
    let registry = if is_rollback { registry.for_rollback()? } else { registry };
    let mut lock = Some(lock);
    let result = Box::pin(start_and_follow(start, &registry, &mut lock)).await;
    if lock.is_some() {
        // If this fails, as during a shutdown, the next command repeats it.
        let _ = Attempt::settle_all(&registry, false).await;
        if !matches!(result, Err(CommandError::Unavailable(_) | CommandError::Registry(_))) {
            pausing::retract_if_ended(&registry).await;
        }
    }
    if !is_rollback && matches!(result, Err(CommandError::RolloutFailed(_) | CommandError::Usage(_))) {
        // The deployment's error is the one to report.
        let _ = History::update(&registry, History::record_failure).await;
    }
    result
}

/// Releases the lock once the outcome no longer depends on this process.
async fn start_and_follow(start: Start<'_>, registry: &Registry, lock: &mut Option<File>) -> Result<()> {
    let mut stop = StopSignals::listen()?;
    let interrupt = listen_for_interrupt()?;

    let mut deployment = match start {
        Start::Version(command, version) => {
            let (definition, release, options) = tokio::select! {
                biased;
                () = stop.next() => return Err(CommandError::Declined),
                prepared = prepare(command, registry, version) => prepared?,
            };
            if !command.rollout.replay.is_empty() {
                registry.set_replay(&command.rollout.replay.concat()).await?;
            }
            Units::deploy(registry, definition, release, options, &interrupt).await?
        }
        Start::Resume(paused) => resumption::begin(paused, registry, &interrupt).await?,
        Start::Rollback(command) => match rollback::begin(command, registry, &interrupt).await? {
            Some(deployment) => deployment,
            None => return Ok(()),
        },
    };

    let mut stage = None;
    if deployment.needs_this_process() || deployment.backend.needs_this_process()? {
        let established = deployment.establish().await?;
        if deployment.options.is_immediate {
            return deployment.conclude(established).await;
        }
        stage = Some(established);
    }

    deployment.backend.hand_over().await?;
    *lock = None;
    let follow = async {
        let stage = match stage {
            Some(stage) => stage,
            None => deployment.establish().await?,
        };
        deployment.conclude(stage).await
    };
    tokio::select! {
        outcome = follow => outcome,
        () = stop.next() => Err(deployment.backend.detached()),
    }
}

/// Checks the command line, and starts nothing. With `--replace`, it stops a stalled version of the same name.
async fn prepare(
    command: &DeployCommand,
    registry: &Registry,
    version: &ServiceVersion,
) -> Result<(Definition, Release, Options)> {
    let withdrawn = cleanup::withdraw_pending(registry).await?;
    let history = History::update(registry, History::begin_change).await?;
    repair::pin_links(registry, Some(&command.settings.location()?.directory)).await?;
    let unit = Unit::new(&command.namespace, version);
    let is_running = unit.is_running_after_drain().await?;
    let previous =
        if is_running { Some(Release::load(&unit)?) } else { installed::find_current(registry).await? };
    let definition = command.settings.resolve(unit, previous.as_ref(), registry).await?;

    let RolloutFlags { now, again, replace, .. } = command.rollout;
    let again = again || withdrawn.deployments.contains(version);
    let paused = Paused::read(&command.namespace)?;
    let own_pause = paused.as_ref().filter(|paused| paused.version == *version);
    let again = again || own_pause.is_some();
    let active = if paused.is_some() { registry.active_rollout().await? } else { None };
    let is_abandoned =
        active.zip(paused.as_ref()).is_some_and(|(active, paused)| active.to == paused.version);
    let replace = conflict::may_replace(registry, replace || (is_abandoned && own_pause.is_none())).await?;
    // It has no rollout yet, which would reject this deployment.
    if let Some(other) = history.releases.first().filter(|other| other.version != *version)
        && other.outcome == Outcome::Undecided
        && !(now || replace)
        && matches!(other.unit().state().await?, UnitState::Starting(_))
        && !pausing::is_stalled(other).await?
    {
        let problem = format!("{} is still starting; add --wait, or --replace", other.version);
        return Err(CommandError::Conflict(problem));
    }

    let is_comparable = definition.has_port() && previous.as_ref().is_none_or(Release::has_port);
    let is_immediate = now
        || !is_comparable
        || own_pause.is_some_and(|paused| paused.is_immediate)
        || definition.lifecycle.stop_first
        || (previous.is_none() && registry.is_abandoned().await?);
    let options =
        Options { is_immediate, is_rollback: false, skips_jobs: command.skips_before, again, replace };
    if let Some(running) = previous.filter(|_| is_running) {
        let is_stalled = pausing::is_stalled(&running).await?;
        if !is_stalled && !pausing::awaits_restart_of_worker(&running).await? {
            check_unchanged(&definition, &running, registry).await?;
            return Ok((definition, running, options));
        }
        if is_stalled && !command.rollout.replace && !pausing::awaits_restart(&running.unit()).await? {
            check_stalled(&definition, &running, registry)?;
            return Ok((definition, running, options));
        }
        say(&format!("stopping {version}, which has not started, to deploy it anew"));
        running.unit().stop().await?;
    }

    let mut files = Files::read(&definition.directory, definition.invocation.program.as_deref());
    definition.invocation.env_files.paths().for_each(|path| files.exclude(path));
    let release = Release::new(&definition, files, history.next_time_ms());
    if !is_immediate {
        check_user(&release, registry).await?;
    }
    Ok((definition, release, options))
}

/// systemd gives the shared state directory to the user of the unit that starts, which would lock the running version out.
async fn check_user(new: &Release, registry: &Registry) -> Result<()> {
    for Release { version, user, namespace, .. } in Release::all(&new.namespace)? {
        if user != new.user
            && Unit::new(&namespace, &version).is_running().await?
            && !registry.serves_assets(&version).await?
        {
            return Err(CommandError::Conflict(format!(
                "{version} runs as {user}, and would lose its state directory to {}; add `--user {user}`, or change the \
                 user with --now",
                new.user
            )));
        }
    }
    Ok(())
}

/// A repeated command waits for a version that may be migrating. That may have rewritten its own files, as Rails does its schema.
fn check_stalled(definition: &Definition, running: &Release, registry: &Registry) -> Result<()> {
    let version = &running.version;
    if !definition.runs_the_same_as(&installed::definition(running, registry)?) {
        return Err(CommandError::Conflict(format!(
            "{version} is still starting, with another command, directory or environment, and may be migrating; to stop it and \
             deploy it anew, add --replace"
        )));
    }
    if let Some(changes) = running.files.changes() {
        warn(&format!(
            "the files of {version} have changed since its start: {changes}; to restart it with them, add --replace"
        ));
    }
    Ok(())
}

/// A repeated command follows the running version, but must not pass for a new deployment.
async fn check_unchanged(definition: &Definition, running: &Release, registry: &Registry) -> Result<()> {
    let is_same = definition.runs_the_same_as(&installed::definition(running, registry)?);
    let difference = match running.files.changes() {
        _ if !is_same => "another command, directory or environment".to_owned(),
        Some(changes) => format!("files that have changed since: {changes}"),
        None => return Ok(()),
    };
    let remedy = match registry.active_rollout().await? {
        Some(active) if active.to == running.version => {
            "wait for its rollout, or start another version with --replace"
        }
        _ => "choose a new --version",
    };
    Err(CommandError::Conflict(format!("{} runs already, with {difference}; {remedy}", running.version)))
}
