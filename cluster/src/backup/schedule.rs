//! Writes backups into a directory from time to time and after deployments, and removes old ones.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kenger_state::State;
use kenger_types::cluster::DiskStatus;
use kenger_types::inventory::DeployCommands;
use kenger_types::route::Route;
use kenger_types::{MemberId, Revision, Timestamp};

use super::file::Backup;
use crate::env::{Disk, Env, Space};
use crate::storage::files;
use crate::trust::SealedSettings;

const SUFFIX: &str = ".backup";
/// Replaces the time in the name of the backup after the last deployment. It is one file, so that a busy day displaces no
/// earlier backups. It sorts last, and exists only while it is the newest.
const LATEST: &str = "latest";

/// Digits of the cluster's id in the name of a file.
const CLUSTER_DIGITS: usize = 8;

/// Longest pause between two checks whether a backup is due, and possible.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Settings of regular backups. Members may share a directory: each counts and removes only its own files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    pub directory: PathBuf,
    /// The time between two backups, also across restarts of the member.
    pub interval: Duration,
    /// The number of backups of each cluster that are kept. 1 or more.
    pub keep: usize,
}

impl Schedule {
    /// Writes backups as long as it is polled. `take` returns the present state, and `written` gets the time of the last
    /// backup in milliseconds since 1970, or the error.
    pub(crate) async fn run(
        &self,
        env: &Env,
        member: MemberId,
        take: impl Fn() -> Option<Backup>,
        written: impl Fn(Result<u64, String>),
    ) {
        let mut logged = String::new();
        let mut saved = None;
        loop {
            if let Some(backup) = take() {
                let deployments = deployments(&backup.state);
                match self.write_if_due(env, member, backup, deployments != saved).await {
                    Ok((last_ms, path)) => {
                        saved = deployments;
                        if let Some(path) = path {
                            tracing::info!(file = %path.display(), "wrote a backup");
                        }
                        written(Ok(last_ms));
                        logged.clear();
                    }
                    Err(error) => {
                        let error = error.to_string();
                        written(Err(error.clone()));
                        if error != logged {
                            let directory = self.directory.display();
                            tracing::error!(
                                "no backup could be written to {directory}: {error}; trying again"
                            );
                            logged = error;
                        }
                    }
                }
            }
            tokio::time::sleep(self.interval.min(CHECK_INTERVAL)).await;
        }
    }

    /// Writes a backup, and removes old ones, unless the last one is new enough. Returns the time of the last backup, and the
    /// path of a new one.
    async fn write_if_due(
        &self,
        env: &Env,
        member: MemberId,
        backup: Backup,
        has_deployed: bool,
    ) -> io::Result<(u64, Option<PathBuf>)> {
        let (Schedule { directory, interval, keep }, now_ms) = (self.clone(), env.unix_ms());
        let write = move |disk: &dyn Disk| {
            files::create_private_directory(disk, &directory)?;
            // The backups of an earlier cluster are kept: the present one may be new and empty.
            let cluster = backup.cluster().to_string();
            let prefix = format!("member-{member}-{}-", &cluster[..CLUSTER_DIGITS]);
            let mut names = names(disk, &directory, &prefix)?;
            // A time in the future comes from a clock that was wrong.
            names.retain(|at_ms, _| *at_ms <= now_ms);
            let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
            let recent = names.keys().next_back().filter(|last| now_ms - **last < interval_ms);
            if let Some(last) = recent.filter(|_| !has_deployed) {
                return Ok((*last, None));
            }

            check_space(disk, &directory, &backup)?;
            let incomplete = directory.join(format!("{prefix}incomplete"));
            let latest = directory.join(format!("{prefix}{LATEST}{SUFFIX}"));
            if let Some(last) = recent {
                backup.write_file(disk, &incomplete, &latest)?;
                return Ok((*last, Some(latest)));
            }

            let path = directory.join(file_name(&prefix, now_ms));
            backup.write_file(disk, &incomplete, &path)?;
            if disk.exists(&latest) {
                disk.remove_file(&latest)?;
            }
            for old in names.values().rev().skip(keep - 1) {
                disk.remove_file(&directory.join(old))?;
            }
            Ok((now_ms, Some(path)))
        };
        env.disk_io().run(write).await
    }
}

/// Returns a value that changes with the settings, rollouts and routes of deployed applications, if there are any.
fn deployments(state: &State) -> Option<(Revision, [u64; 3])> {
    let namespaces =
        state.resources::<DeployCommands>().filter_map(|stored| state.namespace(stored.record.owner()?));
    let versions = [
        state.resource_version::<DeployCommands>(),
        state.resource_version::<SealedSettings>(),
        state.resource_version::<Route>(),
    ];
    Some((namespaces.map(|namespace| namespace.mod_revision).max()?, versions))
}

/// A backup must not fill the disk, because the member may need it, too.
fn check_space(disk: &dyn Disk, directory: &Path, backup: &Backup) -> io::Result<()> {
    let Some(Space { free_bytes, total_bytes }) = disk.space(directory)? else { return Ok(()) };
    let free_bytes = free_bytes.saturating_sub(backup.bytes()?);
    let after = DiskStatus { free_bytes, total_bytes, sync_micros: None };
    if after.is_nearly_full() {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk would be nearly full"));
    }
    Ok(())
}

/// Returns the names of backups by their time in milliseconds since 1970.
fn names(disk: &dyn Disk, directory: &Path, prefix: &str) -> io::Result<BTreeMap<u64, String>> {
    let time = |name: &str| {
        let (date, time) = name.strip_prefix(prefix)?.strip_suffix(SUFFIX)?.split_once('T')?;
        let time: Timestamp = format!("{date}T{}", time.replace('-', ":")).parse().ok()?;
        Some(time.unix_ms())
    };
    Ok(disk.names(directory)?.into_iter().filter_map(|name| Some((time(&name)?, name))).collect())
}

/// Returns a name without colons, which `scp` takes for the end of a host name.
fn file_name(prefix: &str, at_ms: u64) -> String {
    let time = Timestamp::from_unix_ms(at_ms).to_string().replace(':', "-");
    format!("{prefix}{time}{SUFFIX}")
}
