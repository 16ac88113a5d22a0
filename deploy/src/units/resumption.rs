//! `kenger app resume`: continues the deployment of a version that has become healthy after its command has ended.
//!
//! Each unit of the version starts this as a transient unit. It does what a repeated `kenger deploy` would do.

use std::fs::File;

use kenger_types::NamespaceName;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::backend::Units;
use super::paused::Paused;
use super::release::Release;
use super::startup::{self, PROBATION};
use super::unit::{STATE_INTERVAL, UnitState};
use super::{Start, deploy, installed, lock};
use crate::driver::registry::Registry;
use crate::driver::{Deployment, Options};
use crate::{CommandError, Result};

pub(super) async fn resume(namespace: &NamespaceName) -> Result<()> {
    match await_health(namespace).await? {
        Some((paused, lock)) => deploy(Start::Resume(&paused), Registry::new(namespace)?, lock).await,
        None => Ok(()),
    }
}

/// Returns `None` if nothing is left to do, as when the command has still been running. Each start of a unit tries again.
async fn await_health(namespace: &NamespaceName) -> Result<Option<(Paused, File)>> {
    let mut held = None;
    loop {
        let Some(paused) = Paused::read(namespace)?.filter(|paused| paused.awaits_health) else {
            return Ok(None);
        };
        let unit = paused.unit();
        let release = Release::load(&unit)?;
        match (unit.state().await?, held.take()) {
            (UnitState::Ready, _) if startup::crashed_worker(&release).await?.is_some() => return Ok(None),
            // Otherwise a worker in a crash loop would keep other commands from taking the lock.
            (UnitState::Ready, _) if has_young_worker(&release).await? => sleep(STATE_INTERVAL).await,
            (UnitState::Ready, Some(lock)) => return Ok(Some((paused, lock))),
            (UnitState::Ready, None) => match lock(namespace) {
                // The record is read again, because the lock's previous owner may have changed it.
                Ok(lock) => held = Some(lock),
                Err(CommandError::Conflict(_)) => sleep(STATE_INTERVAL).await,
                Err(error) => return Err(error),
            },
            (UnitState::Starting(_), _) if unit.has_passed_check().await? => sleep(STATE_INTERVAL).await,
            _ => return Ok(None),
        }
    }
}

async fn has_young_worker(release: &Release) -> Result<bool> {
    for name in release.lifecycle.workers.keys() {
        if release.unit().worker(name).uptime().await?.is_some_and(|uptime| uptime < PROBATION) {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) async fn begin<'a>(
    paused: &Paused,
    registry: &'a Registry,
    interrupt: &CancellationToken,
) -> Result<Deployment<'a, Units<'a>>> {
    let Paused { is_immediate, replace, .. } = *paused;
    let options = Options { is_immediate, is_rollback: false, skips_jobs: true, again: true, replace };
    let release = Release::load(&paused.unit())?;
    Units::deploy(registry, installed::definition(&release, registry)?, release, options, interrupt).await
}
