//! Keeps the old version stopped once a job or the new one has run, and decides what a failure then leaves running.

use std::fs::File;
use std::path::Path;

use kenger_types::{ServiceVersion, Share};

use super::paused::Paused;
use super::release::Release;
use super::unit::{Unit, UnitState};
use super::{installed, startup, template};
use crate::Result;
use crate::driver::registry::Registry;
use crate::driver::{OnFailure, Options, Pause};
use crate::machine::layout::failed;
use crate::machine::systemd;

/// The pause rule for one deployment. It does not apply to a rollback.
pub(super) struct Guard<'a> {
    registry: &'a Registry,
    unit: Unit,
    options: Options,
    on_failure: OnFailure,
    /// The last version that has worked here.
    old: Option<ServiceVersion>,
    /// The version has been the stable one, and the command only watches it.
    is_proven: bool,
    /// Its job or its program may have run.
    has_run: bool,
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
            old: old.filter(|old| *old != release.version),
            is_proven: !is_new && release.outcome.is_good() && Paused::of(&release.unit())?.is_none(),
            has_run: !is_new,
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
            self.disable_others().await?;
            self.record(displaced, true)?;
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

    async fn disable_others(&self) -> Result<()> {
        for other in Release::all(&self.unit.namespace)? {
            if other.version != self.unit.version && other.unit().is_enabled().await {
                other.unit().stop().await?;
            }
        }

        // A database syncs its migration, but systemd does not sync its links.
        let links = Path::new(systemd::UNIT_DIRECTORY).join("multi-user.target.wants");
        File::open(&links).and_then(|directory| directory.sync_all()).map_err(failed(&links))
    }

    fn record(&self, displaced: Option<ServiceVersion>, awaits_health: bool) -> Result<()> {
        let Unit { namespace, version, .. } = self.unit.clone();
        let Options { is_immediate, replace, .. } = self.options;
        Paused { namespace, version, displaced, awaits_health, is_immediate, replace }.save()
    }

    /// Is called after a failure. Returns `None` if the version is to be withdrawn.
    pub(super) async fn pause(&self, has_timed_out: bool) -> Result<Option<Pause>> {
        if !self.has_run || self.is_proven {
            return Ok(None);
        }

        let recorded = Paused::read(&self.unit.namespace)?;
        let own = recorded.as_ref().filter(|paused| paused.version == self.unit.version);
        let displaced = own.and_then(|own| own.displaced.clone());
        let is_running = self.unit.is_running().await?;
        let is_slow = has_timed_out && is_running;
        if displaced.is_none() && !(is_slow && self.on_failure == OnFailure::Pause) {
            if own.is_some() {
                Paused::end(&self.unit.namespace)?;
            }
            return Ok(None);
        }

        if own.is_some() || recorded.is_none() {
            self.record(displaced.clone(), is_slow)?;
        }
        let keeps_running = match is_slow {
            true => self.let_it_start().await.map(|()| true)?,
            false => self.keep_as_last_resort(is_running).await?,
        };
        Ok(Some(Pause {
            keeps_running,
            is_old_stopped: displaced.is_some(),
            old: displaced.or(self.old.clone()),
        }))
    }

    /// Its rollout stays, because a version that has lost stops itself. The unit resumes the deployment once it is healthy.
    async fn let_it_start(&self) -> Result<()> {
        if startup::running_beside(&self.unit).await?.is_empty() {
            systemd::systemctl(&["enable", &self.unit.to_string()]).await?;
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
        if locks_data || is_stalled(&other).await? {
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
