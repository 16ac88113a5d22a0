//! The state of a release or rollback that is being carried out.

use std::collections::BTreeSet;
use std::time::Duration;

use super::judging::crashes::Watch;
use super::judging::readiness::{self, Startup};
use super::judging::visitors::Visitors;
use super::traffic::drain::stop_timeout;
use super::traffic::holds::Holds;
use super::traffic::pause::Pause;
use crate::containers::container::Container;
use crate::containers::release::docker::service::Service;
use crate::containers::release::plan::step::ONE_SHOTS_WAIT_MAX;
use crate::containers::release::plan::{Goal, Origin, Plan, Reaction};
use crate::containers::release::records::previous::Previous;
use crate::containers::release::records::{Records, Unfinished};
use crate::containers::release::session::Session;
use crate::containers::release::snapshot::Observation;
use crate::{CommandError, Result};

/// How far the new version has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// It has not become ready.
    Starting,
    /// It has been ready.
    Ready,
    /// It has exited for good.
    Ended,
}

pub(super) struct Attempt<'a> {
    pub(super) plan: &'a Plan,
    /// The project before the first step.
    pub(super) seen: &'a Observation,
    pub(super) session: &'a Session<'a>,
    pub(super) holds: &'a Holds<'a>,
    pub(super) records: &'a mut Records,

    /// What a rollback restores.
    pub(super) target: Option<Previous>,
    /// Describes the new containers.
    pub(super) model: Container,
    /// With the restarts that do not count. When stopping first, they may not exist until the old ones are gone.
    pub(super) new: Vec<Container>,
    pub(super) old: Vec<Container>,
    pub(super) way_back: Option<Unfinished>,

    pub(super) progress: Progress,
    /// An earlier command has run a job or a version on the data of the way back.
    pub(super) has_run_before: bool,
    /// No container shows that.
    pub(super) has_run_hooks: bool,
    /// Containers that are only created may have replaced the old version's stopped ones.
    pub(super) has_retired_old: bool,
    /// The temporary names of planned images whose tags have moved.
    pub(super) aliases: BTreeSet<String>,
    /// A dependency runs the new version, but has not become healthy. It may be migrating.
    pub(super) has_late_dependency: bool,
    /// The containers of an interrupted command's jobs, which this one has seen to their end.
    pub(super) earlier_jobs: Vec<Container>,
    /// Also those that an interrupted command has started.
    pub(super) started_one_shots: Vec<String>,
    /// The one-shots that were running when the version became ready.
    pub(super) late_one_shots: Vec<Container>,
    /// What is left of [`ONE_SHOTS_WAIT_MAX`].
    pub(super) time_for_one_shots: Duration,
    pub(super) is_shielded: bool,
    pub(super) visitors: Option<Visitors>,
    pause: Option<Pause>,
}

impl<'a> Attempt<'a> {
    pub(super) async fn new(
        plan: &'a Plan,
        seen: &'a Observation,
        session: &'a Session<'a>,
        holds: &'a Holds<'a>,
        records: &'a mut Records,
    ) -> Result<Self> {
        let unfinished = records.unfinished.get().clone();
        let (target, way_back) = match &plan.goal {
            Goal::Release | Goal::Withdrawal => (None, unfinished),
            Goal::Rollback(Origin::UnfinishedRelease) => {
                (unfinished.map(|unfinished| unfinished.previous), None)
            }
            Goal::Rollback(Origin::LastRelease) => (records.previous.get().clone(), None),
            Goal::Rollback(Origin::Containers(names)) => {
                let kept = seen.named(names);
                let inspected = session.service.host.inspect(kept.iter().map(Container::id)).await?;
                (Some(Previous::new(inspected, &kept[0].image, plan.change.version.clone())), None)
            }
        };
        let model = target.as_ref().map(Previous::model).transpose()?.or_else(|| seen.sample.clone());
        let model = model.ok_or_else(|| CommandError::Other("the plan is not final".to_owned()))?;

        let mut started_one_shots = plan.one_shots();
        started_one_shots.retain(|name| !plan.steps.would_start(name));
        Ok(Self {
            plan,
            seen,
            session,
            holds,
            records,
            target,
            model,
            new: seen.named(&plan.change.new),
            old: seen.named(&plan.change.old),
            way_back,
            progress: Progress::Starting,
            has_run_before: !plan.change.needs_start,
            has_run_hooks: false,
            has_retired_old: false,
            aliases: BTreeSet::new(),
            has_late_dependency: false,
            earlier_jobs: Vec::new(),
            started_one_shots,
            late_one_shots: Vec::new(),
            time_for_one_shots: ONE_SHOTS_WAIT_MAX,
            is_shielded: false,
            visitors: None,
            pause: None,
        })
    }

