//! The mode in which the new containers start beside the old ones, and a rollout decides which are removed.

use super::attempt::{Attempt, Mode};
use super::neighbors;
use crate::containers::container::Container;
use crate::containers::release::judging::reaction::{Caution, Progress};
use crate::containers::release::parts::hooks;
use crate::containers::release::plan::{Plan, Source};
use crate::containers::release::project::service::Failure;
use crate::process::terminal::remark;
use crate::{CommandError, Result};

pub(super) struct StartFirst;

impl Mode for StartFirst {
    /// Compose runs them only if it starts all containers of the service.
    async fn run_skipped_hooks(attempt: &Attempt<'_>) -> Result<Option<Failure>> {
        let Plan { new, old, .. } = &attempt.plan;
        let are_skipped = old.iter().any(|old| old.is_running() || old.is_halted());
        match new.first() {
            Some(first) if are_skipped && !new.iter().any(Container::is_running) => {
                hooks::pre_start(&attempt.site.service, first).await
            }
            _ => Ok(None),
        }
    }

    async fn start(attempt: &Attempt<'_>) -> Result<()> {
        let service = &attempt.site.service;
        let Plan { new, old, source, .. } = &attempt.plan;
        match source {
            Source::File => service.start_beside(new, old).await,
            Source::Record(_) => hooks::start(service, new).await.map(drop),
        }
    }

    fn late_workers(attempt: &Attempt<'_>) -> Vec<String> {
        attempt.plan.companions.workers.clone()
    }

    async fn await_ready(&mut self, attempt: &mut Attempt<'_>) -> Result<Option<Failure>> {
        let failure = attempt.until_ready().await?;
        if failure.is_none() {
            // Only later restarts count against the canary.
            for now in attempt.site.service.refresh(&attempt.plan.new).await? {
                let same = attempt.plan.new.iter_mut().filter(|before| before.id() == now.id());
                same.for_each(|before| before.restart_count = now.restart_count);
            }
        }
        Ok(failure)
    }

    async fn retire_old_version(attempt: &mut Attempt<'_>) -> Result<()> {
        let site = attempt.site;
        let companions = attempt.plan.companions.clone();
        let followers = [companions.dependencies.as_slice(), &companions.workers].concat();
        if !followers.is_empty() {
            // Ctrl-C between their stop and their start would leave them down.
            site.service.host.defer_signals().await?;
        }
        // They do not wait for the drain, which can take minutes.
        follow(attempt, &followers).await?;
        if !attempt.replaces_containers() {
            return follow(attempt, &companions.sidecars).await;
        }

        let Plan { version, new, old, .. } = &attempt.plan;
        if !old.is_empty() && !site.drain_losers(old, new).await? {
            return Err(CommandError::Unconfirmed(format!(
                "no node of {version} gets requests, so the old containers stay; see `kengerctl node list {}`",
                site.registry.namespace
            )));
        }

        // A dependant may use the old addresses until its restart.
        if site.service.dependants().any(|(_, dependency)| dependency.restart) {
            site.service.host.defer_signals().await?;
            attempt.pause_dependants().await;
        }
        site.remove(&attempt.plan.old).await?;
        let followed = follow(attempt, &companions.sidecars).await;
        neighbors::restart_dependants(site, &companions).await;
        attempt.resume_dependants().await;
        followed?;
        judge_companions(attempt).await
    }

    /// The new containers leave only once the old ones have their requests back.
    async fn finish_withdrawal(attempt: &Attempt<'_>) -> Result<bool> {
        let Plan { new, old, .. } = &attempt.plan;
        let is_restored = attempt.site.retire(new, old).await?;
        let is_down = attempt.progress == Progress::Ended && attempt.caution != Caution::None;
        if !is_restored && !old.is_empty() && is_down {
            return Err(CommandError::Unavailable("the old version does not serve either".to_owned()));
        }
        Ok(is_restored)
    }
}

async fn follow(attempt: &Attempt<'_>, names: &[String]) -> Result<()> {
    attempt.bring_along(names).await.map_err(|error| {
        CommandError::Unconfirmed(format!(
            "{} has won, but {} did not follow: {}\nFix that, and run this command again",
            attempt.plan.version,
            names.join(", "),
            error.describe().0
        ))
    })
}

/// The old containers are gone by now, so the operator decides.
async fn judge_companions(attempt: &Attempt<'_>) -> Result<()> {
    let service = &attempt.site.service;
    let Some(failure) = attempt.watch_companions().await?.finish(service).await? else { return Ok(()) };
    if let Some(container) = &failure.culprit {
        remark(&service.last_log_lines(container).await);
    }
    Err(CommandError::Unconfirmed(format!(
        "{} has won, but {}; if that is intended, add --now\nRelease a fixed version. To go back: {}",
        attempt.plan.version,
        failure.problem,
        service.flags.release_line(&[service.name, "--rollback"])
    )))
}
