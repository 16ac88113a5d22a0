//! The driver's back end for containers: carries out a [`Plan`].

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_types::{Host, Node, ServiceVersion};
use tokio_util::sync::CancellationToken;

use super::host::POLL_INTERVAL;
use super::pause::Pause;
use super::plan::Plan;
use super::readiness::{self, Startup};
use super::records::{Records, Unfinished};
use super::service::{Failure, names};
use super::site::{Site, is_node_of};
use super::{checks, hooks, images, neighbors, way_back};
use crate::machine::compose::container::{Container, Mount};
use crate::machine::compose::{labels, metadata};
use crate::machine::driver::{Backend, Deployment};
use crate::machine::run::short_runs::RUN_MIN;
use crate::machine::terminal::{remark, say, warn};
use crate::machine::{CommandError, Result, eventually};

/// How long a version must stay ready if no rollout judges it.
const PROBATION: Duration = RUN_MIN;
/// The agent creates a route just after it has registered the first node.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Replacement<'a> {
    site: &'a Site<'a>,
    records: &'a mut Records,
    plan: Plan,
    is_new: bool,
    way_back: Option<Unfinished>,
    /// A job, a hook or the version itself has had access to data.
    may_have_written: bool,
    dependants: Option<Pause>,
}

/// Takes a deployment from its beginning to its end.
pub(super) async fn carry_out(mut deployment: Deployment<'_, Replacement<'_>>) -> Result<()> {
    let steps = async {
        // A release starts its rollout before its containers, so that it learns of an obstacle before anything runs.
        deployment.begin(false, &deployment.backend.site.service.host.closed).await?;
        let stage = deployment.establish().await?;
        deployment.conclude(stage).await
    };
    let result = steps.await;
    deployment.backend.resume_dependants().await;
    result
}

impl<'a> Replacement<'a> {
    pub(super) fn new(site: &'a Site<'a>, records: &'a mut Records, plan: Plan) -> Self {
        let way_back = records.unfinished.get().clone().filter(|_| plan.restored.is_none());
        Self {
            site,
            records,
            is_new: plan.needs_start(),
            plan,
            way_back,
            may_have_written: false,
            dependants: None,
        }
    }

    fn is_rollback(&self) -> bool {
        self.plan.restored.is_some()
    }

    /// False for a first start, and for one of unchanged containers.
    fn replaces_containers(&self) -> bool {
        !self.plan.old.is_empty() || self.way_back.is_some()
    }

    fn has_jobs(&self) -> bool {
        self.plan.jobs.has_work()
            || (!self.is_rollback() && !self.site.service.definition.pre_start.is_empty())
    }

    fn writable_data(&self) -> Option<&Mount> {
        self.plan.model.mounts.iter().find(|mount| mount.is_writable_data())
    }

