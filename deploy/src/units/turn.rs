//! Lets the commands that change an application take turns.

use std::fs::{self, File};
use std::time::Duration;

use kenger_types::NamespaceName;
use kenger_types::rollout::Rollout;
use tokio::time::{Instant, sleep, timeout};

use super::attempt::Attempt;
use super::cleanup::withdraw_pending;
use super::history::History;
use super::paused::Paused;
use super::release::{Outcome, Release};
use super::startup;
use super::unit::files_in;
use crate::driver::registry::Registry;
use crate::machine::layout::{Layout, failed};
use crate::process::terminal::say;
use crate::{CommandError, Result, eventually};

/// Has a file for each waiting command, which that keeps locked.
const QUEUE_DIRECTORY: &str = "/run/kenger-deploy";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A good rollout may be blocked briefly, as while it waits for requests.
const BLOCKED_PATIENCE: Duration = Duration::from_secs(60);
/// Longer than a usual `--before` and the longest start.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(3 * 3_600);

/// Keeps other commands from changing an application until the file is dropped.
pub(super) fn lock(namespace: &NamespaceName) -> Result<File> {
    Layout::System.lock(&format!("deploy of {namespace}"))
}

/// A rollback waits only for the lock, ahead of the queue. Returns `None` if the deployment that it was meant for fails meanwhile.
pub(super) async fn for_rollback(registry: &Registry, has_target: bool) -> Result<Option<File>> {
    let namespace = &registry.namespace;
    match lock(namespace) {
        Err(CommandError::Conflict(problem)) => say(&format!("waiting, because {problem}")),
        locked => return locked.map(Some),
    }

    let latest = Release::all(namespace)?.into_iter().next().filter(|_| !has_target);
    let lock = eventually(ROLLBACK_TIMEOUT, async || lock(namespace)).await?;
    if let Some(failed) = latest.filter(|latest| !latest.unit().file().exists()) {
        say(&format!("{} has failed, and is rolled back already", failed.version));
        return Ok(None);
    }
    Ok(Some(lock))
}

/// With a `limit`, waits for earlier commands and their rollouts. `joins` recognizes the command's own rollout.
pub(super) async fn take(
    registry: &Registry,
    limit: Option<Duration>,
    joins: impl Fn(&Rollout) -> bool,
) -> Result<File> {
    let namespace = &registry.namespace;
    let Some(limit) = limit else { return lock(namespace) };

    // A rejected token fails here, instead of at the timeout.
    registry.read().await?;
    let prefix = format!("{namespace}@");
    fs::create_dir_all(QUEUE_DIRECTORY).map_err(failed(QUEUE_DIRECTORY.as_ref()))?;
    let earlier: Vec<_> = files_in(QUEUE_DIRECTORY, &prefix).flat_map(File::open).collect();
    let ticket = tempfile::NamedTempFile::with_prefix_in(prefix, QUEUE_DIRECTORY)?;
    ticket.as_file().lock()?;

    let waiting = async {
        let mut is_announced = false;
        let mut unblocked_at = Instant::now();
        loop {
            // Looking first leaves the lock free for other commands. An election must not end the wait.
            if earlier.iter().all(|ticket| ticket.try_lock_shared().is_ok())
                && is_free(registry, &joins, &mut unblocked_at).await.unwrap_or(false)
                && let Ok(lock) = lock(namespace)
                && is_free(registry, &joins, &mut unblocked_at).await.unwrap_or(false)
            {
                return Ok(lock);
            }
            // The rollout of a command that was cut off would never end.
            if !Attempt::files(namespace).is_empty()
                && let Ok(_lock) = lock(namespace)
            {
                // Fails while its --before still runs.
                let _ = withdraw_pending(registry).await;
            }
            if !std::mem::replace(&mut is_announced, true) {
                say(&format!("waiting for an earlier deployment; see `kenger app status {namespace}`"));
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let problem = format!("an earlier deployment has not ended within {limit:?}; abort it with --replace");
    timeout(limit, waiting).await.unwrap_or(Err(CommandError::Conflict(problem)))
}

async fn is_free(
    registry: &Registry,
    joins: impl Fn(&Rollout) -> bool,
    unblocked_at: &mut Instant,
) -> Result<bool> {
    let mut history = History::read(registry).await?;
    // No command would end its rollout.
    if let Some(paused) = Paused::read(&registry.namespace)?
        && history.rollouts.first().is_none_or(|last| !last.state.is_active() || last.to == paused.version)
    {
        let unit = paused.unit();
        let is_starting = paused.awaits_health && unit.is_running().await?;
        return Ok(!unit.before().is_running().await?
            && (!is_starting || startup::is_overdue(&Release::load(&unit)?).await?));
    }

    if let Some(active) = history.rollouts.first().filter(|rollout| rollout.state.is_active()) {
        if !registry.gives_way(active).await? {
            *unblocked_at = Instant::now();
        }
        return Ok(joins(active) || unblocked_at.elapsed() >= BLOCKED_PATIENCE);
    }

    // A version that is starting has no rollout yet.
    history.settle();
    match history.releases.first().filter(|latest| latest.outcome == Outcome::Undecided) {
        Some(latest) => Ok(!latest.unit().is_running().await? || startup::is_overdue(latest).await?),
        None => Ok(true),
    }
}
