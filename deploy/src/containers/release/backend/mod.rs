//! The driver's back end for containers: carries out a [`Plan`] in one of the two [`Mode`]s.
//!
//! An [`attempt`] has the state that [`start_first`] and [`stop_first`] share. [`way_back`] secures and takes the return to the old
//! containers, [`neighbors`] looks after the services that keep theirs, and [`report`] names what is left to do.

mod attempt;
mod neighbors;
mod report;
mod start_first;
mod stop_first;
mod way_back;

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_types::rollout::Rollout;
use kenger_types::{Host, Node};
use tokio_util::sync::CancellationToken;

use self::attempt::{Attempt, Mode};
use self::start_first::StartFirst;
use self::stop_first::StopFirst;
use super::docker::host::POLL_INTERVAL;
use super::judging::reaction::{Caution, Progress, Reaction, react};
use super::judging::readiness::{Restarts, Startup};
use super::parts::one_shots::Moment;
use super::plan::{Plan, Source};
use super::project::definition::Order;
use super::project::service::{Failure, Service, names};
use super::records::previous::Previous;
use super::records::{LastOneShots, Records, Unfinished, images};
use super::traffic::site::{Site, is_node_of};
use crate::containers::container::Container;
use crate::containers::{labels, metadata};
use crate::driver::{Backend, Candidate, Deployment, Options, Tool, verdict};
use crate::process::terminal::{remark, say, warn};
use crate::{CommandError, Result};

pub(super) const DATA_WARNING: &str = "Data may have changed, and going back does not undo that.";

struct Replacement<'a, M> {
    attempt: Attempt<'a>,
    mode: M,
}

/// Takes a plan from its beginning to its end.
pub(super) async fn carry_out(
    site: &Site<'_>,
    records: &mut Records,
    plan: Plan,
    options: Options,
) -> Result<()> {
    let attempt = Attempt::new(site, records, plan);
    match attempt.plan.order {
        Order::StartFirst => Box::pin(deploy(Replacement { attempt, mode: StartFirst }, options)).await,
        Order::StopFirst => {
            Box::pin(deploy(Replacement { attempt, mode: StopFirst::default() }, options)).await
        }
    }
}

async fn deploy<M: Mode>(replacement: Replacement<'_, M>, options: Options) -> Result<()> {
    let site = replacement.attempt.site;
    let mut deployment = Deployment::new(&site.registry, replacement, options).await?;
    let steps = async {
        // A release starts its rollout before its containers, so that it learns of an obstacle before anything runs.
        deployment.begin(false, &site.service.host.closed).await?;
        let stage = deployment.establish().await?;
        deployment.conclude(stage).await
    };
    let result = steps.await;
    deployment.backend.attempt.resume_dependants().await;
    result
}

/// Removes a canary that has `lost` its rollout while no command was watching.
pub(super) async fn withdraw(
    site: &Site<'_>,
    records: &mut Records,
    plan: Plan,
    options: Options,
    lost: &Rollout,
) -> Result<()> {
    let mut attempt = Attempt::new(site, records, plan);
    attempt.progress = Progress::Ready;
    let mut deployment =
        Deployment::new(&site.registry, Replacement { attempt, mode: StartFirst }, options).await?;
    Err(deployment.fail(&verdict::failure(&site.registry, lost).await).await)
}

impl<M: Mode> Replacement<'_, M> {
    fn service(&self) -> &Service<'_> {
        &self.attempt.site.service
    }

    fn rollback_command(&self) -> String {
        self.service().flags.release_line(&[self.service().name, "--rollback"])
    }

    /// Says how the operator gets the other version.
    fn way_back(&self) -> String {
        let service = self.service();
        match (&self.attempt.plan.source, &self.attempt.way_back) {
            (Source::Record(_), _) => {
                format!(
                    "To return to the file's version: {}",
                    service.flags.release_line(&[service.name, "--again"])
                )
            }
            (Source::File, Some(way_back)) => {
                format!("To go back to {}: {}", way_back.previous.version, self.rollback_command())
            }
            (Source::File, None) => "There is no version to go back to".to_owned(),
        }
    }
}

