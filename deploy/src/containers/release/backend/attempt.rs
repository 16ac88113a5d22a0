//! The state of a release or rollback that is being carried out, and the steps in which its two modes differ.

use std::time::Duration;

use crate::Result;
use crate::containers::container::Container;
use crate::containers::release::judging::crashes::Watch;
use crate::containers::release::judging::reaction::{Caution, Progress};
use crate::containers::release::judging::readiness::{self, Restarts, Startup};
use crate::containers::release::parts::companions;
use crate::containers::release::parts::one_shots::{self, Moment};
use crate::containers::release::plan::{Plan, Source};
use crate::containers::release::project::service::Failure;
use crate::containers::release::records::previous::Previous;
use crate::containers::release::records::{Records, Unfinished};
use crate::containers::release::traffic::pause::Pause;
use crate::containers::release::traffic::site::{Site, stop_timeout};

/// The steps of the driver's [`Backend`](crate::driver::Backend) that depend on the order. A mode leaves out those that it does not need.
pub(super) trait Mode {
    async fn make_room(&mut self, _: &mut Attempt<'_>) -> Result<()> {
        Ok(())
    }

    /// Runs the `pre_start` hooks that Compose will skip.
    async fn run_skipped_hooks(_: &Attempt<'_>) -> Result<Option<Failure>> {
        Ok(None)
    }

    async fn start(attempt: &Attempt<'_>) -> Result<()>;

    /// Returns the workers that get the new version only after [`Self::await_ready`] has found it ready.
    fn late_workers(attempt: &Attempt<'_>) -> Vec<String>;

    async fn await_ready(&mut self, attempt: &mut Attempt<'_>) -> Result<Option<Failure>>;

    /// Replaces what still runs the old version once the new one has won.
    async fn retire_old_version(_: &mut Attempt<'_>) -> Result<()> {
        Ok(())
    }

    async fn begin_withdrawal(_: &mut Attempt<'_>) -> Result<()> {
        Ok(())
    }

    /// Returns false if there is no other version to serve, so that the new containers stay.
    async fn finish_withdrawal(attempt: &Attempt<'_>) -> Result<bool>;
}

pub(super) struct Attempt<'a> {
    pub(super) site: &'a Site<'a>,
    pub(super) records: &'a mut Records,
    pub(super) plan: Plan,
    /// False if an earlier command has started the version.
    pub(super) is_new: bool,
    pub(super) way_back: Option<Unfinished>,
    pub(super) caution: Caution,
    pub(super) progress: Progress,
    /// A dependency runs the new version, but has not become healthy. It may be migrating.
    pub(super) has_late_dependency: bool,
    dependants: Option<Pause>,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(site: &'a Site<'a>, records: &'a mut Records, plan: Plan) -> Self {
        let (way_back, pauses) = match plan.source {
            Source::File => (records.unfinished.get().clone(), site.service.definition.pauses_on_failure()),
            Source::Record(_) => (None, false),
        };
        let caution = match plan.has_data(&site.service) {
            _ if pauses => Caution::Pause,
            true => Caution::Data,
            false => Caution::None,
        };
        let is_new = plan.needs_start();
        let progress = if is_new { Progress::Untouched } else { Progress::Starting };
        Self {
            site,
            records,
            plan,
            is_new,
            way_back,
            caution,
            progress,
            has_late_dependency: false,
            dependants: None,
        }
    }

    /// False for a first start, and for one of unchanged containers.
    pub(super) fn replaces_containers(&self) -> bool {
        !self.plan.old.is_empty() || self.way_back.is_some()
    }

    /// Returns how long requests may have to wait.
    pub(super) fn gap(&self) -> Duration {
        let has_jobs = self.plan.jobs.has_work()
            || !self.plan.companions.one_shots.is_empty()
            || !self.site.service.definition.pre_start.is_empty();
        let dependencies = self.plan.companions.dependencies.iter();
        // The old and the new containers of each may have to stop.
        let stops: Duration =
            dependencies.map(|name| 2 * stop_timeout(&self.site.service.containers_at_start(name))).sum();
        readiness::gap(self.site, &self.plan.old, &self.plan.model, has_jobs) + stops
    }

    pub(super) fn startup(&self) -> Startup<'_> {
        let restarts = Restarts::at_start(self.plan.order, self.caution);
        Startup { site: self.site, containers: &self.plan.new, restarts }
    }

    /// Also starts the dependencies that change, and the one-shots that they may need.
    pub(super) async fn run_jobs(&mut self) -> Result<Option<Failure>> {
        let service = &self.site.service;
        let patience = readiness::recovery_timeout(self.site);
        self.progress = Progress::Starting;

        let mut failure = self.plan.jobs.run(service, &mut self.plan.one_shots, patience).await?;
        if let Some(dependency) = self.failed_dependency(failure.as_ref())
            && self.restart_after_migration(std::slice::from_ref(dependency)).await?
        {
            failure = self.plan.jobs.run(service, &mut self.plan.one_shots, patience).await?;
        }
        self.has_late_dependency =
            self.failed_dependency(failure.as_ref()).is_some_and(Container::is_running);
        Ok(failure)
    }

    /// Returns the culprit if it has changed with the service.
    fn failed_dependency<'f>(&self, failure: Option<&'f Failure>) -> Option<&'f Container> {
        let culprit = failure?.culprit.as_ref()?;
        self.plan.companions.contains(culprit.compose_label("service")?).then_some(culprit)
    }

