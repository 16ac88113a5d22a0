//! The driver's back end for systemd units.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use kenger_types::{Host, Node, ServiceVersion};
use tokio_util::sync::CancellationToken;

use super::attempt::Attempt;
use super::cleanup::{stop_losers, warn_of_overwritten_files};
use super::definition::Definition;
use super::history::History;
use super::paused::Paused;
use super::pausing::{self, Guard};
use super::release::{Release, Snapshot};
use super::startup::{self, FailedStart, Failure};
use super::{account, directories, hand_over, installed, names, one_off};
use crate::driver::registry::Registry;
use crate::driver::{self, Backend, Candidate, Deployment, OnFailure, Options, Pause, Tool, machines};
use crate::machine::inventory;
use crate::machine::network::AUTO_PORTS;
use crate::process::env::unix_seconds;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

pub(super) struct Units<'a> {
    registry: &'a Registry,
    definition: Definition,
    release: Release,
    options: Options,
    /// `None` if the version was running already.
    snapshot: Option<Snapshot>,
    /// The versions that were stopped first.
    suspended: Vec<Release>,
    /// `None` for a rollback, which goes back after any failure.
    guard: Option<Guard<'a>>,
    /// The deployment had paused before this command.
    was_paused: bool,
    failed_start: Option<FailedStart>,
    /// In Unix seconds.
    log_since: u64,
}

impl<'a> Units<'a> {
    /// Installs and starts the version, unless it runs.
    pub(super) async fn deploy(
        registry: &'a Registry,
        mut definition: Definition,
        mut release: Release,
        options: Options,
        interrupt: &CancellationToken,
    ) -> Result<Deployment<'a, Self>> {
        let unit = &definition.unit;
        let snapshot = if unit.is_running().await? { None } else { Some(Snapshot::take(unit).await?) };
        let is_automatic = account::prepare(registry).await?;

        if !definition.has_port()
            && (!registry.serving_hosts().await?.is_empty() || !registry.routes().await?.is_empty())
        {
            return Err(CommandError::Usage(format!(
                "{} gets requests, which workers cannot serve; add `-- PROGRAM`, or give them another namespace",
                unit.namespace
            )));
        }

        if snapshot.is_some() {
            directories::check(&definition).await?;
            let highest = Release::all(&release.namespace)?.iter().map(Release::rank).max();
            definition.invocation.rank = highest.unwrap_or_default().saturating_add(1);
            release.invocation = definition.invocation.clone();
            Attempt::record(registry, &release, options).await?;
        }

        let guard = match options.is_rollback {
            true => None,
            false => Some(Guard::new(registry, &release, options, snapshot.is_some()).await?),
        };
        let units = Self {
            registry,
            was_paused: Paused::of(&release.unit())?.is_some(),
            definition,
            release,
            options,
            snapshot,
            suspended: Vec::new(),
            guard,
            failed_start: None,
            log_since: unix_seconds(),
        };
        let mut deployment = Deployment::new(registry, units, options).await?;
        deployment.begin(is_automatic, interrupt).await?;
        Ok(deployment)
    }

    /// Only this process would check new workers, or end a pause.
    pub(super) fn needs_this_process(&self) -> Result<bool> {
        Ok((self.is_new() && !self.release.lifecycle.workers.is_empty()) || self.pause_to_end()?.is_some())
    }

    /// Records that the outcome no longer depends on this process.
    pub(super) async fn hand_over(&self) -> Result<()> {
        self.end_pause().await?;
        if self.is_unproven() { Attempt::forget(&self.definition.unit) } else { Ok(()) }
    }

    /// Watching another version that runs ends no pause.
    fn pause_to_end(&self) -> Result<Option<Paused>> {
        Ok(Paused::read(&self.release.namespace)?.filter(|_| self.is_unproven() || self.options.is_rollback))
    }

    /// Needs the application's lock.
    async fn end_pause(&self) -> Result<()> {
        let Some(paused) = self.pause_to_end()? else {
            pausing::retract_if_ended(self.registry).await;
            return Ok(());
        };
        if paused.version != *self.version() && pausing::is_stalled(&Release::load(&paused.unit())?).await? {
            paused.unit().stop().await?;
        }
        Paused::end(&paused.namespace)?;
        driver::retract_pause(self.registry).await;
        paused.forget_version(self.version()).await
    }

    async fn arm(&mut self) -> Result<()> {
        match &mut self.guard {
            Some(guard) => guard.arm().await,
            None => Ok(()),
        }
    }

    /// Waits for the program, and tests a version that is new.
    async fn await_version(&self, is_last_check: bool) -> Result<Option<Failure>> {
        let Self { release, registry, .. } = self;
        let failure = startup::await_program(&release.unit(), release).await?;
        match failure {
            None if !self.is_unproven() => Ok(None),
            // No job delays the return of a server.
            None if self.options.is_rollback && !is_last_check => startup::probation(release, false).await,
            None => hand_over::await_and_judge(release, registry, is_last_check).await,
            failure => Ok(failure),
        }
    }

    /// Returns true unless an earlier command has seen the version start successfully.
    fn is_unproven(&self) -> bool {
        self.is_new() || self.was_paused
    }

    fn version(&self) -> &ServiceVersion {
        &self.release.version
    }

    fn is_new(&self) -> bool {
        self.snapshot.is_some()
    }

    fn rollback_command(&self) -> String {
        pausing::rollback_command(&self.release.namespace)
    }

    fn with_start_hint(&self, mut failure: Failure) -> Failure {
        failure.problem += &self.definition.hidden_runtime_hint().unwrap_or_default();
        failure
    }
}

