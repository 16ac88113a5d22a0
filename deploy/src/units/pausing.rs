//! Keeps the old version stopped once a job or the new one has run, and decides what a failure then leaves running.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use kenger_types::{NamespaceName, ServiceVersion, Share};
use tokio::time::{Instant, sleep};

use super::paused::Paused;
use super::release::Release;
use super::startup::FailedStart;
use super::unit::{STATE_INTERVAL, Unit, UnitState};
use super::{installed, startup, template};
use crate::Result;
use crate::driver::registry::Registry;
use crate::driver::{self, Activity, OnFailure, Options, Pause};
use crate::machine::layout::failed;
use crate::machine::systemd;

/// How long a repeated command waits for a version that keeps restarting to exit again. One that runs longer may be migrating.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

/// The pause rule for one deployment. It does not apply to a rollback.
pub(super) struct Guard<'a> {
    registry: &'a Registry,
    unit: Unit,
    options: Options,
    on_failure: OnFailure,
    has_port: bool,
    /// The time within which the deployment should have ended.
    gap: Duration,
    /// The last version that has worked here.
    old: Option<ServiceVersion>,
    /// The version has been the stable one, and the command only watches it.
    is_proven: bool,
    /// Its job or its program may have run.
    has_run: bool,
    /// The old versions that no longer start at boot. `None` unless this deployment is the one that keeps them stopped.
    disabled: Option<Vec<Unit>>,
}

impl<'a> Guard<'a> {
    /// Precedes the installation of a version that `is_new`.
    pub(super) async fn new(
        registry: &'a Registry,
        release: &Release,
        options: Options,
        is_new: bool,
    ) -> Result<Self> {
        let current = installed::find_current(registry).await?;
        let mut candidates = current.into_iter().chain(Release::all(&release.namespace)?);
        let old = candidates.find(|other| other.outcome.is_good()).map(|other| other.version);
        Ok(Self {
            registry,
            unit: release.unit(),
            options,
            on_failure: release.lifecycle.on_failure.unwrap_or_default(),
            has_port: release.has_port(),
            gap: release.lifecycle.hold_timeout(),
            old: old.filter(|old| *old != release.version),
            is_proven: !is_new && release.outcome.is_good() && Paused::of(&release.unit())?.is_none(),
            has_run: !is_new,
            disabled: None,
        })
    }

    /// Precedes the job and the program. From then on, neither a reboot nor a command starts an old version that is stopped now.
    pub(super) async fn arm(&mut self) -> Result<()> {
        if self.has_run {
            return Ok(());
        }

        let earlier = Paused::read(&self.unit.namespace)?;
        // The declaration is about this version's data, and says nothing about that of a paused one.
        let inherited = earlier.as_ref().and_then(|earlier| earlier.displaced.clone());
        let own = self.old.clone().filter(|_| self.on_failure == OnFailure::Pause);
        let displaced = inherited.clone().or(own).filter(|displaced| *displaced != self.unit.version);

        if displaced.is_some() && startup::running_beside(&self.unit).await?.is_empty() {
            let disabled = self.disable_others().await?;
            self.disabled = inherited.is_none().then_some(disabled);
            self.record(displaced, true)?;
            let rollback_command = rollback_command(&self.unit.namespace);
            driver::announce_pause(self.registry, &self.unit.version, self.gap, rollback_command).await;
        } else if inherited.is_none() {
            Paused::end(&self.unit.namespace)?;
        } else {
            self.has_run = true;
            return Ok(());
        }

        self.has_run = true;
        match earlier {
            Some(earlier) => earlier.forget_version(&self.unit.version).await,
            None => Ok(()),
        }
    }

    /// Follows [`Self::arm`] and the job. If no old version may return, systemd restarts the new one from its first exit on.
    pub(super) async fn allow_restarts(&self) -> Result<()> {
        match Paused::of(&self.unit)?.and_then(|paused| paused.displaced) {
            Some(_) if self.safe_to_return().is_none() => self.unit.enable().await,
            _ => Ok(()),
        }
    }

    /// Returns the stopped versions if they have the same code as the new one, as after `app set`, and so suit its data.
    fn safe_to_return(&self) -> Option<&[Unit]> {
        self.disabled.as_deref().filter(|_| self.options.skips_jobs)
    }

    async fn disable_others(&self) -> Result<Vec<Unit>> {
        let mut disabled = Vec::new();
        for other in Release::all(&self.unit.namespace)? {
            if other.version != self.unit.version && other.unit().is_enabled().await {
                other.unit().stop().await?;
                disabled.push(other.unit());
            }
        }

        // A database syncs its migration, but systemd does not sync its links.
        let links = Path::new(systemd::UNIT_DIRECTORY).join("multi-user.target.wants");
        File::open(&links).and_then(|directory| directory.sync_all()).map_err(failed(&links))?;
        Ok(disabled)
    }

    fn record(&self, displaced: Option<ServiceVersion>, awaits_health: bool) -> Result<()> {
        let Unit { namespace, version, .. } = self.unit.clone();
        let Options { is_immediate, replace, .. } = self.options;
        let mut predecessors = BTreeSet::new();
        if let Some(earlier) = Paused::displacing(&namespace)? {
            predecessors = earlier.predecessors;
            predecessors.extend((earlier.version != version).then_some(earlier.version));
        }
        Paused { namespace, version, displaced, predecessors, awaits_health, is_immediate, replace }.save()
    }

