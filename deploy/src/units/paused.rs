//! Records a deployment that nothing may undo automatically, because its job or its version may have changed the data.
//!
//! If the old version is stopped, the record precedes the job, so that it also covers a power cut. Otherwise it is written when the
//! version outlasts its start timeout. It ends when a version has started successfully: this one, a further one, or that of a rollback.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use kenger_types::{NamespaceName, ServiceVersion};
use serde::{Deserialize, Serialize};

use super::names;
use super::release::{DIRECTORY, Release};
use super::unit::Unit;
use crate::machine::layout::{Access, Layout, failed};
use crate::{CommandError, Result};

/// Stored as JSON. An application has at most one.
#[derive(Serialize, Deserialize)]
pub(super) struct Paused {
    pub(super) namespace: NamespaceName,
    pub(super) version: ServiceVersion,
    /// The old version, if it must stay stopped.
    pub(super) displaced: Option<ServiceVersion>,
    /// The versions that have failed before it in the same pause. The cluster may have any of them as the stable one.
    #[serde(default)]
    pub(super) predecessors: BTreeSet<ServiceVersion>,
    /// The deployment continues once the version is healthy and its workers run. False if it is stopped, or has lost its rollout.
    pub(super) awaits_health: bool,
    /// See [`Options`](crate::driver::Options).
    pub(super) is_immediate: bool,
    pub(super) replace: bool,
}

impl Paused {
    pub(super) fn file(namespace: &NamespaceName) -> PathBuf {
        Path::new(DIRECTORY).join(format!("paused-{}.json", names::unit_prefix(namespace)))
    }

    /// Ignores the record of a version that has been removed.
    pub(super) fn read(namespace: &NamespaceName) -> Result<Option<Self>> {
        let path = Self::file(namespace);
        let paused: Self = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            json => json.and_then(|json| Ok(serde_json::from_slice(&json)?)).map_err(failed(&path))?,
        };
        Ok(paused.unit().file().exists().then_some(paused))
    }

    /// Returns the record if it keeps the old version stopped. Its version then counts as the current one.
    pub(super) fn displacing(namespace: &NamespaceName) -> Result<Option<Self>> {
        Ok(Self::read(namespace)?.filter(|paused| paused.displaced.is_some()))
    }

    pub(super) fn of(unit: &Unit) -> Result<Option<Self>> {
        Ok(Self::read(&unit.namespace)?.filter(|paused| paused.version == unit.version))
    }

    pub(super) fn unit(&self) -> Unit {
        Unit::new(&self.namespace, &self.version)
    }

    pub(super) fn has_attempted(&self, version: &ServiceVersion) -> bool {
        self.version == *version || self.predecessors.contains(version)
    }

    pub(super) fn save(&self) -> Result<()> {
        let json = serde_json::to_string(self).map_err(io::Error::from)?;
        Layout::System.write(&Self::file(&self.namespace), &json, Access::Owner)
    }

    pub(super) fn end(namespace: &NamespaceName) -> Result<()> {
        let path = Self::file(namespace);
        if path.exists() { fs::remove_file(&path).map_err(failed(&path)) } else { Ok(()) }
    }

    /// Forgets the version once a `successor` has taken its place, unless it still serves.
    pub(super) async fn forget_version(&self, successor: &ServiceVersion) -> Result<()> {
        match Release::load(&self.unit()) {
            Ok(release) if self.version != *successor && !self.unit().is_running().await? => {
                release.remove().await
            }
            _ => Ok(()),
        }
    }

    /// For a command that would start the old version.
    pub(super) fn rejection(&self) -> CommandError {
        let Self { namespace, version, .. } = self;
        CommandError::Conflict(format!(
            "the deployment of {version} has not succeeded, and may have changed the data. Repeat it, or deploy a fixed version. \
             If the old version works with that data, go back: kenger deploy {namespace} --rollback"
        ))
    }
}
