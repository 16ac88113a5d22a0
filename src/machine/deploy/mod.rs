//! `kenger deploy`: starts a version of an application as a systemd unit, and watches its rollout.
//!
//! This command supervises nothing. The leader decides the rollout, `kenger run` stops a version that has lost, and the unit enables
//! itself once it serves and disables itself once it has lost. So after [`begin`], the outcome does not depend on this process.
//!
//! Modules use each other in one direction: [`environment`], [`files`], [`names`], [`resolve`] ← [`unit`](mod@unit) ← [`definition`] ←
//! [`release`], [`registry`] ← [`cleanup`] ← [`follow`] ← [`rollback`].

mod cleanup;
mod definition;
mod environment;
mod files;
mod follow;
mod names;
mod registry;
mod release;
mod resolve;
mod rollback;
mod unit;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kenger_types::{HealthPath, NamespaceName, ServiceVersion, parse};

use crate::machine::layout::Layout;
use crate::machine::terminal::{say, warn};
use crate::machine::{self, CommandError, Result, systemd};
use crate::process::StopSignals;
use definition::Definition;
use environment::Variable;
use files::Files;
use follow::{Deployment, Options, Start};
use registry::{Registry, RolloutChoice};
use release::{Release, Snapshot};
use unit::Unit;

#[derive(Args)]
#[command(
    override_usage = "kenger deploy NAMESPACE --version VERSION [OPTIONS] -- PROGRAM [ARGUMENT]...\n       \
                            kenger deploy NAMESPACE --rollback"
)]
pub(crate) struct DeployCommand {
    /// The namespace of the application
    namespace: NamespaceName,
    /// A name for this version, such as v2 or a commit id
    #[arg(long, required_unless_present = "rollback", value_parser = version)]
    version: Option<ServiceVersion>,
    /// Directory in which the program runs [default: the current one]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Set a variable; NAME alone takes the value from this shell. The flag can be repeated
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Set the variables in a file of NAME=VALUE lines. The flag can be repeated
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Run the program as this user [default: a new user for the namespace]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Path of the health check [default: /, unless the namespace has another one]
    #[arg(long, value_name = "PATH")]
    health_path: Option<HealthPath>,
    /// Timeout for the program to pass its health check
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = start_timeout)]
    start_timeout: Duration,
    /// Give the version all requests once it passes its health check, without a canary phase
    #[arg(long)]
    now: bool,
    /// Deploy a version that was rolled back or replaced before
    #[arg(long)]
    again: bool,
    /// Abort the rollout of another version, if there is one
    #[arg(long)]
    replace: bool,
    /// Roll back to the previous version now, or to --version. During a rollout, abort it
    #[arg(long, conflicts_with_all = ["program", "dir", "env", "env_file", "user", "health_path"])]
    rollback: bool,
    /// Roll back even if the files of the previous version have changed
    #[arg(long, requires = "rollback", conflicts_with = "program")]
    force: bool,
    /// The program and its arguments. It must listen on the port in the variable PORT
    #[arg(value_name = "PROGRAM", last = true, required_unless_present = "rollback")]
    program: Vec<OsString>,
}

impl DeployCommand {
    fn options(&self) -> Options {
        Options {
            is_immediate: self.now || self.rollback,
            again: self.again,
            start_timeout: self.start_timeout,
        }
    }
}

fn version(text: &str) -> Result<ServiceVersion, String> {
    match parse::trim(text) {
        "" | "*" | "(none)" => Err("must name one version".to_owned()),
        text => Ok(text.parse()?),
    }
}

fn start_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse::duration(text)?;
    let is_valid = (Duration::from_secs(1)..=Duration::from_secs(3_600)).contains(&timeout);
    if is_valid { Ok(timeout) } else { Err("must be from 1s to 1h".to_owned()) }
}

pub(crate) fn run(command: &DeployCommand) -> ExitCode {
    machine::block_on(deploy(command))
}

