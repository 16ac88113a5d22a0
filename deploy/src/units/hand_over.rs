//! Waits while the workers of older versions finish their jobs, because a new version's cannot be judged before they run.

use kenger_types::api::RolloutSelect;
use kenger_types::rollout::RolloutState;
use tokio::time::{Instant, sleep};

use super::release::Release;
use super::startup::{self, Failure, PROBATION};
use super::unit::STATE_INTERVAL;
use crate::Result;
use crate::driver::registry::Registry;
use crate::process::terminal::remark;

/// For a version that is healthy. See [`startup::probation`].
pub(super) async fn await_and_judge(
    release: &Release,
    registry: &Registry,
    is_last_check: bool,
) -> Result<Option<Failure>> {
    let has_paused = wait(release, registry).await?;
    let failure = startup::probation(release, is_last_check).await;
    if has_paused {
        resume(release, registry).await?;
    }
    failure
}

/// Pauses the version's rollout during a long wait, so that it cannot win meanwhile. Returns true if it has.
async fn wait(release: &Release, registry: &Registry) -> Result<bool> {
    let drain = Release::all(&release.namespace)?.iter().map(|other| other.lifecycle.drain_timeout()).max();
    let started = Instant::now();
    let deadline = started + drain.unwrap_or_default() + PROBATION;

    let mut has_paused = false;
    for name in release.lifecycle.workers.keys() {
        let mut is_announced = false;
        while release.rival_rank(name).is_some_and(|rank| rank < release.rank())
            && Instant::now() < deadline
            && release.unit().is_running().await?
        {
            if started.elapsed() >= PROBATION {
                if !std::mem::replace(&mut is_announced, true) {
                    remark(&format!("  waiting: the previous version's worker {name} finishes its job"));
                }
                has_paused = has_paused || pause(release, registry).await.unwrap_or(false);
            }
            sleep(STATE_INTERVAL).await;
        }
    }
    Ok(has_paused)
}

/// Leaves a pause by an operator or for other machines as it is.
async fn pause(release: &Release, registry: &Registry) -> Result<bool> {
    let active = registry.active_rollout().await?;
    let is_running =
        active.is_some_and(|active| active.to == release.version && active.state != RolloutState::Paused);
    if is_running {
        registry.client.pause_rollout(&select(registry)).await?;
    }
    Ok(is_running)
}

/// The rollout may have ended, as when the worker has crashed.
async fn resume(release: &Release, registry: &Registry) -> Result<()> {
    let active = registry.active_rollout().await?;
    if active.is_some_and(|active| active.to == release.version && active.state == RolloutState::Paused) {
        registry.client.resume_rollout(&select(registry)).await?;
    }
    Ok(())
}

fn select(registry: &Registry) -> RolloutSelect {
    RolloutSelect::new(registry.namespace.clone(), None)
}
