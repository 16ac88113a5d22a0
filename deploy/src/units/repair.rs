//! Moves the values that releases 0.4 and 0.5 have written into units, which every user can read, to the versions' private files.
//! The rest of a unit stays as it is, and the registry is not needed.

use std::fs;
use std::path::Path;

use super::legacy::{self, exposed_variables};
use super::release::Release;
use super::unit::files_in;
use super::{environment, lock, names, template};
use crate::Result;
use crate::machine::layout::{Access, Layout, failed};
use crate::machine::systemd;
use crate::process::terminal::warn;

/// Repairs all versions of all applications. A failure is only a warning, because the next command tries again.
pub async fn repair_units() {
    for path in files_in(systemd::UNIT_DIRECTORY, names::PREFIX) {
        if fs::read_to_string(&path).is_ok_and(|text| exposed_variables(&text).is_some())
            && let Err(error) = repair_version(&path).await
        {
            warn(&format!("every user can read the variables in {}: {}", path.display(), error.describe().0));
        }
    }
}

/// `path` is any unit of the version.
async fn repair_version(path: &Path) -> Result<()> {
    let unit = Release::of_unit_file(path)?.unit();
    let _lock = lock(&unit.namespace)?;
    let read = |path: &Path| fs::read_to_string(path).map_err(failed(path));

    // The private file comes first, so that a crash loses no value.
    let variables = legacy::variables(&unit, &read(&unit.file())?)?;
    environment::install(&unit.environment_file(), &variables)?;

    for path in unit.files() {
        let mut text = read(&path)?;
        if let Some(range) = exposed_variables(&text) {
            text.replace_range(range, &template::env_command(&variables));
            Layout::System.write(&path, &text, Access::Unchanged)?;
        }
    }

    let exposed = variables.iter().filter(|variable| variable.affects_loader());
    warn(&format!(
        "every user could read {} in {unit}. The unit is repaired, but a running version shows the values in its command \
         line until `kenger app restart {}`. Replace those that are secrets",
        exposed.map(|variable| variable.name.as_str()).collect::<Vec<_>>().join(", "),
        unit.namespace
    ));
    systemd::systemctl(&["daemon-reload"]).await
}
