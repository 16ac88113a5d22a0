//! The mode in which requests wait while Compose replaces the containers:
//!
//! 1. The workers stop, while the old version still serves.
//! 2. The old containers finish their requests, and stop together with their sidecars and the dependencies that change.
//! 3. The jobs run and those dependencies start. Then the new containers start, and the other companions follow.
//! 4. A probation stands in for the rollout.

use std::collections::BTreeMap;
use std::time::Duration;

use kenger_types::gateway::VersionTraffic;

use super::attempt::{Attempt, Mode};
use super::{neighbors, way_back};
use crate::containers::container::Container;
use crate::containers::release::judging::reaction::Caution;
use crate::containers::release::judging::{back_end, checks, crashes, visitors};
use crate::containers::release::parts::{companions, hooks, one_shots};
use crate::containers::release::plan::{Plan, Source};
use crate::containers::release::project::service::{Failure, names};
use crate::process::terminal::{say, warn};
use crate::run::short_runs::RUN_MIN;
use crate::{CommandError, Result};

/// How long a version must stay ready.
const PROBATION: Duration = RUN_MIN;

#[derive(Default)]
pub(super) struct StopFirst {
    /// The requests that the new version has had before this command.
    earlier_traffic: Option<VersionTraffic>,
}

impl Mode for StopFirst {
    async fn make_room(&mut self, attempt: &mut Attempt<'_>) -> Result<()> {
        if !attempt.replaces_containers() {
            return Ok(());
        }

        let site = attempt.site;
        let service = &site.service;
        service.host.defer_signals().await?;
        let workers = &attempt.plan.companions.workers;
        // In a rollback, they stay until the last visitor has left, because only they know the tasks of their version.
        if !workers.is_empty() && !attempt.plan.old.is_empty() && matches!(attempt.plan.source, Source::File)
        {
            say(&format!("stopping {} before {}", workers.join(", "), service.name));
            companions::stop(service, workers).await?;
        }

        let dependencies = outdated_dependencies(attempt).await;
        self.hold_requests(attempt).await;
        if attempt.plan.old.is_empty() {
            return Ok(());
        }
        say(&format!("stopping {} first", names(&attempt.plan.old)));
        site.drain_before_gap(&attempt.plan.old).await?;
        attempt.pause_dependants().await;

        let Plan { old, companions, jobs, one_shots, source, .. } = &attempt.plan;
        companions::stop(service, &companions.sidecars).await?;
        // Otherwise Compose stops them as it replaces them. That is the shortest gap for callers that bypass the gateways.
        if jobs.has_work() || one_shots.precede_service() || matches!(source, Source::Record(_)) {
            service.apply("stop", old).await?;
        }
        // Not with the workers, because the requests in flight may have needed them.
        companions::stop(service, &dependencies).await?;
        Ok(())
    }

    async fn start(attempt: &Attempt<'_>) -> Result<()> {
        let service = &attempt.site.service;
        let Plan { old, replicas, source, companions, .. } = &attempt.plan;
        match source {
            Source::File => service.replace(old, *replicas).await,
            Source::Record(record) => {
                companions::restore_dependencies(service, companions, &record.companions).await?;
                record.take_over(service).await?;
                hooks::start(service, &service.containers().await?).await.map(drop)
            }
        }
    }

    /// While Compose waits for the service's health, this command would notice neither its exit nor `--start-timeout`.
    fn late_workers(attempt: &Attempt<'_>) -> Vec<String> {
        attempt.plan.companions.awaiting_health(&attempt.site.service)
    }

    async fn await_ready(&mut self, attempt: &mut Attempt<'_>) -> Result<Option<Failure>> {
        let site = attempt.site;
        let service = &site.service;
        if !attempt.is_new && attempt.replaces_containers() {
            self.hold_requests(attempt).await;
        }

        // The service may need them to become ready. What has not started now gets a second chance once it is.
        let all = attempt.plan.companions.all();
        let late = Self::late_workers(attempt);
        if attempt.plan.new.iter().any(Container::is_active) {
            let has_started =
                |name: &String| attempt.is_new && service.project.depends_on(service.name, name);
            let due = all.iter().filter(|name| !late.contains(name) && !has_started(name));
            try_to_bring_along(attempt, &Vec::from_iter(due.cloned())).await;
        }
        let mut failure = attempt.until_ready().await?;
        if failure.is_some() && restart_stale_front(attempt).await? {
            failure = attempt.until_ready().await?;
        }
        if let Some(failure) = failure {
            return Ok(Some(blame_server(attempt, failure).await?));
        }
        if !attempt.replaces_containers() {
            try_to_bring_along(attempt, &late).await;
            return Ok(None);
        }

        let mut migrating = attempt.plan.one_shots.started(service, &attempt.plan.companions).await?;
        migrating.retain(|container| attempt.plan.judges && container.is_active());
        neighbors::restart_dependants(site, &attempt.plan.companions).await;
        attempt.resume_dependants().await;
        try_to_bring_along(attempt, &late).await;

        self.judge_with_retries(attempt, &migrating).await
    }

