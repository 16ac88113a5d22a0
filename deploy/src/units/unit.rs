//! Starts, stops and inspects the systemd unit of one version, and its *companions*, whose names continue with a colon.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;
use std::{fmt, fs};

use kenger_types::{NamespaceName, ServiceVersion};
use nix::libc::ENOTCONN;
use procfs::process::Process;
use procfs::{Current, LockKind};
use tokio::time::{sleep, timeout};

use super::names;
use crate::Result;
use crate::machine::layout::Layout;
use crate::machine::systemd;
use crate::process::terminal::warn;
use crate::run::END_DRAIN;
use crate::run::port::PortOwner;

/// Interval between looks at a unit.
pub(super) const STATE_INTERVAL: Duration = Duration::from_millis(200);
/// How long a command waits for a version that has lost to finish its requests.
pub(super) const DRAIN_PATIENCE: Duration = Duration::from_secs(30);
/// How long a program may take to exit after its drain, before a warning.
const EXIT_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Unit {
    pub(super) namespace: NamespaceName,
    pub(super) version: ServiceVersion,
    /// The name without `.service`.
    pub(super) stem: String,
}

/// How far a unit has come.
pub(super) enum UnitState {
    /// With the reason why it is not ready, once there is one.
    Starting(String),
    /// Healthy and registered.
    Ready,
    Stopping,
    Stopped,
}

impl UnitState {
    fn of([state, job, errno, status]: [String; 4]) -> Self {
        // See `notify::ready_but_unregistered`.
        let is_registered = errno.parse() != Ok(ENOTCONN);
        match state.as_str() {
            "active" | "reloading" if is_registered => Self::Ready,
            "deactivating" => Self::Stopping,
            "inactive" | "failed" if job.is_empty() => Self::Stopped,
            _ => Self::Starting(status),
        }
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.service", self.stem)
    }
}

impl Unit {
    pub(super) fn new(namespace: &NamespaceName, version: &ServiceVersion) -> Self {
        Self { stem: names::unit(namespace, version), namespace: namespace.clone(), version: version.clone() }
    }

    /// With `*` in the name, this is a pattern for systemd's programs.
    pub(super) fn companion(&self, name: &str) -> Self {
        Self { stem: format!("{}:{name}", self.stem), ..self.clone() }
    }

    pub(super) fn worker(&self, name: &str) -> Self {
        self.companion(&format!("worker-{name}"))
    }

    /// Returns the transient unit of `--before`.
    pub(super) fn before(&self) -> Self {
        self.companion("before")
    }

    /// Returns the second instance, which serves during a restart.
    pub(super) fn spare(&self) -> Self {
        self.companion("spare")
    }

