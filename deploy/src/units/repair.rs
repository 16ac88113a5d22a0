//! Migrates what earlier releases have stored only in units: variables, and links.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::definition::Definition;
use super::release::Release;
use super::release::legacy::{self, exposed_variables};
use super::unit::files_in;
use super::{environment, installed, lock, names, template};
use crate::Result;
use crate::driver::registry::Registry;
use crate::machine::layout::{Access, Layout, failed};
use crate::machine::systemd;
use crate::process::terminal::warn;

/// Bounds the comparison of a directory with those beside it.
const ENTRIES_MAX: usize = 256;

/// Moves the values that releases 0.4 and 0.5 have written into units, which every user can read, to the versions' private files.
/// The rest of a unit stays as it is, and the registry is not needed.
///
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

/// Pins the [links](super::links) that were unknown when a unit was written, and restarts nothing. Needs the application's lock.
///
/// If the record has none, one counts if it leads to the version that is being `deployed`, or to the current one.
pub(super) async fn pin_links(registry: &Registry, deployed: Option<&Path>) -> Result<()> {
    let Some(current) = installed::find_current(registry).await? else { return Ok(()) };
    let directories = deployed.into_iter().chain([&*current.directory]);

    for mut release in Release::all(&registry.namespace)? {
        // A unit that cannot be read must not prevent its replacement.
        let Ok(mut definition) = installed::definition(&release, registry) else { continue };
        // A link may not have led to the current version yet when that was deployed.
        let is_current = release.version == current.version;
        let is_recorded = !definition.invocation.has_unknown_links;
        if is_recorded && !(is_current && definition.links().is_empty()) {
            continue;
        }

        // During a deployment, a link to the current version may be meant to name the previous one.
        for directory in directories.clone().take(if is_recorded { 1 } else { usize::MAX }) {
            let found = definition.links_to(directory);
            definition.adopt_links(
                found.iter().filter_map(|link| link.moved(directory, &release.directory)).collect(),
            );
        }
        if definition.names_a_link() {
            definition.report_links();
            definition.install().await?;
            release.invocation = definition.invocation;
            release.save()?;
        } else if is_current && !is_recorded {
            warn_of_links_to_siblings(&definition);
        }
    }
    Ok(())
}

/// The link may lead to a rejected version, or to one from before Kenger. It may also lead to a similar application, so it stays.
pub(super) fn warn_of_links_to_siblings(definition: &Definition) {
    let Definition { directory, unit, .. } = definition;
    let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten().take(ENTRIES_MAX);
    let names: Vec<_> = entries(directory).map(|entry| entry.file_name()).collect();
    let is_similar =
        |other: &Path| 2 * names.iter().filter(|name| other.join(name).exists()).count() > names.len();

    let siblings = directory.parent().into_iter().flat_map(entries).map(|entry| entry.path());
    let links = siblings.filter(|path| is_similar(path)).flat_map(|path| definition.links_to(&path));
    for (path, target) in BTreeSet::from_iter(links.map(|link| (link.path, link.target))) {
        warn(&format!(
            "{} names the link {path}, and so uses the files in {}; if it should use its own, point the link to {}, and run \
             `kenger app restart {}`",
            unit.version,
            target.display(),
            directory.display(),
            unit.namespace
        ));
    }
}