    /// The workers stop only when the old ones replace them, so that no visitor waits for them.
    async fn begin_withdrawal(attempt: &mut Attempt<'_>) -> Result<()> {
        if attempt.way_back.is_none() {
            return Ok(());
        }

        let site = attempt.site;
        let service = &site.service;
        service.host.defer_signals().await?;
        let new = service.refresh(&attempt.plan.new).await?;
        let drained = site.drain_before_gap(&new).await;
        attempt.pause_dependants().await;
        let sidecars = companions::stop(service, &attempt.plan.companions.sidecars).await;
        service.apply("stop", &new).await.and(sidecars).and(drained)
    }

    async fn finish_withdrawal(attempt: &Attempt<'_>) -> Result<bool> {
        let site = attempt.site;
        if let Some(way_back) = &attempt.way_back {
            return way_back::take(site, &way_back.previous).await.map(|()| true);
        }

        // Without a record, only containers that still exist can return.
        let running = Vec::from_iter(attempt.plan.old.iter().filter(|old| old.is_running()).cloned());
        if running.is_empty() {
            return Ok(false);
        }
        let remaining = site.service.refresh(&running).await?;
        if remaining.is_empty() {
            return Err(CommandError::NotFound(format!("there is no way back to {}", names(&running))));
        }
        let companions = &attempt.plan.companions;
        companions::restore_dependencies(&site.service, companions, &BTreeMap::new()).await?;
        way_back::resume(site, &remaining, companions, &BTreeMap::new()).await.map(|()| true)
    }
}

impl StopFirst {
    async fn hold_requests(&mut self, attempt: &Attempt<'_>) {
        let site = attempt.site;
        site.holds.raise(&site.registry, attempt.gap()).await;
        if attempt.plan.judges {
            self.earlier_traffic = visitors::traffic(&site.registry, &attempt.plan.version).await.ok();
        }
    }

    /// A version may fail until its migration has ended. It keeps running either way, so waiting costs the visitors nothing.
    async fn judge_with_retries(
        &mut self,
        attempt: &Attempt<'_>,
        migrating: &[Container],
    ) -> Result<Option<Failure>> {
        let may_recover =
            |failure: &Option<Failure>| failure.as_ref().is_some_and(|failure| !failure.has_ended);
        let mut failure = self.judge(attempt).await?;
        if may_recover(&failure) && one_shots::await_end(&attempt.site.service, migrating, "a test").await? {
            failure = self.judge_again(attempt).await?;
        }
        if may_recover(&failure) && restart_stale_front(attempt).await? {
            failure = self.judge_again(attempt).await?;
        }

        match may_recover(&failure) {
            true => Ok(find_ended_back_end(attempt).await?.or(failure)),
            false => Ok(failure),
        }
    }

    async fn judge_again(&mut self, attempt: &Attempt<'_>) -> Result<Option<Failure>> {
        self.earlier_traffic = visitors::traffic(&attempt.site.registry, &attempt.plan.version).await.ok();
        self.judge(attempt).await
    }