    fn startup(&self) -> Startup<'_> {
        Startup { site: self.site, containers: &self.plan.new, order: self.plan.order }
    }

    async fn pause_dependants(&mut self) {
        if self.dependants.is_none() {
            let gap = readiness::gap(self.site, &self.plan.old, &self.plan.model, self.has_jobs());
            self.dependants = Some(Pause::begin(self.site, self.plan.order, gap).await);
        }
    }

    async fn resume_dependants(&mut self) {
        if let Some(pause) = self.dependants.take() {
            pause.end().await;
        }
    }

    async fn start_containers(&self) -> Result<()> {
        let service = &self.site.service;
        let Plan { new, old, replicas, .. } = &self.plan;
        match (&self.plan.restored, self.plan.stops_first()) {
            (None, false) => service.start_beside(new, old).await,
            (None, true) => service.replace(old, *replicas).await,
            (Some(_), false) => way_back::start(self.site, new).await.map(drop),
            (Some(previous), true) => {
                previous.take_over(service).await?;
                way_back::start(self.site, &service.containers().await?).await.map(drop)
            }
        }
    }

    /// Stands in for the rollout that a stop-first release does not have.
    async fn judge(&self) -> Result<Option<Failure>> {
        if let Some(failure) = self.startup().until_ready(PROBATION).await? {
            return Ok(Some(failure));
        }

        let before = self.way_back.as_ref().and_then(|way_back| way_back.findings.as_ref());
        let current = self.site.service.refresh(&self.plan.new).await?;
        let Some((before, container)) = before.zip(current.first()).filter(|_| self.plan.runs_checks) else {
            return Ok(None);
        };
        let regression = checks::find_regression(self.site, container, before).await?;
        Ok(regression.map(|finding| {
            Failure::of(container, format!("fails a check: {finding}; if that is intended, add --now"))
        }))
    }

    /// Names what the release has not achieved.
    async fn report(&self) -> Result<()> {
        let Site { service, registry, .. } = self.site;
        let (own, others) = self.site.partition_nodes(&self.plan.new).await?;
        if own.is_empty() {
            warn(&format!("no gateway reaches {}; see `kengerctl cluster status`", service.name));
        }
        for node in
            others.iter().filter(|node| node.held && !self.plan.old.iter().any(|old| is_node_of(node, old)))
        {
            let name = node.metadata.get(metadata::CONTAINER_NAME).unwrap_or("a node");
            warn(&format!("{name} at {} is on standby; run this command there too", node.host));
        }

        let before = self.way_back.as_ref().map(|way_back| way_back.previous.containers()).transpose()?;
        neighbors::warn_of_moved_addresses(service, before.as_ref().unwrap_or(&self.plan.old)).await?;
        if self.is_rollback() {
            return Ok(());
        }

        neighbors::warn_of_outdated(service).await;
        let check_routes = async || {
            let routes = registry.routes().await?;
            match service.labels.routes.iter().find(|route| !routes.contains(route)) {
                Some(route) => Err(CommandError::Unavailable(format!(
                    "{} has not got the route {route}; see `kengerctl cluster status`",
                    registry.namespace
                ))),
                None => Ok(()),
            }
        };
        eventually(ROUTE_TIMEOUT, check_routes).await
    }
}