    pub(super) fn ports(&self) -> PortOwner<'_> {
        PortOwner { namespace: &self.namespace, version: Some(self.version.as_str()) }
    }

    pub(super) fn file(&self) -> PathBuf {
        Path::new(systemd::UNIT_DIRECTORY).join(self.to_string())
    }

    /// Returns the existing files of the unit and its companions.
    pub(super) fn files(&self) -> Vec<PathBuf> {
        let companions = self.companion("").stem;
        files_in(systemd::UNIT_DIRECTORY, &companions)
            .chain([self.file()])
            .filter(|path| path.is_file())
            .collect()
    }

    /// Returns the drop-in that exists until the version has been healthy for the first time.
    pub(super) fn first_start_file(&self) -> PathBuf {
        Path::new(systemd::UNIT_DIRECTORY).join(format!("{self}.d/first-start.conf"))
    }

    pub(super) fn environment_file(&self) -> PathBuf {
        Layout::System.app_file(&format!("{}.env", self.stem))
    }

    /// Overrides the variables whose values name a [link](super::links). No name of a unit has a `+`.
    pub(super) fn pinned_environment_file(&self) -> PathBuf {
        Layout::System.app_file(&format!("{}+pinned.env", self.stem))
    }

    pub(super) async fn state(&self) -> Result<UnitState> {
        let names = ["ActiveState", "Job", "StatusErrno", "StatusText"];
        systemd::properties(&self.to_string(), names).await.map(UnitState::of)
    }

    pub(super) async fn is_running(&self) -> Result<bool> {
        Ok(!matches!(self.state().await?, UnitState::Stopped))
    }

    /// Returns true once the program has been healthy in this run, even if it is not registered or its hooks still run.
    pub(super) async fn has_passed_check(&self) -> Result<bool> {
        let [state] = systemd::properties(&self.to_string(), ["SubState"]).await?;
        Ok(["start-post", "running"].contains(&state.as_str()))
    }

    /// Returns true between a failure and the restart.
    pub(super) async fn has_crashed(&self) -> Result<bool> {
        let [state, result] = systemd::properties(&self.to_string(), ["SubState", "Result"]).await?;
        Ok(state == "auto-restart" && result != "success")
    }

    /// As [`Self::has_crashed`], but after any exit.
    pub(super) async fn is_awaiting_restart(&self) -> Result<bool> {
        systemd::properties(&self.to_string(), ["SubState"]).await.map(|[state]| state == "auto-restart")
    }

    /// Returns how often systemd has restarted it since a command has started it.
    pub(super) async fn restarts(&self) -> Result<u64> {
        let [restarts] = systemd::properties(&self.to_string(), ["NRestarts"]).await?;
        Ok(restarts.parse().unwrap_or_default())
    }

    /// Returns true if the program has an exclusive lock on a file.
    pub(super) fn has_file_lock(&self) -> bool {
        let name = self.to_string();
        let locks = procfs::locks().unwrap_or_default();
        let owners =
            locks.iter().filter(|lock| matches!(lock.kind, LockKind::Write)).filter_map(|lock| lock.pid);
        let mut groups = owners.flat_map(|pid| Process::new(pid)?.cgroups()).flatten();
        groups.any(|group| Path::new(&group.pathname).ends_with(&name))
    }

    /// As [`Self::is_running`], but first lets a unit finish that is stopping. One open stream must not delay a rollback for minutes.
    pub(super) async fn is_running_after_drain(&self) -> Result<bool> {
        let stopped = async {
            while matches!(self.state().await?, UnitState::Stopping) {
                sleep(STATE_INTERVAL).await;
            }
            Ok(())
        };
        self.limit_drain(DRAIN_PATIENCE, stopped).await?;
        self.is_running().await
    }

    /// Waits for `stopped`, and ends the drain after `limit`. The program gets no second signal: systemd kills one that hangs.
    async fn limit_drain(&self, limit: Duration, stopped: impl Future<Output = Result<()>>) -> Result<()> {
        let mut stopped = pin!(stopped);
        if let Ok(result) = timeout(limit + EXIT_PATIENCE, &mut stopped).await {
            return result;
        }

        warn(&format!(
            "{self} has not stopped within {limit:?}; ending its drain, and waiting for the program to exit"
        ));
        // Fails if it has just exited.
        let kill = ["kill", "--kill-who=main", "--signal", END_DRAIN.as_str(), &self.to_string()];
        let _ = systemd::systemctl(&kill).await;
        stopped.await
    }

    async fn main_process(&self) -> Result<Option<Process>> {
        let [pid] = systemd::properties(&self.to_string(), ["MainPID"]).await?;
        Ok(pid.parse().ok().and_then(|pid| Process::new(pid).ok()))
    }

    /// Returns how long its main process has been running.
    pub(super) async fn uptime(&self) -> Result<Option<Duration>> {
        Ok(self.main_process().await?.and_then(|process| {
            let started_seconds = process.stat().ok()?.starttime / procfs::ticks_per_second();
            procfs::Uptime::current()
                .ok()?
                .uptime_duration()
                .checked_sub(Duration::from_secs(started_seconds))
        }))
    }

    /// Returns true if it starts at boot.
    pub(super) async fn is_enabled(&self) -> bool {
        systemd::systemctl(&["--quiet", "is-enabled", &self.to_string()]).await.is_ok()
    }

    /// Makes it start at boot, and restart after each exit.
    pub(super) async fn enable(&self) -> Result<()> {
        systemd::systemctl(&["enable", &self.to_string()]).await
    }

    /// Returns before the unit is ready.
    pub(super) async fn start(&self) -> Result<()> {
        systemd::systemctl(&["start", "--no-block", &self.to_string()]).await
    }

    /// Returns an id that changes with each start.
    pub(super) async fn invocation_id(&self) -> Result<String> {
        systemd::properties(&self.to_string(), ["InvocationID"]).await.map(|[id]| id)
    }

    /// As [`Self::invocation_id`], but `None` unless the unit's process is running.
    pub(super) async fn current_run(&self) -> Result<Option<String>> {
        let [state, id] = systemd::properties(&self.to_string(), ["SubState", "InvocationID"]).await?;
        Ok((state == "running").then_some(id))
    }

    /// Drains and stops the program and its companions. A reboot starts them again.
    pub(super) async fn suspend(&self) -> Result<()> {
        systemd::systemctl(&["stop", &self.companion("*").to_string(), &self.to_string()]).await
    }

    /// As [`Self::suspend`], for a version that may have been deployed with a longer drain.
    pub(super) async fn suspend_within(&self, limit: Duration) -> Result<()> {
        self.limit_drain(limit, self.suspend()).await
    }

    /// As [`Self::stop`], but returns before the drain has ended.
    pub(super) async fn begin_stop(&self) -> Result<()> {
        let name = self.to_string();
        systemd::systemctl(&["stop", "--no-block", &self.companion("*").to_string(), &name]).await?;
        systemd::systemctl(&["disable", &name]).await
    }

    /// As [`Self::suspend`], but also for later boots.
    pub(super) async fn stop(&self) -> Result<()> {
        if !self.file().exists() {
            return Ok(());
        }

        let name = self.to_string();
        // In this order, because a unit that is just starting enables itself.
        self.suspend().await?;
        systemd::systemctl(&["disable", &name]).await?;
        self.forget_failure().await;
        Ok(())
    }

    pub(super) async fn forget_failure(&self) {
        // Fails unless the unit has failed.
        let _ =
            systemd::systemctl(&["reset-failed", &self.companion("*").to_string(), &self.to_string()]).await;
    }
}

pub(super) fn files_in(directory: &str, prefix: &str) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(move |entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_active_unit_is_ready_only_once_its_node_is_registered() {
        let active = |errno: &str| UnitState::of(["active", "", errno, "why"].map(str::to_owned));
        assert!(matches!(active("0"), UnitState::Ready));
        assert!(matches!(active(&ENOTCONN.to_string()), UnitState::Starting(why) if why == "why"));
    }
}