impl<M: Mode> Backend for Replacement<'_, M> {
    type Failure = Failure;

    const TOOL: Tool = Tool::Release;
    const WATCH_INTERVAL: Duration = POLL_INTERVAL;

    fn names_machine(node: &Node) -> bool {
        node.metadata.get(metadata::AGENT).is_some() && node.host.address().is_some()
    }

    fn candidate(&self) -> Candidate {
        let attempt = &self.attempt;
        let way_forward = "The old version did not come back, and may not work with this data. Go forward: fix the new \
                           version, and release it";
        Candidate {
            version: attempt.plan.version.clone(),
            is_new: attempt.is_new,
            was_complete: !attempt.is_new && !attempt.replaces_containers(),
            uses_registry: labels::has_any(&attempt.plan.model.config.labels),
            // Labels say that. A suggested route could bypass the password of a proxy, or of a route that the agent withholds.
            expects_route: false,
            rollback_command: self.rollback_command(),
            way_forward: (attempt.caution != Caution::None).then(|| way_forward.to_owned()),
        }
    }

    fn detached(&self) -> CommandError {
        interrupted()
    }

    async fn install(&mut self) -> Result<()> {
        let Attempt { site, records, plan, way_back, .. } = &mut self.attempt;
        if let Source::Record(_) = plan.source {
            // The records keep naming the target, so that an interrupted rollback can be repeated. Visitors may be failing, so no
            // image is saved.
            if plan.order == Order::StopFirst && plan.old.iter().any(Container::is_running) {
                *way_back = way_back::secure(site, plan, None, None).await?;
            }
            return Ok(());
        }

        if !plan.companions.one_shots.is_empty() {
            let last =
                LastOneShots { version: plan.version.clone(), names: plan.companions.one_shots.clone() };
            records.last_one_shots.set(Some(last))?;
        }

        let earlier = way_back.clone();
        *way_back = way_back::secure(site, plan, earlier.clone(), Some(&mut records.saved)).await?;
        let next = way_back.as_ref().map(|next| next.previous.model()).transpose()?;
        if let Some(Unfinished { previous, .. }) = earlier
            && next.is_none_or(|next| !previous.describes(&next))
        {
            // The version of an unfinished release has served. If this one fails too, `--rollback` must still reach the one before.
            keep_images(&site.service, &previous, images::PREVIOUS).await?;
            records.previous.set(Some(previous))?;
        }
        records.unfinished.set(way_back.clone())?;
        if let Some(Unfinished { previous, .. }) = way_back {
            keep_images(&site.service, previous, images::CURRENT).await?;
            if let Some(addition) = site.service.addition() {
                warn(&format!(
                    "once this release has succeeded, --rollback cannot restore {addition}; to go back, release the old file"
                ));
            }
        }
        Ok(())
    }

    async fn make_room(&mut self) -> Result<()> {
        self.mode.make_room(&mut self.attempt).await
    }

    async fn run_jobs(&mut self, _: &CancellationToken) -> Result<Option<Failure>> {
        let Some(failure) = self.attempt.run_jobs().await? else {
            return M::run_skipped_hooks(&self.attempt).await;
        };
        Ok(Some(Failure { problem: format!("was not started, because {}", failure.problem), ..failure }))
    }

    async fn start(&mut self) -> Result<Option<Failure>> {
        self.attempt.plan.one_shots.start(&self.attempt.site.service, Moment::BeforeStart).await;
        say(&format!("starting {} {}", self.attempt.site.registry.namespace, self.attempt.plan.version));
        self.attempt.progress = Progress::Starting;
        let started = M::start(&self.attempt).await;

        let mut new = self.service().containers().await?;
        let plan = &mut self.attempt.plan;
        new.retain(|container| plan.is_new(container));
        for container in &mut new {
            let before = plan.new.iter().find(|before| before.id() == container.id() && before.is_active());
            container.restart_count = before.map_or(0, |before| before.restart_count);
        }
        plan.new = new;

        Ok(match started {
            Err(error) => Some(self.failure(&format!("did not start: {}", error.describe().0)).await),
            Ok(()) if plan.new.is_empty() => Some(Failure::new("has no container".to_owned())),
            Ok(()) => None,
        })
    }

    async fn await_ready(&mut self, _: &BTreeSet<Host>) -> Result<Option<Failure>> {
        let failure = self.mode.await_ready(&mut self.attempt).await?;
        if failure.as_ref().is_some_and(|failure| failure.has_ended) {
            self.attempt.progress = Progress::Ended;
        }
        Ok(failure)
    }

    async fn find_crash(&self) -> Result<Option<Failure>> {
        let startup = Startup { restarts: Restarts::None, ..self.attempt.startup() };
        Ok(startup.find_exits().await?.into_iter().next())
    }

    async fn leave_paused(&self) -> Result<()> {
        say("Once the rollout has ended, run this command here again to remove the losing containers");
        Ok(())
    }

    async fn confirm(&mut self) -> Result<()> {
        let Attempt { site, records, plan, way_back, .. } = &mut self.attempt;
        records.set_undone(&plan.version, false)?;
        let is_release = matches!(plan.source, Source::File);

        if is_release && let Some(Unfinished { previous, .. }) = way_back {
            keep_images(&site.service, previous, images::PREVIOUS).await?;
            records.previous.set(Some(previous.clone()))?;
        }
        images::keep(&site.service, plan.new.first().unwrap_or(&plan.model), images::CURRENT).await;
        if is_release {
            records.failed.set(false)?;
        }
        Ok(())
    }

    async fn clean_up(&mut self, _: &BTreeSet<Host>) -> Result<()> {
        M::retire_old_version(&mut self.attempt).await?;
        self.attempt.records.unfinished.set(None)?;

        for name in &self.attempt.plan.companions.all() {
            let companion = self.service().other(name);
            if let Some(container) = companion.containers().await?.first() {
                images::keep(&companion, container, images::CURRENT).await;
            }
        }
        if let Err(error) = report::name_what_is_left(&self.attempt).await {
            warn(&error.describe().0);
        }
        Ok(())
    }

    async fn failure(&self, problem: &str) -> Failure {
        Failure { culprit: self.attempt.plan.new.first().cloned(), ..Failure::new(problem.to_owned()) }
    }

    async fn explain(&self, failure: &Failure) -> CommandError {
        let Attempt { site, plan, progress, .. } = &self.attempt;
        if let Some(container) = &failure.culprit {
            remark(&site.service.last_log_lines(container).await);
        }
        if let Source::File = plan.source
            && let Err(error) = plan.one_shots.name_suspects(&site.service, &plan.companions).await
        {
            warn(&error.describe().0);
        }

        let data = match *progress != Progress::Untouched && plan.has_data(&site.service) {
            true => format!("\n{DATA_WARNING}"),
            false => String::new(),
        };
        CommandError::RolloutFailed(format!(
            "{} {} {}{data}",
            site.registry.namespace, plan.version, failure.problem
        ))
    }

    async fn must_keep_running(&mut self) -> Result<Option<String>> {
        let late = M::late_workers(&self.attempt);
        let Attempt { site, plan, caution, progress, has_late_dependency, .. } = &mut self.attempt;
        let is_active =
            *has_late_dependency || site.service.refresh(&plan.new).await?.iter().any(Container::is_active);
        *progress = match (*progress, is_active) {
            (Progress::Untouched, true) => Progress::Starting,
            (Progress::Starting | Progress::Ready, false) => Progress::Ended,
            (known, _) => known,
        };

        let advice = match (react(plan.order, *caution, *progress), *progress) {
            (Reaction::GoBack, _) => return Ok(None),
            (Reaction::KeepRunning, Progress::Starting) if !late.is_empty() => &format!(
                "It keeps running. Run this command again to wait for it, and to update {}",
                late.join(", ")
            ),
            (Reaction::KeepRunning, Progress::Starting) => {
                "It keeps running. Run this command again to wait for it"
            }
            (Reaction::KeepRunning, _) => {
                "It keeps running, because the old version may not work with its data. Release a fixed version"
            }
            (Reaction::StayDown, _) => {
                "Nothing serves, because the file says `failure_action: pause`. Release a fixed version"
            }
        };
        Ok(Some(format!("{advice}. {}", self.way_back())))
    }

    async fn begin_withdrawal(&mut self) -> Result<()> {
        M::begin_withdrawal(&mut self.attempt).await
    }

    fn is_leftover(&self, node: &Node) -> bool {
        self.attempt.plan.new.iter().any(|container| is_node_of(node, container))
    }

    async fn finish_withdrawal(&mut self) -> Result<()> {
        let is_restored = M::finish_withdrawal(&self.attempt).await?;
        let Attempt { records, plan, .. } = &mut self.attempt;
        match plan.source {
            _ if !is_restored && !plan.new.is_empty() => {
                warn(&format!("keeping {}, because no other container serves", names(&plan.new)));
                Ok(())
            }
            Source::File => records.unfinished.set(None),
            Source::Record(_) => Ok(()),
        }
    }
}

async fn keep_images(service: &Service<'_>, previous: &Previous, role: &str) -> Result<()> {
    for (name, record) in previous.with_companions(service.name) {
        images::keep(&service.other(name), &record.model()?, role).await;
    }
    Ok(())
}

pub(super) fn interrupted() -> CommandError {
    CommandError::Unconfirmed(
        "interrupted; jobs, containers and a rollout keep running until you run this command again"
            .to_owned(),
    )
}