impl Backend for Replacement<'_> {
    type Failure = Failure;

    const WATCH_INTERVAL: Duration = POLL_INTERVAL;

    fn version(&self) -> &ServiceVersion {
        &self.plan.version
    }

    fn is_new(&self) -> bool {
        self.is_new
    }

    fn was_complete(&self) -> bool {
        !self.is_new && !self.replaces_containers()
    }

    fn uses_registry(&self) -> bool {
        labels::has_any(&self.plan.model.config.labels)
    }

    /// Labels say that. A suggested route could bypass the password of a proxy, or of a route that the agent withholds.
    fn expects_route(&self) -> bool {
        false
    }

    fn gap(&self) -> Option<Duration> {
        let has_gap = self.plan.stops_first() && self.replaces_containers();
        has_gap.then(|| readiness::gap(self.site, &self.plan.old, &self.plan.model, self.has_jobs()))
    }

    fn rollback_command(&self) -> String {
        self.site.service.flags.release_line(&[self.site.service.name, "--rollback"])
    }

    fn detached(&self) -> CommandError {
        interrupted()
    }

    async fn install(&mut self) -> Result<()> {
        let service = &self.site.service;
        if self.is_rollback() {
            // The records keep naming the target, so that an interrupted rollback can be repeated.
            if self.plan.stops_first() && self.plan.old.iter().any(Container::is_running) {
                self.way_back = way_back::secure(self.site, &self.plan, None).await?;
            }
            return Ok(());
        }

        self.way_back = way_back::secure(self.site, &self.plan, self.way_back.clone()).await?;
        self.records.unfinished.set(self.way_back.clone())?;
        if let Some(Unfinished { previous, .. }) = &self.way_back {
            keep_image(self.site, &previous.model()?, images::CURRENT).await;
            if let Some(addition) = service.addition() {
                warn(&format!(
                    "once this release has succeeded, --rollback cannot restore {addition}; to go back, release the old file"
                ));
            }
        }
        Ok(())
    }

    async fn stop_others(&mut self) -> Result<()> {
        let Site { service, registry, .. } = self.site;
        service.host.defer_signals().await?;
        if self.plan.old.is_empty() {
            return Ok(());
        }

        say(&format!("stopping {} first", names(&self.plan.old)));
        self.site.drain_before_gap(registry, &self.plan.old).await?;
        self.pause_dependants().await;
        // Otherwise Compose stops them as it replaces them. That is the shortest gap for callers that bypass the gateways.
        if self.plan.jobs.has_work() || self.is_rollback() {
            service.apply("stop", &self.plan.old).await?;
        }
        Ok(())
    }

    async fn run_jobs(&mut self, _: &CancellationToken) -> Result<Option<Failure>> {
        self.may_have_written = self.has_jobs();
        let service = &self.site.service;
        let Plan { new, old, jobs, .. } = &self.plan;
        if let Some(failure) = jobs.run(service).await? {
            return Ok(Some(Failure {
                problem: format!("was not started, because {}", failure.problem),
                ..failure
            }));
        }

        // Compose runs the hooks only if it starts all containers of the service.
        let are_skipped =
            !self.plan.stops_first() && old.iter().any(|old| old.is_running() || old.is_halted());
        match new.first() {
            Some(first) if are_skipped && !new.iter().any(Container::is_running) => {
                hooks::pre_start(service, first).await
            }
            _ => Ok(None),
        }
    }

    async fn start(&mut self) -> Result<Option<Failure>> {
        say(&format!("starting {} {}", self.site.registry.namespace, self.plan.version));
        self.may_have_written |= self.writable_data().is_some();
        let started = self.start_containers().await;

        let mut new = self.site.service.containers().await?;
        new.retain(|container| !container.is_in(&self.plan.old));
        for container in &mut new {
            let before =
                self.plan.new.iter().find(|before| before.id() == container.id() && before.is_active());
            container.restart_count = before.map_or(0, |before| before.restart_count);
        }
        self.plan.new = new;

        Ok(match started {
            Err(error) => Some(self.failure(&format!("did not start: {}", error.describe().0)).await),
            Ok(()) if self.plan.new.is_empty() => Some(Failure::new("has no container".to_owned())),
            Ok(()) => None,
        })
    }

    async fn await_ready(&mut self, _: &BTreeSet<Host>) -> Result<Option<Failure>> {
        let failure = self.startup().until_ready(Duration::ZERO).await?;
        if failure.is_some() || self.gap().is_none() {
            return Ok(failure);
        }
        neighbors::restart_dependants(self.site).await;
        self.resume_dependants().await;
        self.judge().await
    }

    async fn find_crash(&self) -> Result<Option<Failure>> {
        Ok(self.startup().find_exits().await?.into_iter().next())
    }

    async fn leave_paused(&self) -> Result<()> {
        say("Once the rollout has ended, run this command here again to remove the losing containers");
        Ok(())
    }

    async fn confirm(&mut self) -> Result<()> {
        if self.is_rollback() {
            return Ok(());
        }

        if let Some(Unfinished { previous, .. }) = &self.way_back {
            keep_image(self.site, &previous.model()?, images::PREVIOUS).await;
            self.records.previous.set(Some(previous.clone()))?;
        }
        keep_image(self.site, self.plan.new.first().unwrap_or(&self.plan.model), images::CURRENT).await;
        self.records.failed.set(false)
    }

    async fn clean_up(&mut self, _: &BTreeSet<Host>) -> Result<()> {
        let Plan { version, new, old, .. } = &self.plan;
        if !self.plan.stops_first() && self.replaces_containers() {
            if !old.is_empty() && !self.site.drain_losers(old, new).await? {
                return Err(CommandError::Unconfirmed(format!(
                    "no node of {version} gets requests, so the old containers stay; see `kengerctl node list {}`",
                    self.site.registry.namespace
                )));
            }

            // A dependant may use the old addresses until its restart.
            if self.site.service.dependants().any(|(_, dependency)| dependency.restart) {
                self.site.service.host.defer_signals().await?;
                self.pause_dependants().await;
            }
            self.site.remove(&self.plan.old).await?;
            neighbors::restart_dependants(self.site).await;
            self.resume_dependants().await;
        }

        self.records.unfinished.set(None)?;
        if let Err(error) = self.report().await {
            warn(&error.describe().0);
        }
        Ok(())
    }

    async fn failure(&self, problem: &str) -> Failure {
        Failure { problem: problem.to_owned(), culprit: self.plan.new.first().cloned() }
    }

    async fn explain(&self, failure: &Failure) -> CommandError {
        if let Some(container) = &failure.culprit {
            remark(&self.site.service.last_log_lines(container).await);
        }
        let data = if self.may_have_written {
            "\nData may have changed, and going back does not undo that."
        } else {
            ""
        };
        CommandError::RolloutFailed(format!(
            "{} {} {}{data}",
            self.site.registry.namespace, self.plan.version, failure.problem
        ))
    }

    async fn must_keep_running(&self) -> Result<Option<String>> {
        let Some(data) = self.writable_data().filter(|_| self.plan.stops_first()) else { return Ok(None) };
        if self.startup().find_exits().await?.len() == self.plan.new.len() {
            return Ok(None);
        }

        let service = &self.site.service;
        let way_back = match &self.way_back {
            _ if self.is_rollback() => {
                format!("To return to the file's version: {}", service.flags.release_line(&[service.name]))
            }
            Some(_) => format!("To go back: {}", self.rollback_command()),
            None => "There is no version to go back to".to_owned(),
        };
        Ok(Some(format!(
            "It keeps running, because it may be migrating {}. Run this command again to wait for it. {way_back}",
            data.destination
        )))
    }

    /// After an overlap, the new containers leave only once the old ones have their requests back.
    async fn stop(&mut self) -> Result<()> {
        if !self.plan.stops_first() || self.way_back.is_none() {
            return Ok(());
        }

        let Site { service, registry, .. } = self.site;
        service.host.defer_signals().await?;
        let new = service.refresh(&self.plan.new).await?;
        let drained = self.site.drain_before_gap(registry, &new).await;
        self.pause_dependants().await;
        service.apply("stop", &new).await.and(drained)
    }

    fn is_leftover(&self, node: &Node) -> bool {
        self.plan.new.iter().any(|container| is_node_of(node, container))
    }

    async fn restore_others(&mut self) -> Result<()> {
        let Plan { new, old, .. } = &self.plan;
        let is_restored = match &self.way_back {
            _ if !self.plan.stops_first() => self.site.retire(new, old).await?,
            Some(way_back) => way_back::take(self.site, &way_back.previous).await.map(|()| true)?,
            // Without a record, only containers that still exist can return.
            None => {
                let running = Vec::from_iter(old.iter().filter(|old| old.is_running()).cloned());
                let remaining = self.site.service.refresh(&running).await?;
                way_back::resume(self.site, &remaining).await?;
                !remaining.is_empty()
            }
        };

        if !is_restored && !new.is_empty() {
            warn(&format!("keeping {}, because no other container serves", names(new)));
        } else if !self.is_rollback() {
            self.records.unfinished.set(None)?;
        }
        Ok(())
    }
}

async fn keep_image(site: &Site<'_>, container: &Container, role: &str) {
    if images::tag(&site.service, &container.image, role).await.is_err() {
        warn(&format!("cannot keep the image of {} for --rollback", container.name()));
    }
}

pub(super) fn interrupted() -> CommandError {
    CommandError::Unconfirmed(
        "interrupted; jobs, containers and a rollout keep running until you run this command again"
            .to_owned(),
    )
}
