//! Keeps the settings that `kenger restore` has recovered, for the deployments that follow it.
//!
//! They are apart from a version's own files, so that no deployment overwrites them. Only `kenger app remove` deletes them.

use std::path::PathBuf;
use std::{fs, io};

use kenger_types::inventory::VersionSettings;
use kenger_types::{NamespaceName, ServiceVersion};
use serde::{Deserialize, Serialize};

use super::environment::{self, Variable};
use super::names;
use super::unit::files_in;
use crate::machine::layout::{Access, Layout, failed};
use crate::{CommandError, Result};

/// No name of a unit has a `+`.
const SUFFIX: &str = "+recovered";

/// The recovered settings of one application.
pub struct Recovery<'a> {
    pub layout: &'a Layout,
    pub namespace: &'a NamespaceName,
}

/// Stored as JSON, in a list that begins with the stable version.
#[derive(Serialize, Deserialize)]
pub(super) struct RecoveredVersion {
    pub(super) version: ServiceVersion,
    /// Its flags of `kenger deploy`, each as `--NAME=VALUE`.
    pub(super) flags: Vec<String>,
    /// They are in a separate file, which the operator may edit.
    #[serde(skip)]
    pub(super) variables: Vec<Variable>,
}

impl Recovery<'_> {
    /// Stores the settings of the versions, of which the first is the stable one.
    pub fn save(&self, versions: &[(&ServiceVersion, &VersionSettings)]) -> Result<()> {
        let mut list = Vec::new();
        for &(version, settings) in versions {
            let variables: Result<Vec<_>, _> =
                variables(settings).map(|(name, value)| Variable::new(name, value.clone())).collect();
            let variables = variables.map_err(CommandError::Other)?;
            environment::install(&self.variables_file(version), &variables)?;

            // The names are such as `--before`, `--worker jobs` and `-- PROGRAM`.
            let flags = settings.iter().filter_map(|(name, value)| {
                let flag = name.strip_prefix("--")?.split(' ').next().filter(|flag| !flag.is_empty())?;
                Some(format!("--{flag}={value}"))
            });
            list.push(RecoveredVersion { version: version.clone(), flags: flags.collect(), variables });
        }

        if list.is_empty() {
            return Ok(());
        }
        self.layout.write(
            &self.list_file(),
            &serde_json::to_string(&list).map_err(io::Error::from)?,
            Access::Owner,
        )
    }

    /// Returns the command of a saved version, with the file of its variables in place of its `--env` flags.
    pub fn command(&self, version: &ServiceVersion, settings: &VersionSettings, recorded: &str) -> String {
        let flags: String = variables(settings).map(|(name, _)| format!("--env={name} ")).collect();
        if flags.is_empty() {
            return recorded.to_owned();
        }
        recorded.replacen(&flags, &format!("--env-file={} ", self.variables_file(version).display()), 1)
    }

    /// Returns what a deployment inherits: the settings of its own version, or those of the stable one if it `is_first` here.
    pub(super) fn find(&self, version: &ServiceVersion, is_first: bool) -> Result<Option<RecoveredVersion>> {
        let path = self.list_file();
        if !path.exists() {
            return Ok(None);
        }
        let list: Vec<RecoveredVersion> =
            fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?)).map_err(failed(&path))?;

        let index = list.iter().position(|recovered| recovered.version == *version).or(is_first.then_some(0));
        let Some(mut recovered) = index.and_then(|index| list.into_iter().nth(index)) else {
            return Ok(None);
        };
        let file = self.variables_file(&recovered.version);
        if file.exists() {
            recovered.variables = environment::read_installed(&file)?;
        }
        Ok(Some(recovered))
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        let is_recovered =
            |path: &PathBuf| path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with(SUFFIX));
        files_in(&self.layout.app_file("").to_string_lossy(), &names::unit_prefix(self.namespace))
            .filter(is_recovered)
            .collect()
    }

    fn list_file(&self) -> PathBuf {
        self.layout.app_file(&format!("{}{SUFFIX}.json", names::unit_prefix(self.namespace)))
    }

    fn variables_file(&self, version: &ServiceVersion) -> PathBuf {
        self.layout.app_file(&format!("{}{SUFFIX}.env", names::unit(self.namespace, version)))
    }
}

fn variables(settings: &VersionSettings) -> impl Iterator<Item = (&String, &String)> {
    settings.iter().filter(|(name, _)| !name.starts_with("--"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_keeps_its_settings_apart_from_those_of_deployments() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::Directory(directory.path().to_owned());
        let namespace = "shop".parse().unwrap();
        let recovery = Recovery { layout: &layout, namespace: &namespace };
        let [v1, v2, v3] = ["v1", "v2", "v3"].map(|name| name.parse::<ServiceVersion>().unwrap());
        let [stable, canary] = ["a \"$1\"", "b"].map(|key| {
            let settings = [("KEY", key), ("--worker jobs", "jobs=rq worker"), ("-- PROGRAM", "app")];
            VersionSettings::from(settings.map(|(name, value)| (name.to_owned(), value.to_owned())))
        });
        let key =
            |version, is_first| Some(recovery.find(version, is_first).unwrap()?.variables[0].value.clone());
        assert_eq!(key(&v1, true), None);

        let deployed = layout.app_file("kenger-app-shop@v1.env");
        environment::install(&deployed, &[]).unwrap();
        recovery.save(&[(&v1, &canary)]).unwrap();
        recovery.save(&[(&v1, &stable), (&v2, &canary)]).unwrap();
        // As a backup whose secret is lost.
        recovery.save(&[]).unwrap();

        assert_eq!(key(&v1, false).as_ref(), stable.get("KEY"));
        assert_eq!(key(&v2, true).as_ref(), canary.get("KEY"));
        assert_eq!(key(&v3, true).as_ref(), stable.get("KEY"));
        assert_eq!(key(&v3, false), None);
        assert_eq!(recovery.find(&v1, true).unwrap().unwrap().flags, ["--worker=jobs=rq worker"]);
        assert!(recovery.command(&v1, &stable, "--env=KEY -- app").ends_with("shop@v1+recovered.env -- app"));
        assert_eq!(recovery.files().len(), 3);
        assert_eq!(fs::read_to_string(deployed).unwrap(), "");
    }
}
