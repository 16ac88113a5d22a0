//! Starts a version, and puts everything back if it fails.

use std::collections::BTreeSet;

use kenger_types::{Host, Revision, ServiceVersion};
use tokio_util::sync::CancellationToken;

use super::cleanup::warn_of_overwritten_files;
use super::definition::Definition;
use super::registry::{Registry, RolloutChoice};
use super::release::{Release, Snapshot};
use super::startup::{self, Failure};
use super::{machines, one_off};
use crate::machine::terminal::{say, warn};
use crate::machine::{CommandError, Result, inventory, unix_seconds};

#[derive(Clone, Copy)]
pub(super) struct Options {
    /// The version gets all requests once it is healthy.
    pub(super) is_immediate: bool,
    pub(super) is_rollback: bool,
    /// The code has run here, so it needs no migration.
    pub(super) skips_before: bool,
    /// The version may have lost before.
    pub(super) again: bool,
    /// The rollout of another version is aborted.
    pub(super) replace: bool,
}

pub(super) struct Deployment {
    pub(super) release: Release,
    pub(super) options: Options,
    /// The version's rollout, if it was there before the unit.
    pub(super) rollout: Option<Revision>,
    /// The machines that served before the version started.
    pub(super) hosts_before: BTreeSet<Host>,
    stable_before: Option<ServiceVersion>,
    /// `None` if the version was running already.
    snapshot: Option<Snapshot>,
    /// The versions that were stopped first.
    suspended: Vec<Release>,
    /// In Unix seconds.
    log_since: u64,
    /// Follows the reason why the version has not started.
    start_hint: String,
}

impl Deployment {
    /// Installs and starts the version, unless it runs.
    pub(super) async fn begin(
        registry: &Registry,
        definition: &Definition,
        release: Release,
        options: Options,
        interrupt: &CancellationToken,
    ) -> Result<Self> {
        let unit = &definition.unit;
        let version = &unit.version;
        let snapshot = if unit.is_running().await? { None } else { Some(Snapshot::take(unit).await?) };
        let is_automatic = registry.prepare().await?;
        let hosts_before = registry.serving_hosts().await?;
        let stable_before = registry.stable_version().await?;

        if !definition.has_port() && (!hosts_before.is_empty() || !registry.routes().await?.is_empty()) {
            return Err(CommandError::Usage(format!(
                "{} gets requests, which workers cannot serve; add `-- PROGRAM`, or give them another namespace",
                unit.namespace
            )));
        }

        let Options { is_immediate, again, replace, .. } = options;
        let rollout = if (is_immediate || replace) && registry.can_start_beside_rollout(version).await? {
            None
        } else if is_immediate {
            registry.begin_switch(version).await?
        } else {
            registry.begin_rollout(version, RolloutChoice { again, replace, is_automatic }).await?
        };
        if let Some(stable) = stable_before.as_ref().filter(|stable| *stable != version)
            && hosts_before.is_empty()
            && !is_immediate
        {
            warn(&format!(
                "{} does not serve, so {version} replaces it without a comparison",
                stable.label()
            ));
        }
        inventory::record(&registry.client, &definition.record()).await;

        let mut deployment = Self {
            release,
            options,
            rollout,
            hosts_before,
            stable_before,
            snapshot,
            suspended: Vec::new(),
            log_since: unix_seconds(),
            start_hint: definition.hidden_runtime_hint().unwrap_or_default(),
        };
        if !deployment.is_new() {
            say(&format!("{} {version} runs already, as {unit}", unit.namespace));
            return Ok(deployment);
        }
        match deployment.start(registry, definition, interrupt).await {
            Ok(None) => Ok(deployment),
            Ok(Some(failure)) => Err(deployment.fail_to_start(registry, failure).await),
            Err(error) => deployment.withdraw(registry).await.and(Err(error)),
        }
    }

    async fn start(
        &mut self,
        registry: &Registry,
        definition: &Definition,
        interrupt: &CancellationToken,
    ) -> Result<Option<Failure>> {
        let unit = &definition.unit;
        definition.warnings().iter().for_each(|warning| warn(warning));
        say(&format!("starting {} {} as {unit}", unit.namespace, unit.version));
        definition.install().await?;
        self.release.save()?;

        if definition.lifecycle.stop_first && !interrupt.is_cancelled() {
            hold_requests(registry, &self.release).await;
            self.suspended = startup::running_beside(unit).await?;
            for other in &self.suspended {
                say(&format!("stopping {} first", other.version));
                other.unit().suspend_within(definition.lifecycle.drain_timeout()).await?;
            }
        }
        if interrupt.is_cancelled() {
            let problem = "was not started, because the command was interrupted".to_owned();
            return Ok(Some(Failure { unit: unit.clone(), problem }));
        }
        if !self.options.skips_before
            && let Some(failure) = one_off::run_before(definition, interrupt).await?
        {
            return Ok(Some(failure));
        }

        if !self.options.is_immediate {
            self.rollout = machines::start_paused(registry, &unit.version).await?.or(self.rollout);
        }
        self.release.is_pending = false;
        self.release.save()?;
        unit.start().await.map(|()| None)
    }

    /// Returns true if this command has started the version.
    pub(super) fn is_new(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Only this process would complete a switch, end a rollout whose version never registers, check the workers, or pause for
    /// other machines.
    pub(super) fn needs_this_process(&self) -> bool {
        let has_duties = self.rollout.is_some()
            || self.options.replace
            || !self.release.lifecycle.workers.is_empty()
            || machines::others(&self.hosts_before).is_some();
        self.options.is_immediate || (self.is_new() && has_duties)
    }

    pub(super) async fn fail_to_start(&self, registry: &Registry, mut failure: Failure) -> CommandError {
        failure.problem += &self.start_hint;
        self.fail_with(registry, &failure).await
    }

    pub(super) async fn fail_with(&self, registry: &Registry, failure: &Failure) -> CommandError {
        let error = failure.to_error(self.log_since).await;
        let withdrawn = self.withdraw(registry).await;
        if let Err(error) = withdrawn.and(warn_of_overwritten_files(registry, &self.release.version).await) {
            warn(&error.describe().0);
        }
        error
    }

    /// Stops the version here, and brings back what it has displaced. No failed step prevents the next one.
    pub(super) async fn withdraw(&self, registry: &Registry) -> Result<()> {
        let unit = self.release.unit();
        let stopped = match (&self.snapshot, self.rollout) {
            (Some(snapshot), _) => snapshot.restore(&unit).await,
            (None, Some(_)) => unit.stop().await,
            // An unhealthy stable version must still come back after a reboot.
            (None, None) => return Ok(()),
        };
        let reverted = self.revert_split(registry).await;

        for release in &self.suspended {
            // The others were only finishing their requests.
            if release.unit().is_enabled().await {
                say(&format!("starting {} again", release.version));
                release.unit().start().await?;
                if let Some(failure) = startup::await_program(&release.unit(), release).await? {
                    return Err(failure.to_error(self.log_since).await);
                }
            }
        }
        stopped.and(reverted)
    }

    /// Ends the version's rollout, unless that continues on other machines.
    async fn revert_split(&self, registry: &Registry) -> Result<()> {
        let version = &self.release.version;
        let runs_elsewhere = registry.has_online_node(version).await?;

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

/// The setting stays, so that it also bridges crashes and reboots. Members of release 0.4 reject it.
pub(super) async fn hold_requests(registry: &Registry, release: &Release) {
    if let Err(error) = registry.set_hold(Some(release.lifecycle.hold_timeout())).await {
        warn(&format!("requests may fail until the program has started: {}", error.describe().0));
    }
}
