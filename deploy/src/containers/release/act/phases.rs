//! An [`Attempt`] as the driver's [`Backend`]: each phase performs its steps of the plan.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_types::{Host, Node};
use tokio_util::sync::CancellationToken;

use super::attempt::{Attempt, Progress};
use super::judging::failure::Failure;
use super::judging::readiness::{Restarts, Startup};
use super::{neighbors, one_shots, pause, recording, report, steps, way_back};
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::docker::service::names;
use crate::containers::release::plan::Change;
use crate::containers::release::session::is_node_of;
use crate::containers::{labels, metadata};
use crate::driver::{self, Backend, Candidate, Pause, Tool};
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

impl Backend for Attempt<'_> {
    type Failure = Failure;

    const TOOL: Tool = Tool::Release;
    const WATCH_INTERVAL: Duration = POLL_INTERVAL;

    fn names_machine(node: &Node) -> bool {
        node.metadata.get(metadata::AGENT).is_some() && node.host.address().is_some()
    }

    fn candidate(&self) -> Candidate {
        let change = &self.plan.change;
        let way_forward = "The old version did not come back, and may not work with this data. Go forward: fix the new \
                           version, and release it";
        Candidate {
            version: change.version.clone(),
            is_new: change.needs_start,
            was_complete: change.is_idle(),
            uses_registry: labels::has_any(&self.model.config.labels),
            // Labels say that. A suggested route could bypass the password of a proxy, or of a route that the agent withholds.
            expects_route: false,
            rollback_command: self.rollback_command(),
            way_forward: Some(way_forward.to_owned()),
        }
    }

    fn detached(&self) -> CommandError {
        interrupted()
    }

    async fn install(&mut self) -> Result<()> {
        recording::secure_way_back(self).await
    }

    async fn make_room(&mut self) -> Result<()> {
        let steps = &self.plan.steps.make_room;
        if !steps.is_empty() {
            self.service().host.defer_signals().await?;
        }
        steps::run(self, steps).await.map(drop)
    }

    async fn run_jobs(&mut self, _: &CancellationToken) -> Result<Option<Failure>> {
        recording::note_first_run(self)?;
        pause::announce(self).await;
        let failure = steps::run(self, &self.plan.steps.jobs).await?;
        Ok(failure.map(|failure| Failure {
            problem: format!("was not started, because {}", failure.problem),
            ..failure
        }))
    }

    async fn start(&mut self) -> Result<Option<Failure>> {
        steps::run(self, &self.plan.steps.start).await
    }

    async fn await_ready(&mut self, _: &BTreeSet<Host>) -> Result<Option<Failure>> {
        let failure = steps::run(self, &self.plan.steps.await_ready).await?;
        if failure.as_ref().is_some_and(|failure| failure.has_ended) {
            self.progress = Progress::Ended;
        }
        Ok(failure)
    }

    async fn find_crash(&self) -> Result<Option<Failure>> {
        let startup = Startup { restarts: Restarts::None, ..self.startup() };
        Ok(startup.find_exits().await?.into_iter().next())
    }

    async fn leave_paused(&self) -> Result<()> {
        say("Once the rollout has ended, run this command here again to remove the losing containers");
        Ok(())
    }

    async fn confirm(&mut self) -> Result<()> {
        recording::note_victory(self).await
    }

    async fn clean_up(&mut self, _: &BTreeSet<Host>) -> Result<()> {
        let result = steps::run(self, &self.plan.steps.clean_up).await;
        // A step has failed after the addresses that they know have gone.
        if self.has_paused_dependants() {
            neighbors::restart_dependants(self).await;
        }
        // The old containers are gone by now, so the operator decides.
        if let Some(failure) = result? {
            failure.show_log(self.service()).await;
            let version = &self.plan.change.version;
            let problem = format!("{version} has won, but {}", failure.problem);
            driver::report_pause(&self.session.registry, version, &problem, Some(self.rollback_command()))
                .await;
            return Err(CommandError::Unconfirmed(format!(
                "{problem}; if that is intended, add --now\nRelease a fixed version. To go back: {}",
                self.rollback_command()
            )));
        }

        recording::note_end(self).await?;
        if let Err(error) = report::name_what_is_left(self).await {
            warn(&error.describe().0);
        }
        Ok(())
    }

    async fn failure(&self, problem: &str) -> Failure {
        Failure { culprit: self.new.first().cloned(), ..Failure::new(problem.to_owned()) }
    }

    async fn explain(&self, failure: &Failure) -> CommandError {
        failure.show_log(self.service()).await;
        if let Err(error) = one_shots::name_suspects(self).await {
            warn(&error.describe().0);
        }

        let Change { namespace, version, .. } = &self.plan.change;
        CommandError::RolloutFailed(format!("{namespace} {version} {}", failure.problem))
    }

    async fn pause(&mut self) -> Result<Option<Pause>> {
        pause::after_failure(self).await
    }

    async fn begin_withdrawal(&mut self) -> Result<()> {
        way_back::stop_new(self).await
    }

    fn is_leftover(&self, node: &Node) -> bool {
        self.new.iter().any(|container| is_node_of(node, container))
    }

    async fn finish_withdrawal(&mut self) -> Result<()> {
        if !way_back::take(self).await? && !self.new.is_empty() {
            warn(&format!("keeping {}, because no other container serves", names(&self.new)));
        } else if !self.is_rollback() {
            pause::withdraw_jobs(self).await?;
            self.records.unfinished.set(None)?;
        }
        Ok(())
    }
}

pub(crate) fn interrupted() -> CommandError {
    CommandError::Unconfirmed(
        "interrupted; jobs, containers and a rollout keep running until you run this command again"
            .to_owned(),
    )
}
