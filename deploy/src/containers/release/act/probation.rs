//! Tests a version that has stopped its predecessor first, and finds out which of its servers is to blame.

use super::attempt::{Attempt, Progress};
use super::judging::failure::Failure;
use super::judging::visitors::PROBATION;
use super::judging::{checks, crashes, proxy};
use super::{companions, one_shots};
use crate::Result;
use crate::containers::container::Container;
use crate::containers::release::docker::service::names;
use crate::containers::release::plan::{Plan, Reaction};
use crate::process::terminal::{say, warn};

pub(super) async fn judge(attempt: &mut Attempt<'_>) -> Result<Option<Failure>> {
    let Attempt { session, plan, .. } = *attempt;
    let service = attempt.service();
    let lasting = plan.companions.lasting();
    if let Err(error) = companions::revive(service, &attempt.working(&lasting)).await {
        warn(&error.describe().0);
    }
    let watch = attempt.watch_companions(&lasting).await?;
    if await_upstream(attempt).await? && attempt.visitors.is_some() {
        attempt.count_visitors().await;
    }

    let way_back = attempt.way_back.as_ref().filter(|_| plan.judges);
    let watch_visitors = async {
        attempt.visitors.as_ref()?.find_regression(&session.registry, way_back?.traffic.as_ref()?).await
    };
    let startup = attempt.startup();
    let (failure, visitors) = tokio::join!(startup.until_ready(PROBATION), watch_visitors);
    if let Some(failure) = failure? {
        return Ok(Some(failure));
    }

    let intended = |problem| format!("{problem}; if that is intended, add --now");
    let current = service.refresh(&attempt.new).await?;
    let Some(container) = current.first() else { return Ok(None) };
    if let Some(before) = way_back.and_then(|way_back| way_back.findings.as_ref())
        && let Some(finding) = checks::find_regression(session, container, before).await?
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

/// Gives the upstream of a proxy time to start. Returns false if it has needed none, or if no test depends on it.
async fn await_upstream(attempt: &Attempt<'_>) -> Result<bool> {
    let dependencies = &attempt.plan.companions.dependencies;
    if dependencies.is_empty() || !attempt.plan.judges || attempt.way_back.is_none() {
        return Ok(false);
    }
    match attempt.service().refresh(&attempt.new).await?.iter().find(|front| front.is_running()) {
        Some(front) => proxy::await_start(attempt.session, front, dependencies).await,
        None => Ok(false),
    }
}

/// The server may be a sidecar or a dependency, whose log then has the cause.
pub(super) async fn blame_server(attempt: &Attempt<'_>, failure: Failure) -> Result<Failure> {
    if let Some(ended) = find_ended_upstream(attempt).await? {
        return Ok(ended);
    }
    if failure.has_ended {
        return Ok(failure);
    }
    if attempt.progress == Progress::Ready {
        return name_back_ends(attempt, failure).await;
    }

    let companions = &attempt.plan.companions;
    let servers = attempt.working(&[companions.sidecars.as_slice(), &companions.dependencies].concat());
    Ok(match crashes::find_culprit(attempt.service(), &servers).await? {
        Some(own) => Failure { problem: format!("did not become ready, and {}", own.problem), ..own },
        None => name_back_ends(attempt, failure).await?,
    })
}

/// A back end that runs but never listens leaves only 502s in the log of its proxy.
async fn name_back_ends(attempt: &Attempt<'_>, failure: Failure) -> Result<Failure> {
    let fronts = attempt.service().refresh(&attempt.new).await?;
    let Some(front) = fronts.iter().find(|front| front.is_running()) else { return Ok(failure) };
    let unreached =
        proxy::find_unreached(attempt.session, front, &attempt.plan.companions.dependencies).await?;
    let Some(first) = unreached.first() else { return Ok(failure) };

    failure.show_log(attempt.service()).await;
    let problem = format!(
        "{}\n{} reaches no server, so look at its back end: {}",
        failure.problem,
        front.name(),
        names(&unreached)
    );
    Ok(Failure::of(first, problem))
}

/// As long as a one-shot runs, the upstream may be waiting for its migration.
async fn find_ended_upstream(attempt: &Attempt<'_>) -> Result<Option<Failure>> {
    let upstreams = attempt.working(&attempt.plan.companions.dependencies);
    if upstreams.is_empty() || one_shots::are_migrating(attempt).await? {
        return Ok(None);
    }
    match attempt.service().refresh(&attempt.new).await?.iter().find(|front| front.is_running()) {
        Some(front) => proxy::find_end(attempt.session, front, &upstreams).await,
        None => Ok(None),
    }
}

/// Restarts a proxy that may have the former address of its upstream. Returns false if nothing suggests that.
pub(super) async fn restart_stale_proxy(attempt: &Attempt<'_>) -> Result<bool> {
    let service = attempt.service();
    let Plan { companions, reaction, .. } = attempt.plan;
    // Its sidecars would lose their network.
    if companions.dependencies.is_empty() || !companions.sidecars.is_empty() {
        return Ok(false);
    }

    let mut fronts = service.refresh(&attempt.new).await?;
    fronts.retain(Container::is_running);
    let Some(front) = fronts.first() else { return Ok(false) };
    let Some(moved) = proxy::find_moved(attempt.session, front, &companions.dependencies).await? else {
        return Ok(false);
    };

    // A proxy may share its container with a program that is migrating.
    if *reaction == Reaction::Pause {
        warn(&format!(
            "{} has restarted, and may have another address. Unless {} is migrating, run `{}`",
            moved.name(),
            service.name,
            service.flags.compose_line(&["restart", "--no-deps", service.name])
        ));
        return Ok(false);
    }
    say(&format!(
        "restarting {}, because {} has restarted and may have another address",
        names(&fronts),
        moved.name()
    ));
    service.apply("restart", &fronts).await.map(|()| true)
}
