//! Starts a version, and puts everything back if it fails.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_types::{Host, Revision, ServiceVersion};
use tokio_util::sync::CancellationToken;

use super::backend::{Backend, Candidate, Options};
use super::conflict::{self, Course};
use super::machines;
use super::pause::report_pause;
use super::registry::{Registry, RolloutChoice};
use crate::process::terminal::warn;
use crate::{CommandError, Result};

/// How much longer requests are held if jobs run in the gap.
const JOBS_HOLD: Duration = Duration::from_secs(300);

pub(crate) struct Deployment<'a, B> {
    pub(crate) backend: B,
    pub(crate) options: Options,
    pub(super) candidate: Candidate,
    pub(super) registry: &'a Registry,
    /// The version's rollout, if it was there before the version's nodes.
    pub(super) rollout: Option<Revision>,
    /// The machines that served before the version started.
    pub(super) hosts_before: BTreeSet<Host>,
    stable_before: Option<ServiceVersion>,
}

impl<'a, B: Backend> Deployment<'a, B> {
    /// Changes nothing. The namespace must exist.
    pub(crate) async fn new(registry: &'a Registry, backend: B, options: Options) -> Result<Self> {
        let hosts_before = registry.serving_hosts().await?;
        let stable_before = registry.stable_version().await?;
        let candidate = backend.candidate();
        Ok(Self { backend, options, candidate, registry, rollout: None, hosts_before, stable_before })
    }

    /// Installs and starts the version, unless it runs. With `is_automatic`, the start of the rollout is left to the leader.
    pub(crate) async fn begin(&mut self, is_automatic: bool, interrupt: &CancellationToken) -> Result<()> {
        let version = &self.candidate.version;
        if self.candidate.uses_registry {
            self.rollout = self.begin_rollout(is_automatic).await?;
        }
        if let Some(stable) = self.stable_before.as_ref().filter(|stable| *stable != version)
            && self.hosts_before.is_empty()
            && !self.options.is_immediate
        {
            warn(&format!(
                "{} does not serve, so {version} replaces it without a comparison",
                stable.label()
            ));
        }

        if !self.candidate.is_new {
            return self.backend.install().await;
        }
        match self.start(interrupt).await {
            Ok(None) => Ok(()),
            Ok(Some(failure)) => Err(self.fail_with(&failure).await),
            Err(error) => Err(self.withdraw_for(error).await),
        }
    }

    async fn begin_rollout(&self, is_automatic: bool) -> Result<Option<Revision>> {
        let registry = self.registry;
        let version = &self.candidate.version;
        match conflict::course(&registry.rollouts().await?, version, self.options, B::TOOL)? {
            Course::Join(id) => return Ok(Some(id)),
            Course::StartBeside => return Ok(None),
            Course::Abort => registry.abort().await?,
            Course::Proceed => {}
        }

        match self.options.is_immediate {
            true => registry.begin_switch(version).await,
            false => {
                registry
                    .begin_rollout(version, RolloutChoice { again: self.options.again, is_automatic })
                    .await
            }
        }
    }

    async fn start(&mut self, interrupt: &CancellationToken) -> Result<Option<B::Failure>> {
        let backend = &mut self.backend;
        backend.install().await?;

        if !interrupt.is_cancelled() {
            backend.make_room().await?;
        }
        if interrupt.is_cancelled() {
            return Ok(Some(backend.failure("was not started, because the command was interrupted").await));
        }
        if !self.options.skips_jobs
            && let Some(failure) = backend.run_jobs(interrupt).await?
        {
            return Ok(Some(failure));
        }

        if !self.options.is_immediate {
            self.rollout = machines::start_paused(self.registry, &self.candidate.version, B::names_machine)
                .await?
                .or(self.rollout);
        }
        backend.start().await
    }

