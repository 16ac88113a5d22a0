//! What happens around a version's program: the command before it, its workers, and its timeouts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{Args, ValueEnum};
use kenger_types::inventory::worker_name;
use kenger_types::parse;
use serde::{Deserialize, Serialize};

use crate::driver::OnFailure;
use crate::{CommandError, Result, driver};

/// Unlike dash, it replaces itself with a simple command, which then gets the stop signal.
pub(super) const SHELL: &str = "/bin/bash";
const WORKERS_MAX: usize = 32;
/// The leader assumes the same, in `rollout/start_timeout.rs`.
const START_SECONDS: u64 = 60;
const HANG_SECONDS: u64 = 60;
const DRAIN_SECONDS: u64 = 300;
/// New requests wait during this drain.
const STOP_FIRST_DRAIN_SECONDS: u64 = 30;

/// Stored as JSON. A timeout of `None` is the default.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Lifecycle {
    pub(super) before: Option<String>,
    /// Commands by name.
    pub(super) workers: BTreeMap<String, String>,
    pub(super) stop_first: bool,
    pub(super) on_failure: Option<OnFailure>,
    pub(super) keep_assets: Option<bool>,
    start_seconds: Option<u64>,
    drain_seconds: Option<u64>,
    hang_seconds: Option<u64>,
}

impl Lifecycle {
    pub(super) fn start_timeout(&self) -> Duration {
        Duration::from_secs(self.start_seconds.unwrap_or(START_SECONDS))
    }

    pub(super) fn drain_timeout(&self) -> Duration {
        let default = if self.stop_first { STOP_FIRST_DRAIN_SECONDS } else { DRAIN_SECONDS };
        Duration::from_secs(self.drain_seconds.unwrap_or(default))
    }

    pub(super) fn hang_timeout(&self) -> Duration {
        Duration::from_secs(self.hang_seconds.unwrap_or(HANG_SECONDS))
    }

    pub(super) fn hold_timeout(&self) -> Duration {
        driver::hold_timeout(self.drain_timeout(), self.before.is_some(), self.start_timeout())
    }

    /// Returns the names and values of the flags that differ from the defaults.
    pub(super) fn flags(&self) -> impl Iterator<Item = (&'static str, String)> {
        let time = |seconds: Option<u64>| seconds.map(|seconds| format!("{seconds}s"));
        let on_failure = self.on_failure.and_then(|action| action.to_possible_value());
        let flags = [
            ("before", self.before.clone()),
            ("stop-first", self.stop_first.then(|| "true".to_owned())),
            ("on-failure", on_failure.map(|action| action.get_name().to_owned())),
            ("keep-assets", self.keep_assets.map(|keeps| keeps.to_string())),
            ("start-timeout", time(self.start_seconds)),
            ("drain-timeout", time(self.drain_seconds)),
            ("hang-timeout", time(self.hang_seconds)),
        ];
        let workers = self.workers.iter().map(|(name, command)| ("worker", format!("{name}={command}")));
        workers.chain(flags.into_iter().filter_map(|(name, value)| Some((name, value?))))
    }
}

#[derive(Args, Default)]
pub(super) struct LifecycleFlags {
    /// Stop the running version before the next one starts, for a program that locks its data. Requests wait meanwhile.
    /// Later commands keep this setting
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::boolean)]
    stop_first: Option<bool>,
    /// What happens if a version fails after it or --before has run, and may have changed the data. The application keeps this
    /// setting, even if this deployment fails [default: pause]
    #[arg(long, value_name = "ACTION")]
    on_failure: Option<OnFailure>,
    /// Keep the replaced version running for an hour, without its workers, so that open pages can load its assets [default: only
    /// for `kenger files`]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::boolean)]
    keep_assets: Option<bool>,
    /// Timeout for the program to pass its health check [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    start_timeout: Option<u64>,
    /// Timeout for requests and jobs to finish when this version stops [default: 5m, or 30s with --stop-first]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    drain_timeout: Option<u64>,
    /// Restart the program once its health check gets no response for this long, or off [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = seconds_or_off)]
    hang_timeout: Option<u64>,
}

impl LifecycleFlags {
    /// Returns the names of the flags that were given.
    pub(super) fn given(&self) -> BTreeSet<String> {
        let mut lifecycle = Lifecycle::default();
        self.apply(&mut lifecycle);
        lifecycle.stop_first = self.stop_first.is_some();
        lifecycle.flags().map(|(name, _)| format!("--{name}")).collect()
    }

    pub(super) fn apply(&self, lifecycle: &mut Lifecycle) {
        lifecycle.stop_first = self.stop_first.unwrap_or(lifecycle.stop_first);
        lifecycle.on_failure = self.on_failure.or(lifecycle.on_failure);
        lifecycle.keep_assets = self.keep_assets.or(lifecycle.keep_assets);
        lifecycle.start_seconds = self.start_timeout.or(lifecycle.start_seconds);
        lifecycle.drain_seconds = self.drain_timeout.or(lifecycle.drain_seconds);
        lifecycle.hang_seconds = self.hang_timeout.or(lifecycle.hang_seconds);
    }
}

#[derive(Args, Default)]
pub(super) struct CommandFlags {
    /// Run a shell command, such as a migration, once before the version starts. An empty one removes it
    #[arg(long, value_name = "COMMAND")]
    before: Option<String>,
    /// Keep a shell command without a port running beside this version; NAME= removes it. The flag can be repeated
    #[arg(long, value_name = "NAME=COMMAND", value_parser = worker)]
    worker: Vec<(String, String)>,
}

impl CommandFlags {
    pub(super) fn adds_worker(&self) -> bool {
        self.worker.iter().any(|(_, command)| !command.trim().is_empty())
    }

    pub(super) fn apply(&self, lifecycle: &mut Lifecycle) -> Result<()> {
        let before = self.before.clone().or(lifecycle.before.take());
        lifecycle.before = before.filter(|command| !command.trim().is_empty());

        let given = BTreeMap::from_iter(self.worker.clone());
        if given.len() < self.worker.len() {
            return Err(CommandError::Usage("each --worker needs a different name".to_owned()));
        }
        lifecycle.workers.extend(given);
        lifecycle.workers.retain(|_, command| !command.trim().is_empty());
        if lifecycle.workers.len() > WORKERS_MAX {
            return Err(CommandError::Usage(format!(
                "an application can have at most {WORKERS_MAX} workers"
            )));
        }
        Ok(())
    }
}

fn worker(text: &str) -> Result<(String, String), String> {
    let (name, command) = text.split_once('=').unwrap_or_default();
    let name = worker_name(name.trim()).map_err(|error| format!("{error}, as in 'jobs=rq worker'"))?;
    Ok((name, command.to_owned()))
}

fn seconds(text: &str) -> Result<u64, String> {
    let seconds = parse::duration(text)?.as_secs();
    if (1..=3_600).contains(&seconds) { Ok(seconds) } else { Err("must be from 1s to 1h".to_owned()) }
}

fn seconds_or_off(text: &str) -> Result<u64, String> {
    if parse::is_keyword(text, "off") || parse::duration(text)?.is_zero() { Ok(0) } else { seconds(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_needs_a_name() {
        assert_eq!(
            worker("mail-2=QUEUE=mail rake").unwrap(),
            ("mail-2".to_owned(), "QUEUE=mail rake".to_owned())
        );
        for text in ["rq worker", "celery --app=shop", "QUEUE=mail rake", "=rq", "../a=rq", "*=rq"] {
            assert!(worker(text).is_err(), "{text}");
        }
    }
}