    /// Waits until the new containers are ready, and starts the one-shots that need them.
    pub(super) async fn until_ready(&mut self) -> Result<Option<Failure>> {
        let service = &self.site.service;
        if self.plan.new.iter().any(Container::is_active) {
            self.plan.one_shots.start(service, Moment::Started).await;
        }

        let mut failure = self.startup().until_ready(Duration::ZERO).await?;
        if failure.is_some() {
            let mut servers =
                companions::containers(service, &self.working(&self.plan.companions.dependencies)).await?;
            servers.extend_from_slice(&self.plan.new);
            if self.restart_after_migration(&servers).await? {
                failure = self.startup().until_ready(Duration::ZERO).await?;
            }
        }
        if failure.is_none() {
            self.progress = Progress::Ready;
            self.plan.one_shots.start(service, Moment::Ready).await;
        }
        Ok(failure)
    }

    /// A program may exit until a one-shot has migrated its data, on which the old version may then fail. So this waits for the one-shots,
    /// and restarts those of the `containers` that are down. Returns false if no one-shot can be the cause.
    async fn restart_after_migration(&self, containers: &[Container]) -> Result<bool> {
        let service = &self.site.service;
        let Plan { source: Source::File, companions, one_shots, .. } = &self.plan else {
            return Ok(false);
        };
        let find_failed = async || -> Result<Vec<Container>> {
            Ok(service.refresh(containers).await?.into_iter().filter(Container::has_failed).collect())
        };

        let failed = find_failed().await?;
        let mut migrating = one_shots.started(service, companions).await?;
        migrating.retain(|one_shot| one_shots::is_late(one_shot, &failed));
        if !one_shots::await_end(service, &migrating, "the start").await? {
            return Ok(false);
        }
        service.apply("restart", &find_failed().await?).await.map(|()| true)
    }

    /// Gives these companions the new version.
    pub(super) async fn bring_along(&self, names: &[String]) -> Result<()> {
        let service = &self.site.service;
        match &self.plan.source {
            Source::File => companions::update(service, names).await?,
            Source::Record(record) => companions::restore(service, names, &record.companions).await,
        }
        Ok(())
    }

    /// Returns those of the companions that were working with the old version. The failure of another one says nothing about the new.
    pub(super) fn working(&self, names: &[String]) -> Vec<String> {
        let record = |name: &String| self.way_back.as_ref()?.previous.companions.get(name)?.as_ref();
        let was_working =
            |record: &Previous| !record.was_crashing && record.model().is_ok_and(|model| model.is_active());
        names.iter().filter(|name| record(name).is_some_and(was_working)).cloned().collect()
    }

    pub(super) async fn watch_companions(&self) -> Result<Watch> {
        let names = if self.plan.judges { self.working(&self.plan.companions.all()) } else { Vec::new() };
        Watch::begin(&self.site.service, names).await
    }

    pub(super) async fn pause_dependants(&mut self) {
        if self.dependants.is_none() {
            self.dependants = Some(Pause::begin(self.site, self.plan.order, self.gap()).await);
        }
    }

    pub(super) async fn resume_dependants(&mut self) {
        if let Some(pause) = self.dependants.take() {
            pause.end().await;
        }
    }
}
