//! The versions that were deployed on this machine, for rollbacks.

pub(super) mod legacy;

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::{fs, io};

use kenger_types::{NamespaceName, ServiceVersion};
use serde::{Deserialize, Serialize};

use super::definition::{Definition, Invocation};
use super::files::Files;
use super::lifecycle::Lifecycle;
use super::names;
use super::unit::{Unit, files_in};
use crate::Result;
use crate::machine::layout::{Access, Layout, failed};
use crate::machine::systemd;
use crate::run::turn;

pub(super) const DIRECTORY: &str = "/var/lib/kenger-deploy";

/// Stored as JSON. A field that is added later needs a default, or a step in [`legacy::migrate`].
#[derive(Serialize, Deserialize)]
pub(super) struct Release {
    pub(super) namespace: NamespaceName,
    pub(super) version: ServiceVersion,
    /// When the version was deployed, or rolled back to.
    pub(super) started_at_ms: u64,
    pub(super) user: String,
    pub(super) directory: PathBuf,
    pub(super) files: Files,
    /// Has no program if there are only workers, or if the command is [unknown](Self::lacks_command).
    pub(super) invocation: Invocation,
    #[serde(default)]
    pub(super) lifecycle: Lifecycle,
    /// Its unit was never started: the deployment is still at `--before`, or was killed there.
    #[serde(default)]
    pub(super) is_pending: bool,
    /// `kenger app stop` has stopped it, and no command has started it since.
    #[serde(default)]
    pub(super) is_stopped: bool,
    #[serde(default)]
    pub(super) outcome: Outcome,
    /// It has served unless a rollout says otherwise. Releases before 0.6 have recorded no outcome.
    #[serde(default)]
    pub(super) is_presumed_good: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    /// No command has seen its end yet.
    #[default]
    Undecided,
    /// It has become the stable version.
    Served,
    /// It has remained the stable version, because the next deployment failed at this time.
    Kept { at_ms: u64 },
    /// A rollback has made it the stable version again, or has ended its successor's deployment. The content is stored as `null`.
    Restored(()),
    /// Its rollout was rolled back or aborted.
    Failed,
    /// It was the stable version, and an operator has rolled it back.
    Reverted,
}

impl Outcome {
    pub(super) fn is_good(&self) -> bool {
        matches!(self, Self::Served | Self::Kept { .. } | Self::Restored(()))
    }
}

impl Release {
    pub(super) fn new(definition: &Definition, files: Files, started_at_ms: u64) -> Self {
        Self {
            namespace: definition.unit.namespace.clone(),
            version: definition.unit.version.clone(),
            started_at_ms,
            user: definition.user(),
            directory: definition.directory.clone(),
            files,
            invocation: definition.invocation.clone(),
            lifecycle: definition.lifecycle.clone(),
            is_pending: true,
            is_stopped: false,
            outcome: Outcome::Undecided,
            is_presumed_good: false,
        }
    }

    pub(super) fn unit(&self) -> Unit {
        Unit::new(&self.namespace, &self.version)
    }

    pub(super) fn has_port(&self) -> bool {
        self.invocation.program.is_some() || self.lacks_command()
    }

    /// Returns true if only its unit had the command, and an operator has edited that.
    pub(super) fn lacks_command(&self) -> bool {
        self.invocation.program.is_none() && self.lifecycle.workers.is_empty()
    }

    pub(super) fn rank(&self) -> u32 {
        self.invocation.rank
    }

    /// Returns the rank of another version that runs this worker instead.
    pub(super) fn rival_rank(&self, worker: &str) -> Option<u32> {
        turn::holder(&names::turn_file(&self.namespace, worker)).filter(|rank| *rank != self.rank())
    }

    pub(super) fn load(unit: &Unit) -> Result<Self> {
        read(&path(&unit.stem))
    }

    /// Returns the release to which the file of a unit or of a companion belongs.
    pub(super) fn of_unit_file(file: &Path) -> Result<Self> {
        let stem = file.file_stem().unwrap_or_default().to_string_lossy();
        read(&path(stem.split(':').next().unwrap_or_default()))
    }

    /// Returns the releases of a namespace, the latest first.
    pub(super) fn all(namespace: &NamespaceName) -> Result<Vec<Self>> {
        Self::with_prefix(&names::unit_prefix(namespace))
    }

    /// Returns the releases whose units' names begin with `prefix`, the latest first.
    pub(super) fn with_prefix(prefix: &str) -> Result<Vec<Self>> {
        let mut releases = files_in(DIRECTORY, prefix).map(|path| read(&path)).collect::<Result<Vec<_>>>()?;
        releases.sort_by_key(|release| Reverse(release.started_at_ms));
        Ok(releases)
    }

    pub(super) fn save(&self) -> Result<()> {
        let json = serde_json::to_string(self).map_err(io::Error::from)?;
        Layout::System.write(&path(&self.unit().stem), &json, Access::Owner)
    }

    /// Stops the version, and forgets it. Its log and the application's files stay.
    pub(super) async fn remove(&self) -> Result<()> {
        Snapshot::default().restore(&self.unit()).await
    }
}

/// The files of a version before it is deployed, so that a failure does not destroy an earlier release of the same name.
#[derive(Default)]
pub(super) struct Snapshot {
    files: Vec<(PathBuf, String, Access)>,
    is_enabled: bool,
}

impl Snapshot {
    fn existing_files(unit: &Unit) -> Vec<(PathBuf, Access)> {
        let units = unit.files().into_iter().chain([unit.first_start_file()]);
        let private = [unit.environment_file(), unit.pinned_environment_file(), path(&unit.stem)]
            .map(|path| (path, Access::Owner));
        units.map(|path| (path, Access::Everyone)).chain(private).filter(|(path, _)| path.is_file()).collect()
    }

    pub(super) async fn take(unit: &Unit) -> Result<Self> {
        let mut files = Vec::new();
        for (path, access) in Self::existing_files(unit) {
            let text = fs::read_to_string(&path).map_err(failed(&path))?;
            files.push((path, text, access));
        }
        Ok(Self { files, is_enabled: unit.is_enabled().await })
    }

    /// Stops the unit, and puts the files back.
    pub(super) async fn restore(&self, unit: &Unit) -> Result<()> {
        unit.stop().await?;
        if self.files.is_empty() {
            unit.ports().release()?;
        }
        for (path, _) in Self::existing_files(unit) {
            if !self.files.iter().any(|(kept, ..)| *kept == path) {
                fs::remove_file(&path).map_err(failed(&path))?;
            }
        }
        // Fails if it has the operator's drop-ins.
        let _ = unit.first_start_file().parent().map(fs::remove_dir);
        for (path, text, access) in &self.files {
            Layout::System.write(path, text, *access)?;
        }

        if self.is_enabled {
            unit.enable().await?;
        }
        systemd::systemctl(&["daemon-reload"]).await
    }
}

fn path(unit_stem: &str) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{unit_stem}.json"))
}

fn read(path: &Path) -> Result<Release> {
    let unit_text = |unit: &Unit| fs::read_to_string(unit.file()).ok();
    fs::read(path).and_then(|json| Ok(legacy::migrate(&json, unit_text)?)).map_err(failed(path))
}