impl Backend for Units<'_> {
    type Failure = Failure;

    const TOOL: Tool = Tool::Deploy;
    const WATCH_INTERVAL: Duration = Duration::from_millis(500);

    /// Other ports do not come from `kenger deploy`.
    fn names_machine(node: &Node) -> bool {
        AUTO_PORTS.contains(&node.port.get())
    }

    fn candidate(&self) -> Candidate {
        Candidate {
            version: self.version().clone(),
            is_new: self.is_new(),
            was_complete: !self.is_unproven(),
            uses_registry: true,
            expects_route: self.release.has_port(),
            rollback_command: self.rollback_command(),
            way_forward: None,
        }
    }

    fn detached(&self) -> CommandError {
        CommandError::Unconfirmed(format!(
            "the deployment of {} continues, and the losing version stops automatically. Repeat this command to \
             watch it, or end it with `{}`",
            self.version(),
            self.rollback_command()
        ))
    }

    async fn install(&mut self) -> Result<()> {
        let unit = &self.definition.unit;
        installed::declare_on_failure(self.registry, self.definition.lifecycle.on_failure).await?;
        inventory::record(&self.registry.client, &self.definition.record()).await;
        if !self.is_new() {
            say(&format!("{} {} runs already, as {unit}", unit.namespace, unit.version));
            return Ok(());
        }

        self.definition.report_links();
        self.definition.warnings().iter().for_each(|warning| warn(warning));
        say(&format!("starting {} {} as {unit}", unit.namespace, unit.version));
        if self.guard.is_some() {
            self.definition.lift_start_timeout()?;
        }
        self.definition.install().await?;
        self.release.save()
    }

    async fn make_room(&mut self) -> Result<()> {
        let Definition { unit, lifecycle, .. } = &self.definition;
        let is_rollback = self.options.is_rollback;
        if lifecycle.stop_first {
            driver::hold_requests(self.registry, lifecycle.hold_timeout()).await;
            self.suspended = startup::running_beside(unit).await?;
        } else {
            self.suspended = pausing::superseded_by(unit, is_rollback).await?;
        }

        // The command may be killed during the drain.
        if !is_rollback && self.suspended.iter().any(|other| other.outcome.is_good()) {
            let gap = lifecycle.hold_timeout();
            driver::announce_pause(self.registry, &unit.version, gap, self.rollback_command()).await;
        }

        let goes_back = lifecycle.on_failure == Some(OnFailure::Rollback) && !is_rollback;
        for other in &self.suspended {
            let plan = match goes_back && other.outcome.is_good() {
                true => format!("; it starts again if {} fails (--on-failure rollback)", unit.version),
                false => String::new(),
            };
            say(&format!("stopping {} first{plan}", other.version));
            other.unit().suspend_within(lifecycle.drain_timeout()).await?;
        }
        Ok(())
    }

    async fn run_jobs(&mut self, interrupt: &CancellationToken) -> Result<Option<Failure>> {
        if self.definition.lifecycle.before.is_some() {
            self.arm().await?;
        }
        let failure = one_off::run_before(&self.definition, interrupt).await?;
        Ok(failure.map(|failure| self.with_start_hint(failure)))
    }

    async fn start(&mut self) -> Result<Option<Failure>> {
        self.arm().await?;
        self.release.is_pending = false;
        self.release.is_stopped = false;
        self.release.save()?;
        if let Some(guard) = &self.guard {
            guard.allow_restarts().await?;
        }
        self.definition.unit.start().await.map(|()| None)
    }

    async fn await_ready(&mut self, hosts_before: &BTreeSet<Host>) -> Result<Option<Failure>> {
        let Options { is_immediate, is_rollback, .. } = self.options;
        let is_last_check = match is_rollback {
            true => !self.release.has_port(),
            false => is_immediate || hosts_before.is_empty(),
        };
        if let Some(failure) = self.await_version(is_last_check).await? {
            self.failed_start = Some(failure.start.unwrap_or(FailedStart::Crash));
            // A queue that is down must not keep the requests on a broken version.
            let is_of_worker = failure.unit.to_string() != self.release.unit().to_string();
            if !(is_rollback && is_of_worker && self.release.has_port()) {
                return Ok(Some(self.with_start_hint(failure)));
            }
            warn(&format!("the worker {} has crashed, but the rollback continues", failure.unit));
        }
        warn_of_separate_data(&self.release, hosts_before).map(|()| None)
    }

    /// Members of earlier releases accept no reports of crashes.
    async fn find_crash(&self) -> Result<Option<Failure>> {
        if self.is_unproven() { startup::crashed_worker(&self.release).await } else { Ok(None) }
    }

    async fn leave_paused(&self) -> Result<()> {
        stop_losers(self.registry, Some(self.version())).await
    }

    async fn confirm(&mut self) -> Result<()> {
        // Otherwise the command has handed over already, and has no lock.
        if self.options.is_immediate {
            self.end_pause().await?;
        }
        History::update(self.registry, |history| history.confirm(self.version(), self.options.is_rollback))
            .await?;
        Ok(())
    }

    async fn clean_up(&mut self, hosts_before: &BTreeSet<Host>) -> Result<()> {
        let Release { namespace, version, .. } = &self.release;
        stop_losers(self.registry, (!self.options.is_rollback).then_some(version)).await?;
        for host in hosts_before.difference(&self.registry.serving_hosts().await?) {
            warn(&format!("{host} no longer serves {namespace}; run this command there too"));
        }
        Ok(())
    }

    async fn failure(&self, problem: &str) -> Failure {
        let worker = self.registry.crashed_worker(self.version()).await;
        let unit = worker.map_or_else(|| self.release.unit(), |name| self.release.unit().worker(&name));
        Failure::new(unit, problem.to_owned())
    }

    async fn explain(&self, failure: &Failure) -> CommandError {
        failure.to_error(&self.definition, self.log_since).await
    }

    async fn pause(&mut self) -> Result<Option<Pause>> {
        let Some(guard) = &self.guard else { return Ok(None) };
        let pause = guard.pause(self.failed_start).await?;
        if pause.is_some() {
            warn_of_overwritten_files(self.registry, self.version()).await?;
        }
        Ok(pause)
    }

    async fn begin_withdrawal(&mut self) -> Result<()> {
        let unit = self.release.unit();
        match &self.snapshot {
            Some(snapshot) => snapshot.restore(&unit).await,
            None => unit.stop().await,
        }
    }

    async fn finish_withdrawal(&mut self) -> Result<()> {
        for release in &self.suspended {
            // The others were only finishing their requests.
            if release.unit().is_enabled().await {
                say(&format!("starting {} again", release.version));
                release.unit().start().await?;
                if let Some(failure) = startup::await_program(&release.unit(), release).await? {
                    let definition = installed::definition(release, self.registry)?;
                    return Err(failure.to_error(&definition, self.log_since).await);
                }
            }
        }
        warn_of_overwritten_files(self.registry, self.version()).await
    }
}

fn warn_of_separate_data(release: &Release, serving: &BTreeSet<Host>) -> Result<()> {
    let Some(others) = machines::others(serving) else { return Ok(()) };
    let namespace = &release.namespace;
    let directory = names::state_directory(namespace);
    let fact =
        format!("{namespace} also runs on {others}, and each machine has a separate {}", directory.display());

    // It is also the home directory, where libraries keep hidden caches.
    let mut entries = fs::read_dir(&directory).into_iter().flatten().flatten();
    if release.lifecycle.stop_first
        || entries.any(|entry| !entry.file_name().to_string_lossy().starts_with('.'))
    {
        warn(&format!(
            "{fact}, so requests see different data. Use a database or storage that all machines share, or run `kenger app \
             remove {namespace}` on all but one"
        ));
    } else if Release::all(namespace)?.len() == 1 {
        // This machine cannot see the others' directories.
        warn(&format!(
            "{fact}. It is empty here: if it has uploads or a database there, this machine lacks them"
        ));
    }
    Ok(())
}