    async fn judge(&self, attempt: &Attempt<'_>) -> Result<Option<Failure>> {
        let site = attempt.site;
        let service = &site.service;
        let way_back = attempt.way_back.as_ref().filter(|_| attempt.plan.judges);
        if let Err(error) = crashes::revive(service, &attempt.working(&attempt.plan.companions.all())).await {
            warn(&error.describe().0);
        }
        let watch = attempt.watch_companions().await?;

        let watch_visitors = async {
            let baseline = way_back?.traffic.as_ref()?;
            let version = &attempt.plan.version;
            visitors::find_regression(
                &site.registry,
                version,
                baseline,
                self.earlier_traffic.as_ref()?,
                PROBATION,
            )
            .await
        };
        let startup = attempt.startup();
        let (failure, visitors) = tokio::join!(startup.until_ready(PROBATION), watch_visitors);
        if let Some(failure) = failure? {
            return Ok(Some(failure));
        }

        let intended = |problem| format!("{problem}; if that is intended, add --now");
        let current = service.refresh(&attempt.plan.new).await?;
        let Some(container) = current.first() else { return Ok(None) };
        if let Some(before) = way_back.and_then(|way_back| way_back.findings.as_ref())
            && let Some(finding) = checks::find_regression(site, container, before).await?
        {
            return Ok(Some(Failure::of(container, intended(format!("fails a check: {finding}")))));
        }
        if let Some(finding) = visitors {
            return Ok(Some(Failure::of(container, intended(format!("fails its visitors: {finding}")))));
        }
        let failure = watch.finish(service).await?;
        Ok(failure
            .map(|failure| Failure { problem: intended(format!("failed: {}", failure.problem)), ..failure }))
    }
}

/// Leaves out those that an earlier command has replaced, which may be migrating. A rollback stops each as it restores it.
async fn outdated_dependencies(attempt: &Attempt<'_>) -> Vec<String> {
    let service = &attempt.site.service;
    let mut outdated = Vec::new();
    if let Source::File = attempt.plan.source {
        for name in &attempt.plan.companions.dependencies {
            let count = service.containers_at_start(name).len().max(1);
            if service.would_recreate(name, Some(count)).await != Some(false) {
                outdated.push(name.clone());
            }
        }
    }
    outdated
}

async fn try_to_bring_along(attempt: &Attempt<'_>, names: &[String]) {
    if let Err(error) = attempt.bring_along(names).await {
        warn(&format!("{} did not start: {}", names.join(", "), error.describe().0));
    }
}

/// The server may be a sidecar or a dependency, whose log then has the cause.
async fn blame_server(attempt: &Attempt<'_>, failure: Failure) -> Result<Failure> {
    if failure.has_ended {
        return Ok(failure);
    }
    if let Some(ended) = find_ended_back_end(attempt).await? {
        return Ok(ended);
    }

    let companions = &attempt.plan.companions;
    let servers = attempt.working(&[companions.sidecars.as_slice(), &companions.dependencies].concat());
    Ok(match crashes::find_failure(&attempt.site.service, &servers).await? {
        Some(own) => Failure { problem: format!("did not become ready, and {}", own.problem), ..own },
        None => failure,
    })
}

/// As long as a one-shot runs, the back end may be waiting for its migration.
async fn find_ended_back_end(attempt: &Attempt<'_>) -> Result<Option<Failure>> {
    let service = &attempt.site.service;
    let Plan { new, companions, one_shots, .. } = &attempt.plan;
    let is_migrating = one_shots.started(service, companions).await?.iter().any(one_shots::may_be_migrating);
    match service.refresh(new).await?.iter().find(|front| front.is_running()) {
        Some(front) if !is_migrating => {
            back_end::find_end(attempt.site, front, &attempt.working(&companions.dependencies)).await
        }
        _ => Ok(None),
    }
}

/// Restarts a proxy that may have the former address of its back end. Returns false if nothing suggests that.
async fn restart_stale_front(attempt: &Attempt<'_>) -> Result<bool> {
    let service = &attempt.site.service;
    let Plan { new, companions, .. } = &attempt.plan;
    // Its sidecars would lose their network. A proxy may also share its container with a program that is migrating.
    if companions.dependencies.is_empty()
        || !companions.sidecars.is_empty()
        || attempt.caution == Caution::Pause
    {
        return Ok(false);
    }

    let mut fronts = service.refresh(new).await?;
    fronts.retain(Container::is_running);
    let Some(front) = fronts.first() else { return Ok(false) };
    let Some(moved) = back_end::find_moved(attempt.site, front, &companions.dependencies).await? else {
        return Ok(false);
    };
    say(&format!(
        "restarting {}, because {} has restarted and may have another address",
        names(&fronts),
        moved.name()
    ));
    service.apply("restart", &fronts).await.map(|()| true)
}
