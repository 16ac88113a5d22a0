//! The versions that were deployed on this machine, for rollbacks.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::{fs, io};

use kenger_cluster::Env;
use kenger_types::{NamespaceName, ServiceVersion};
use serde::{Deserialize, Serialize};

use super::definition::Definition;
use super::files::Files;
use super::unit::Unit;
use crate::machine::layout::{Access, Layout, failed};
use crate::machine::{Result, systemd};

const DIRECTORY: &str = "/var/lib/kenger-deploy";

/// Stored as JSON. A field that is added later needs a default.
#[derive(Serialize, Deserialize)]
pub(super) struct Release {
    pub(super) namespace: NamespaceName,
    pub(super) version: ServiceVersion,
    /// When the version was deployed, or rolled back to.
    pub(super) started_at_ms: u64,
    pub(super) user: String,
    pub(super) directory: PathBuf,
    pub(super) files: Files,
}

impl Release {
    pub(super) fn new(definition: &Definition, files: Files) -> Self {
        Self {
            namespace: definition.unit.namespace.clone(),
            version: definition.unit.version.clone(),
            started_at_ms: Env::system().unix_ms(),
            user: definition.user(),
            directory: definition.directory.clone(),
            files,
        }
    }

    pub(super) fn unit(&self) -> Unit {
        Unit::new(&self.namespace, &self.version)
    }

    pub(super) fn load(unit: &Unit) -> Result<Self> {
        read(&path(unit))
    }

    /// Returns the releases of a namespace, the latest first.
    pub(super) fn all(namespace: &NamespaceName) -> Result<Vec<Self>> {
        let prefix = Unit::new(namespace, &ServiceVersion::none()).stem;
        let entries = fs::read_dir(DIRECTORY).into_iter().flatten().flatten();
        let entries = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));

        let mut releases = entries.map(|entry| read(&entry.path())).collect::<Result<Vec<_>>>()?;
        releases.sort_by_key(|release| Reverse(release.started_at_ms));
        Ok(releases)
    }

    pub(super) fn save(&self) -> Result<()> {
        let json = serde_json::to_string(self).map_err(io::Error::from)?;
        Layout::System.write(&path(&self.unit()), &json, Access::Owner)
    }

    /// Stops the version, and forgets it. Its log and the application's files stay.
    pub(super) async fn remove(&self) -> Result<()> {
        Snapshot::default().restore(&self.unit()).await
    }
}

/// The files of a version before it is deployed, so that a failure does not destroy an earlier release of the same name.
#[derive(Default)]
pub(super) struct Snapshot([Option<String>; 3]);

impl Snapshot {
    fn files(unit: &Unit) -> [(PathBuf, Access); 3] {
        [
            (unit.file(), Access::Everyone),
            (unit.environment_file(), Access::Owner),
            (path(unit), Access::Owner),
        ]
    }

    pub(super) fn take(unit: &Unit) -> Result<Self> {
        let mut snapshot = Self::default();
        for (text, (path, _)) in snapshot.0.iter_mut().zip(Self::files(unit)) {
            *text = path.exists().then(|| fs::read_to_string(&path)).transpose().map_err(failed(&path))?;
        }
        Ok(snapshot)
    }

    /// Stops the unit, and puts the files back.
    pub(super) async fn restore(&self, unit: &Unit) -> Result<()> {
        unit.stop().await?;
        for (text, (path, access)) in self.0.iter().zip(Self::files(unit)) {
            match text {
                Some(text) => Layout::System.write(&path, text, access)?,
                None if path.exists() => fs::remove_file(&path).map_err(failed(&path))?,
                None => {}
            }
        }
        systemd::systemctl(&["daemon-reload"]).await
    }
}

fn path(unit: &Unit) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{}.json", unit.stem))
}

fn read(path: &Path) -> Result<Release> {
    fs::read(path).and_then(|json| Ok(serde_json::from_slice(&json)?)).map_err(failed(path))
}