async fn deploy(command: &DeployCommand) -> Result<()> {
    systemd::require(
        "start the program with `kenger run --port auto --exit-when-lost` under your supervisor",
    )?;
    let registry = Registry::new(Layout::System.admin()?, command.namespace.clone());
    let lock = Layout::System.lock(&format!("deploy of {}", command.namespace))?;
    let mut stop = StopSignals::listen()?;

    let deployment = match &command.version {
        Some(version) if !command.rollback => {
            let (definition, release) = tokio::select! {
                biased;
                () = stop.next() => return Err(CommandError::Declined),
                prepared = prepare(command, &registry, version) => prepared?,
            };
            begin(command, &registry, &definition, release).await?
        }
        _ => match rollback::begin(command, &registry).await? {
            Some(deployment) => deployment,
            None => return Ok(()),
        },
    };

    // Only this process would end a rollout whose version never registers, or complete a switch. Either takes at most the start
    // timeout and some seconds, so a stop signal waits.
    if command.options().is_immediate {
        return deployment.follow(&registry).await;
    }
    if deployment.rollout.is_some() && deployment.start.is_new() {
        deployment.until_ready(&registry).await?;
    }

    drop(lock);
    tokio::select! {
        outcome = deployment.follow(&registry) => outcome,
        () = stop.next() => Err(deployment.detached()),
    }
}

/// Checks the command line, and changes nothing.
async fn prepare(
    command: &DeployCommand,
    registry: &Registry,
    version: &ServiceVersion,
) -> Result<(Definition, Release)> {
    let directory = resolve::directory(command.dir.as_deref())?;
    let mut arguments = command.program.clone();
    let program = resolve::find_program(&arguments.remove(0), &directory)?;

    let mut variables = Vec::new();
    for file in &command.env_file {
        variables.extend(environment::read(file)?);
    }
    for flag in &command.env {
        variables.push(Variable::from_flag(flag)?);
    }

    let loader_variables = variables.extract_if(.., |variable| variable.affects_loader()).collect();

    let files = Files::read(&directory, &program);
    let definition = Definition {
        unit: Unit::new(&command.namespace, version),
        user: command.user.as_deref().map(resolve::unprivileged_user).transpose()?,
        endpoints: registry.endpoints(),
        health_path: match &command.health_path {
            Some(path) => Some(path.clone()),
            None => registry.default_health_path().await?,
        },
        start_timeout: command.start_timeout,
        directory,
        program,
        arguments,
        variables,
        loader_variables,
    };
    let release = Release::new(&definition, files);
    Ok((definition, release))
}

/// Installs and starts the unit. Stop signals wait until then.
async fn begin(
    command: &DeployCommand,
    registry: &Registry,
    definition: &Definition,
    mut release: Release,
) -> Result<Deployment> {
    let unit = &definition.unit;
    let start = if unit.is_running_after_drain().await? {
        release = check_unchanged(definition, &release)?;
        Start::Installed
    } else {
        if !command.now {
            check_user(&release).await?;
        }
        Start::New(Snapshot::take(unit)?)
    };

    let is_automatic = registry.prepare().await?;
    let hosts = registry.serving_hosts().await?;
    let rollout = match command.now {
        true => registry.begin_switch(&release.version).await?,
        false => {
            let choice = RolloutChoice { again: command.again, replace: command.replace, is_automatic };
            registry.begin_rollout(&release.version, choice).await?
        }
    };
    let deployment = Deployment::new(release, start, rollout, command.options(), hosts);

    let Release { namespace, version, .. } = &deployment.release;
    if !deployment.start.is_new() {
        say(&format!("{namespace} {version} runs already, as {unit}"));
        return Ok(deployment);
    }

    definition.warnings().iter().for_each(|warning| warn(warning));
    say(&format!("starting {namespace} {version} as {unit}"));
    let started = async {
        definition.install().await?;
        deployment.release.save()?;
        unit.start().await
    };
    if let Err(error) = started.await {
        deployment.withdraw(registry).await?;
        return Err(error);
    }
    Ok(deployment)
}

/// systemd gives the shared state directory to the user of the unit that starts, which would lock the running version out.
async fn check_user(new: &Release) -> Result<()> {
    for Release { version, user, namespace, .. } in Release::all(&new.namespace)? {
        if user != new.user && Unit::new(&namespace, &version).is_running().await? {
            return Err(CommandError::Conflict(format!(
                "{version} runs as {user}, and would lose its state directory to {}; add `--user {user}`, or change the \
                 user with --now",
                new.user
            )));
        }
    }
    Ok(())
}

/// Returns the release that runs under this version. A repeated command follows it, but must not pass for a new deployment.
fn check_unchanged(definition: &Definition, new: &Release) -> Result<Release> {
    let running = Release::load(&definition.unit)?;
    let difference = match running.files.changes() {
        _ if !definition.is_installed()? => "another command, directory or environment".to_owned(),
        Some(changes) => format!("files that have changed since: {changes}"),
        None => return Ok(running),
    };
    Err(CommandError::Conflict(format!(
        "{} runs already, with {difference}; choose a new --version",
        new.version
    )))
}