    /// Only this process would complete a switch, end a rollout whose version never registers, or pause for other machines.
    pub(crate) fn needs_this_process(&self) -> bool {
        let has_duties =
            self.rollout.is_some() || self.options.replace || machines::others(&self.hosts_before).is_some();
        self.options.is_immediate || (self.candidate.is_new && has_duties)
    }

    /// Withdraws the version, and returns the error to exit with. `problem` continues a sentence about the version.
    pub(crate) async fn fail(&mut self, problem: &str) -> CommandError {
        let failure = self.backend.failure(problem).await;
        self.fail_with(&failure).await
    }

    pub(super) async fn fail_with(&mut self, failure: &B::Failure) -> CommandError {
        let error = self.backend.explain(failure).await;
        self.withdraw_for(error).await
    }

    /// Withdraws the version if that is safe, and returns the error to exit with.
    pub(super) async fn withdraw_for(&mut self, cause: CommandError) -> CommandError {
        let advice = match self.backend.pause().await {
            // An unhealthy stable version must still come back after a reboot.
            Ok(None) if self.candidate.was_complete && self.rollout.is_none() => None,
            Ok(None) => self.withdraw().await,
            Ok(Some(pause)) => {
                let Candidate { version, rollback_command, .. } = &self.candidate;
                let way_back = pause.old.as_ref().map(|_| rollback_command.clone());
                report_pause(self.registry, version, &cause.describe().0, way_back).await;
                let serving = self.registry.serving().await.ok();
                Some(pause.advice(version, serving.as_ref(), rollback_command))
            }
            Err(error) => Some(format!(
                "Nothing was withdrawn, because it is unknown whether that is safe: {}\nRun this command again. To go back: {}",
                error.describe().0,
                self.candidate.rollback_command
            )),
        };
        match advice {
            Some(advice) => CommandError::Unconfirmed(format!("{}\n{advice}", cause.describe().0)),
            None => cause,
        }
    }

    /// Stops the version here, and brings back what it has displaced. No failed step prevents the next one. Returns advice if the
    /// operator has to act.
    async fn withdraw(&mut self) -> Option<String> {
        let stopped = self.backend.begin_withdrawal().await;
        let reverted = self.revert_split().await;
        let restored = self.backend.finish_withdrawal().await;

        let advice = self.candidate.way_forward.clone().filter(|_| restored.is_err());
        if let Err(error) = restored.and(stopped).and(reverted) {
            warn(&error.describe().0);
        }
        advice
    }

    /// Ends the version's rollout, unless that continues on other machines.
    async fn revert_split(&self) -> Result<()> {
        let registry = self.registry;
        let version = &self.candidate.version;
        let nodes = registry.online_nodes().await?;
        let runs_elsewhere = nodes
            .iter()
            .any(|node| node.metadata.version() == Some(version.as_str()) && !self.backend.is_leftover(node));

        match (registry.active_rollout().await?, &self.stable_before) {
            (Some(active), _)
                if active.to == *version
                    && (!runs_elsewhere || registry.is_paused_for_machines(&active).await?) =>
            {
                registry.abort().await
            }
            // The leader lets a healthy version take the place of one that is down.
            (None, Some(stable))
                if !runs_elsewhere
                    && stable != version
                    && registry.stable_version().await?.as_ref() == Some(version) =>
            {
                registry.switch_to(stable).await
            }
            _ => Ok(()),
        }
    }
}

/// Returns the longest gap of a stop-first deployment: the new version fails, and the old one starts again.
pub(crate) fn hold_timeout(stop: Duration, has_jobs: bool, start: Duration) -> Duration {
    let jobs = if has_jobs { JOBS_HOLD } else { Duration::ZERO };
    stop + jobs + 2 * start
}

/// The setting stays, so that it also bridges crashes and reboots.
pub(crate) async fn hold_requests(registry: &Registry, timeout: Duration) {
    if let Err(error) = registry.set_hold(Some(timeout)).await {
        warn(&format!("requests may fail until the program has started: {}", error.describe().0));
    }
}
