//! Carries a [`Plan`] out. It decides no role and no order, only how the new version fares.
//!
//! Each row uses only those below it:
//!
//! | modules | purpose |
//! |---|---|
//! | [`phases`] | hands the steps to the [`driver`](crate::driver), which steers the rollout between them |
//! | [`steps`], [`pause`], [`way_back`] | performs each step, and repeats one that came too early · keeps a failed attempt · undoes it |
//! | [`dependencies`], [`one_shots`], [`canary`], [`probation`], [`neighbors`], [`mounts`], [`report`], [`recording`] | the longer steps |
//! | [`creation`] | creates and starts containers from the model |
//! | [`images`] | keeps them to the planned images |
//! | [`attempt`] | how far the plan has come |
//! | [`companions`], [`hooks`] | the commands for other services |
//! | [`judging`] | has the new version failed? |
//! | [`traffic`] | how do requests wait, and leave a container? |

mod attempt;
mod canary;
mod companions;
mod creation;
mod dependencies;
mod hooks;
mod images;
mod judging;
mod mounts;
mod neighbors;
mod one_shots;
mod pause;
mod phases;
mod probation;
mod recording;
mod report;
mod steps;
mod traffic;
mod way_back;

use self::attempt::{Attempt, Progress};
pub(super) use self::phases::interrupted;
pub(super) use self::traffic::holds::Holds;
use super::docker::sample;
use super::docker::service::{Service, is_leftover};
use super::plan::{Goal, Plan, Preparation};
use super::records::Records;
use super::records::images::{CURRENT, tag};
use super::session::Session;
use super::snapshot::Observation;
use crate::containers::container::Container;
use crate::driver::{Deployment, verdict};
use crate::process::terminal::{remark, warn};
use crate::{CommandError, Result};

/// Gets what a look must not, while the old version still serves. Returns the sample.
pub(super) async fn prepare(
    service: &Service<'_>,
    preparation: &Preparation,
    seen: &Observation,
) -> Result<Option<Container>> {
    service.apply("rm", &seen.named(&preparation.leftovers)).await?;
    if let Some(image) = &preparation.endangered_image {
        // If a build has dropped it already, the way back makes a new image.
        let _ = tag(service, image, CURRENT).await;
        for name in &preparation.fetches {
            if let Some(old) = seen.of_service(name).first() {
                let _ = tag(&service.other(name), &old.image, CURRENT).await;
            }
        }
    }

    let mut taken = seen.sample.clone();
    if preparation.needs_sample {
        if seen.snapshot.image_id_of(service.name).is_none() {
            announce_fetch(service, service.name);
        }
        taken = Some(sample::take(service, &seen.containers).await?);
    }

    for name in &preparation.fetches {
        match fetch(service, name).await {
            Err(error) if !preparation.optional.contains(name) => return Err(error),
            _ => {}
        }
    }

    // Those may have the service's image, or be built on it, in which case Compose has built it too.
    if !preparation.fetches.is_empty() {
        let images = service.host.images(&[service.project.image_of(service.name)].into()).await?;
        if taken.as_ref().is_none_or(|sample| images.iter().all(|image| image.id != sample.image)) {
            taken = Some(sample::take(service, &seen.containers).await?);
        }
    }
    Ok(taken)
}

fn announce_fetch(service: &Service<'_>, name: &str) {
    remark(&format!("pulling or building {}", service.project.image_of(name)));
}

/// As with `docker compose up`, a pull may fail if any service builds the image.
async fn fetch(service: &Service<'_>, name: &str) -> Result<()> {
    announce_fetch(service, name);
    let project = &service.project;
    let run = async |command: &str, target: &str| {
        service.compose(&["--progress=quiet", command, target]).await.map_err(|error| {
            CommandError::RolloutFailed(format!("cannot get the image of {name}: {}", error.describe().0))
        })
    };
    let Some(builder) = project.builder_for(name) else { return run("pull", name).await };

    let is_own = builder == name;
    if (!is_own || project.definition(name).pulls_before_build()) && run("pull", name).await.is_ok() {
        return Ok(());
    }
    let is_present = !service.host.images(&[project.image_of(name)].into()).await?.is_empty();
    if is_own || project.definition(builder).fetches_image(is_present) {
        run("build", builder).await?;
    }
    Ok(())
}

pub(super) async fn carry_out(
    plan: &Plan,
    seen: &Observation,
    session: &Session<'_>,
    holds: &Holds<'_>,
    records: &mut Records,
) -> Result<()> {
    recording::note_decision(&plan.bookkeeping, records)?;
    let attempt = Attempt::new(plan, seen, session, holds, records).await?;
    if !attempt.is_rollback() {
        session.registry.prepare_namespace().await?;
    }

    let result = match plan.goal {
        Goal::Withdrawal => Box::pin(withdraw(attempt)).await,
        Goal::Release | Goal::Rollback(_) => Box::pin(deploy(attempt)).await,
    };
    if let (Err(CommandError::RolloutFailed(_)), Some(advice)) = (&result, &plan.advice_on_failure) {
        remark(advice);
    }
    result
}

async fn deploy(mut attempt: Attempt<'_>) -> Result<()> {
    let Attempt { plan, session, .. } = attempt;
    if !attempt.is_rollback() && !plan.change.is_idle() {
        images::keep_planned(&attempt).await;
    }
    if let Some(failure) = steps::run(&mut attempt, &plan.steps.setup).await? {
        failure.show_log(&session.service).await;
        return Err(CommandError::RolloutFailed(format!(
            "{}. {} keeps running. Data may have changed",
            failure.problem, plan.change.service
        )));
    }

    let mut deployment = Deployment::new(&session.registry, attempt, plan.options).await?;
    let phases = async {
        // A release starts its rollout before its containers, so that it learns of an obstacle before anything runs.
        deployment.begin(false, &session.service.host.closed).await?;
        let stage = deployment.establish().await?;
        deployment.conclude(stage).await
    };
    let result = phases.await;
    deployment.backend.end_pause().await;
    images::remove_aliases(&deployment.backend).await;
    result
}

async fn withdraw(mut attempt: Attempt<'_>) -> Result<()> {
    let Attempt { plan, session: Session { registry, .. }, .. } = attempt;
    let problem = match registry.rollouts().await?.iter().find(|rollout| rollout.to == plan.change.version) {
        Some(lost) => verdict::failure(registry, lost).await,
        None => "has lost its rollout".to_owned(),
    };

    attempt.progress = Progress::Ready;
    Err(Deployment::new(registry, attempt, plan.options).await?.fail(&problem).await)
}

/// Removes the containers and images that nothing needs, however the command has ended. The next command tries this again.
pub(super) async fn tidy_up(service: &Service<'_>, records: &mut Records) {
    if let Ok(all) = service.containers().await {
        let leftovers = all.iter().filter(|container| is_leftover(container, &all));
        let _ = service.apply("rm", &Vec::from_iter(leftovers.cloned())).await;
    }
    if let Err(error) = records.remove_unused_images(service).await {
        warn(&format!("cannot remove a saved image: {}", error.describe().0));
    }
}