    /// Is called after a failure. Returns `None` if the version is to be withdrawn.
    pub(super) async fn pause(&self, failed_start: Option<FailedStart>) -> Result<Option<Pause>> {
        if !self.has_run || self.is_proven {
            return Ok(None);
        }

        let recorded = Paused::read(&self.unit.namespace)?;
        let own = recorded.as_ref().filter(|paused| paused.version == self.unit.version);
        let is_running = self.unit.is_running().await?;
        let may_recover = failed_start.is_some() && is_running;
        let is_starting = may_recover && failed_start != Some(FailedStart::Crash);
        let is_slow = is_starting && failed_start == Some(FailedStart::Timeout);

        let returning = self.safe_to_return().filter(|_| !is_slow);
        let displaced = own.and_then(|own| own.displaced.clone()).filter(|_| returning.is_none());
        if displaced.is_none() && !(is_slow && self.on_failure == OnFailure::Pause) {
            if let Some(returning) = returning {
                self.unit.stop().await?;
                for unit in returning {
                    unit.enable().await?;
                }
            }
            if own.is_some() {
                Paused::end(&self.unit.namespace)?;
            }
            return Ok(None);
        }

        if own.is_some() || recorded.is_none() {
            self.record(displaced.clone(), may_recover)?;
        }
        let activity = if is_starting {
            self.let_it_start().await?;
            if is_slow { Activity::Running } else { Activity::Restarting }
        } else if self.keep_as_last_resort(is_running).await? {
            Activity::Restarting
        } else {
            Activity::Stopped
        };
        Ok(Some(Pause {
            activity,
            is_old_stopped: displaced.is_some(),
            old: displaced.or(self.old.clone()),
            is_site: self.has_port,
            stop_command: (activity != Activity::Stopped)
                .then(|| format!("kenger app stop {}", self.unit.namespace)),
        }))
    }

    /// Its rollout stays, because a version that has lost stops itself. The unit resumes the deployment once it is healthy.
    async fn let_it_start(&self) -> Result<()> {
        if startup::running_beside(&self.unit).await?.is_empty() {
            self.unit.enable().await?;
        }

        // Its hook may have looked for the record just before that was written.
        if self.unit.has_passed_check().await? {
            // Fails if the hook has started the same unit.
            let _ = template::start_resumption(&self.unit.namespace).await;
        }
        Ok(())
    }

    /// A version that has been healthy is better than none, even if it or a worker crashes. Returns false if it is stopped instead.
    async fn keep_as_last_resort(&self, is_running: bool) -> Result<bool> {
        let registry = self.registry;
        let version = &self.unit.version;
        if !is_running || registry.serving().await?.iter().any(|other| other != version.as_str()) {
            self.unit.stop().await?;
            registry.abort_if_orphaned(version).await?;
            return Ok(false);
        }

        if registry.active_rollout().await?.is_some_and(|active| active.to == *version) {
            registry.abort().await?;
        }
        if registry.share(version).await? < Share::ALL {
            registry.switch_to(version).await?;
        }
        Ok(true)
    }
}

/// Returns the running versions that must stop before `unit` starts, although it could run beside an old one.
pub(super) async fn superseded_by(unit: &Unit, is_rollback: bool) -> Result<Vec<Release>> {
    let mut superseded = Vec::new();
    for other in startup::running_beside(unit).await? {
        let locks_data = is_rollback && other.lifecycle.stop_first && Paused::of(&other.unit())?.is_some();
        // No request waits for a version without a port, so an overlap would gain nothing.
        if locks_data || !other.has_port() || is_stalled(&other).await? {
            superseded.push(other);
        }
    }
    Ok(superseded)
}

/// Returns true for a version that is starting, but whose deployment no command waits for.
pub(super) async fn is_stalled(release: &Release) -> Result<bool> {
    let unit = release.unit();
    Ok(matches!(unit.state().await?, UnitState::Starting(_))
        && (Paused::of(&unit)?.is_some() || startup::is_overdue(release).await?))
}

/// Returns true as soon as a version that keeps restarting has exited again. Stopping it then ends no migration.
pub(super) async fn awaits_restart(unit: &Unit) -> Result<bool> {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while !unit.is_awaiting_restart().await? {
        if unit.restarts().await? == 0 || Instant::now() >= deadline {
            return Ok(false);
        }
        sleep(STATE_INTERVAL).await;
    }
    Ok(true)
}

/// Returns true for a paused version without a port, as soon as one of its workers has exited again.
pub(super) async fn awaits_restart_of_worker(release: &Release) -> Result<bool> {
    let unit = release.unit();
    if release.has_port() || Paused::of(&unit)?.is_none() {
        return Ok(false);
    }

    for name in release.lifecycle.workers.keys() {
        if awaits_restart(&unit.worker(name)).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Ends the cluster's problem, unless the application is still paused.
pub(super) async fn retract_if_ended(registry: &Registry) {
    if matches!(Paused::read(&registry.namespace), Ok(None)) {
        driver::retract_pause(registry).await;
    }
}

pub(super) fn rollback_command(namespace: &NamespaceName) -> String {
    format!("kenger deploy {namespace} --rollback")
}
