//! `kenger app set`: deploys the current version's files with other variables, under a new name.

use clap::Args;
use kenger_types::rollout::Rollout;
use kenger_types::{NamespaceName, ServiceVersion};

use super::stopped;
use crate::driver::registry::Registry;
use crate::driver::version;
use crate::process::terminal::{remark, warn};
use crate::units::lifecycle::LifecycleFlags;
use crate::units::paused::Paused;
use crate::units::release::Release;
use crate::units::settings::Settings;
use crate::units::unit::Unit;
use crate::units::variables::VariableFlags;
use crate::units::{DeployCommand, RolloutFlags, Start, cleanup, deploy, installed, turn};
use crate::{CommandError, Result};

/// Precedes the number in a generated version.
const INFIX: &str = "-env";

#[derive(Args)]
pub struct SetCommand {
    /// The namespace of the application
    namespace: NamespaceName,
    /// The variables to set; NAME alone takes the value from this shell
    #[arg(value_name = "NAME[=VALUE]", required_unless_present_any = ["env_file", "unset"])]
    env: Vec<String>,
    #[command(flatten)]
    variables: VariableFlags,
    /// A name for the new version [default: the current one with -env1, -env2 and so on]
    #[arg(long, value_parser = version)]
    version: Option<ServiceVersion>,
    /// Run the command of --before although the files are unchanged, for example for a new database
    #[arg(long)]
    migrate: bool,
    #[command(flatten)]
    lifecycle: LifecycleFlags,
    #[command(flatten)]
    rollout: RolloutFlags,
}

pub(super) async fn release(command: SetCommand) -> Result<()> {
    let SetCommand { namespace, env, variables, version, migrate, lifecycle, mut rollout } = command;
    let registry = Registry::new(&namespace)?;
    let joins = |active: &Rollout| match &version {
        Some(version) => active.to == *version,
        None => split(&active.to).1 > 0 && !Unit::new(&namespace, &active.to).file().exists(),
    };
    let lock = turn::take(&registry, rollout.wait, joins).await?;
    let withdrawn = cleanup::withdraw_pending(&registry).await?;
    rollout.again |= version.as_ref().is_some_and(|version| withdrawn.deployments.contains(version));

    let current = installed::current(&registry).await?;
    if !rollout.replace {
        check_no_slow_canary(&current).await?;
    }
    let definition = installed::definition(&current, &registry)?;
    let names = definition.variable_names();
    if env.is_empty() && !variables.can_change(&names) {
        return Err(CommandError::NotFound(format!(
            "--unset: {namespace} has no such variable, only [{}]",
            names.join(", ")
        )));
    }
    let changes = current.files.changes();
    let skips_before = changes.is_none() && !migrate && !current.is_pending;
    match current.lifecycle.before {
        None if migrate => {
            return Err(CommandError::Usage(format!("--migrate: {namespace} has no --before")));
        }
        Some(_) if skips_before => {
            remark("note: --before does not run for unchanged files, unless you add --migrate");
        }
        _ => {}
    }

    let settings = Settings {
        dir: Some(current.directory.clone()),
        env,
        variables,
        lifecycle,
        keeps_code: true,
        ..Settings::default()
    };
    let is_paused = Paused::displacing(&namespace)?.is_some();
    // The operator may be restoring its data.
    if !rollout.now && is_paused && current.is_stopped {
        return Err(CommandError::Conflict(format!(
            "{namespace} is stopped, and its deployment is paused; add --now to start it with this change"
        )));
    }
    if !rollout.now && !is_paused && stopped::is_stopped(&registry, &current).await? {
        if version.is_some() || !rollout.replay.is_empty() {
            return Err(CommandError::Usage(format!(
                "{namespace} is stopped, so no version is rolled out; omit --version and --replay, or add --now to start it"
            )));
        }
        return stopped::set(&registry, &settings, migrate).await;
    }

    if let Some(changes) = changes {
        warn(&format!("this also releases the files that have changed since {}: {changes}", current.version));
    }
    let version = match version {
        Some(version) => version,
        None if is_paused => unused_version(&registry, &current.version).await?,
        None => next_version(&registry, &current.version, rollout.replace || rollout.now).await?,
    };

    let command = DeployCommand {
        namespace,
        version: Some(version.clone()),
        settings,
        rollout,
        rollback: false,
        force: false,
        skips_before,
    };
    deploy(Start::Version(&command, &version), registry, lock).await
}

/// A further version would stop it, and this one has the old code.
async fn check_no_slow_canary(current: &Release) -> Result<()> {
    match Paused::read(&current.namespace)? {
        Some(paused) if paused.version != current.version && paused.unit().is_running().await? => {
            Err(CommandError::Conflict(format!(
                "{} is still starting, and may be migrating; wait for it, or add --replace to stop it and keep the code of {}",
                paused.version, current.version
            )))
        }
        _ => Ok(()),
    }
}

/// Returns the same name on each machine of a loop.
async fn next_version(
    registry: &Registry,
    current: &ServiceVersion,
    replace: bool,
) -> Result<ServiceVersion> {
    let (base, _) = split(current);
    let rollouts = registry.rollouts().await?;
    let local: Vec<_> =
        Release::all(&registry.namespace)?.into_iter().map(|release| release.version).collect();

    // The command was interrupted, or has run on another machine.
    let begun = match rollouts.iter().find(|rollout| rollout.state.is_active()) {
        Some(active) => {
            let replace = replace || registry.gives_way(active).await?;
            Some(active.to.clone()).filter(|canary| !replace || !local.contains(canary))
        }
        None => registry.stable_version().await?.filter(|stable| stable != current),
    };
    if let Some(begun) = begun.filter(|begun| split(begun).0 == base) {
        if !local.contains(&begun) {
            remark(&format!(
                "note: joining {begun} of another machine. Variables are not copied, so give the same ones here"
            ));
        }
        return Ok(begun);
    }
    unused_version(registry, current).await
}

async fn unused_version(registry: &Registry, current: &ServiceVersion) -> Result<ServiceVersion> {
    let (base, _) = split(current);
    let rollouts = registry.rollouts().await?;
    let local = Release::all(&registry.namespace)?;
    let known = rollouts
        .iter()
        .map(|rollout| &rollout.to)
        .chain(local.iter().map(|release| &release.version))
        .map(split);
    let last = known.filter(|(other, _)| *other == base).map(|(_, number)| u64::from(number)).max();
    let name = format!("{base}{INFIX}{}", last.unwrap_or_default() + 1);
    version(&name)
        .map_err(|error| CommandError::Usage(format!("{error}; name the new version with --version")))
}

fn split(version: &ServiceVersion) -> (&str, u32) {
    let numbered =
        version.as_str().rsplit_once(INFIX).and_then(|(base, number)| Some((base, number.parse().ok()?)));
    numbered.unwrap_or((version.as_str(), 0))
}
