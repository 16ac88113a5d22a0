//! Finds the version that this machine runs, and its definition.

use std::time::Duration;

use kenger_types::NamespaceName;

use super::definition::Definition;
use super::environment;
use super::paused::Paused;
use super::release::Release;
use crate::driver::OnFailure;
use crate::driver::registry::Registry;
use crate::machine::inventory;
use crate::{CommandError, Result};

/// How long a command waits for the registry if it also works without it.
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the version whose [paused](Paused) deployment has stopped the old one, or the stable version if this machine has it.
/// Otherwise the last good one that starts at boot, or any such, or the latest.
pub(super) async fn find_current(registry: &Registry) -> Result<Option<Release>> {
    if let Some(paused) = Paused::displacing(&registry.namespace)? {
        return Release::load(&paused.unit()).map(Some);
    }

    let mut releases = Release::all(&registry.namespace)?;
    if let Ok(Ok(Some(stable))) = tokio::time::timeout(LOOKUP_TIMEOUT, registry.stable_version()).await
        && let Some(index) = releases.iter().position(|release| release.version == stable)
    {
        return Ok(Some(releases.swap_remove(index)));
    }

    let mut current = 0;
    for (age, release) in releases.iter().enumerate() {
        if release.unit().is_enabled().await {
            current = age;
            if release.outcome.is_good() {
                break;
            }
        }
    }
    Ok(releases.into_iter().nth(current))
}

pub(super) async fn current(registry: &Registry) -> Result<Release> {
    find_current(registry).await?.ok_or_else(|| not_deployed(&registry.namespace))
}

/// `--on-failure` belongs to the application, so every version has the latest value, whichever of them is left running.
pub(super) async fn declare_on_failure(registry: &Registry, action: Option<OnFailure>) -> Result<()> {
    for mut release in Release::all(&registry.namespace)? {
        if release.lifecycle.on_failure == action {
            continue;
        }
        release.lifecycle.on_failure = action;
        release.save()?;

        if let Ok(definition) = definition(&release, registry)
            && release.unit().is_enabled().await
        {
            inventory::record(&registry.client, &definition.record()).await;
        }
    }
    Ok(())
}

pub(super) fn not_deployed(namespace: &NamespaceName) -> CommandError {
    CommandError::NotFound(format!("{namespace} is not deployed on this machine; see `kenger app list`"))
}

pub(super) fn definition(release: &Release, registry: &Registry) -> Result<Definition> {
    let unit = release.unit();
    if release.lacks_command() {
        return Err(CommandError::Other(format!(
            "cannot find the command in {}; deploy it with `-- PROGRAM`",
            unit.file().display()
        )));
    }

    let variables = environment::read_installed(&unit.environment_file())?;
    Ok(Definition {
        unit,
        directory: release.directory.clone(),
        invocation: release.invocation.clone(),
        variables: environment::merge(variables),
        endpoints: registry.endpoints(),
        lifecycle: release.lifecycle.clone(),
    })
}
