//! `kenger app set` for a stopped application. Nothing can be rolled out, so the current version gets the variables.

use kenger_types::inventory::SettingsDifference;

use crate::driver::machines;
use crate::driver::registry::Registry;
use crate::machine::inventory;
use crate::process::env::unix_seconds;
use crate::process::signals::StopSignals;
use crate::process::terminal::{say, warn};
use crate::units::definition::Definition;
use crate::units::history::History;
use crate::units::release::{Release, Snapshot};
use crate::units::settings::Settings;
use crate::units::{directories, installed, listen_for_interrupt, one_off, repair};
use crate::{CommandError, Result};

/// Returns true after `kenger app stop`. A version also stops when other machines replace it, and must then be able to follow them.
pub(super) async fn is_stopped(registry: &Registry, current: &Release) -> Result<bool> {
    for release in Release::all(&registry.namespace)? {
        if release.unit().is_enabled().await || release.unit().is_running().await? {
            return Ok(false);
        }
    }
    // An operator may have disabled the unit by hand.
    Ok(current.is_stopped || !is_replaced(registry, current).await?)
}

async fn is_replaced(registry: &Registry, release: &Release) -> Result<bool> {
    Ok(registry.stable_version().await?.is_some_and(|stable| stable != release.version))
}

/// Needs the application's lock. A failure changes nothing.
pub(super) async fn set(registry: &Registry, settings: &Settings, migrates: bool) -> Result<()> {
    let namespace = &registry.namespace;
    History::update(registry, History::begin_change).await?;
    repair::pin_links(registry, None).await?;
    let mut release = installed::current(registry).await?;
    if is_replaced(registry, &release).await? {
        return Err(CommandError::Conflict(format!(
            "{namespace} is stopped here, and other machines have replaced {}; once it may start, repeat this command with --now",
            release.version
        )));
    }

    let old = installed::definition(&release, registry)?;
    let mut new = old.clone();
    settings.apply(&mut new)?;
    new.check()?;
    if migrates {
        directories::check(&new).await?;
    }
    new.report_links();
    new.warnings().iter().for_each(|warning| warn(warning));
    release.invocation = new.invocation.clone();
    release.lifecycle = new.lifecycle.clone();

    let _deferred = StopSignals::listen()?;
    let snapshot = Snapshot::take(&new.unit).await?;
    if let Err(error) = install(&new, &release, migrates).await {
        snapshot.restore(&new.unit).await?;
        return Err(error);
    }

    let mut record = new.record();
    let SettingsDifference { removed, changed, added, .. } =
        SettingsDifference::between(&old.settings(), &record.settings);
    record.overrides.extend([removed, changed, added].into_iter().flatten());
    inventory::record(&registry.client, &record).await;
    say(&format!(
        "{namespace} {} stays stopped; `kenger app start {namespace}` will use the new values",
        release.version
    ));
    if let Some(others) = machines::others(&registry.serving_hosts().await?) {
        warn(&format!(
            "{namespace} still runs on {others}. If you set the variables there too, that replaces {}; then start it here by \
             repeating this command with --now",
            release.version
        ));
    }
    Ok(())
}

async fn install(definition: &Definition, release: &Release, migrates: bool) -> Result<()> {
    let since = unix_seconds();
    definition.install().await?;
    release.save()?;
    if migrates && let Some(failure) = one_off::run_before(definition, &listen_for_interrupt()?).await? {
        return Err(failure.to_error(definition, since).await);
    }
    Ok(())
}