    pub(super) fn service(&self) -> &'a Service<'a> {
        &self.session.service
    }

    pub(super) fn is_rollback(&self) -> bool {
        self.target.is_some()
    }

    pub(super) fn rollback_command(&self) -> String {
        self.service().flags.release_line(&[self.service().name, "--rollback"])
    }

    /// Returns how long requests may have to wait.
    pub(super) fn gap(&self) -> Duration {
        let Plan { steps, companions, .. } = self.plan;
        let has_jobs = steps.has_jobs()
            || !companions.one_shots.is_empty()
            || !self.service().definition.pre_start.is_empty();
        // The old and the new containers of each may have to stop.
        let stops: Duration =
            companions.dependencies.iter().map(|name| 2 * stop_timeout(&self.seen.of_service(name))).sum();
        readiness::gap(self.session, &self.old, &self.model, has_jobs) + stops
    }

    /// Stops containers of the old version. If a failure would pause, a reboot must not start them either.
    pub(super) async fn stop_old(&self, containers: &[Container]) -> Result<()> {
        match self.plan.reaction {
            Reaction::Pause => self.service().stop_for_good(containers).await,
            Reaction::DeclaredReturn | Reaction::Return => self.service().apply("stop", containers).await,
        }
    }

    pub(super) async fn stop_old_companions(&self, names: &[String]) -> Result<()> {
        let mut active = self.service().containers_of_all(names).await?;
        active.retain(Container::is_active);
        self.stop_old(&active).await
    }

    pub(super) fn startup(&self) -> Startup<'_> {
        Startup {
            keeps_drained: self.is_shielded,
            back_ends: &self.plan.companions.dependencies,
            ..Startup::of(self.session, &self.new)
        }
    }

    /// Returns those of the companions that were working with the old version. The failure of another one says nothing about the new.
    pub(super) fn working(&self, names: &[String]) -> Vec<String> {
        let record = |name: &String| self.way_back.as_ref()?.previous.companions.get(name)?.as_ref();
        let was_working =
            |record: &Previous| !record.was_crashing && record.model().is_ok_and(|model| model.is_active());
        names.iter().filter(|name| record(name).is_some_and(was_working)).cloned().collect()
    }

    pub(super) async fn watch_companions(&self, names: &[String]) -> Result<Watch> {
        let names = if self.plan.judges { self.working(names) } else { Vec::new() };
        Watch::begin(self.service(), names).await
    }

    /// Only the version's requests from now on count.
    pub(super) async fn count_visitors(&mut self) {
        self.visitors = Visitors::begin(&self.session.registry, &self.plan.change.version).await;
    }

    pub(super) async fn pause_dependants(&mut self) {
        if self.pause.is_none() {
            self.pause = Some(
                Pause::begin(self.session, self.holds, &self.plan.dependants, self.seen, self.gap()).await,
            );
        }
    }

    pub(super) fn has_paused_dependants(&self) -> bool {
        self.pause.is_some()
    }

    pub(super) async fn end_pause(&mut self) {
        if let Some(pause) = self.pause.take() {
            pause.end().await;
        }
    }
}
