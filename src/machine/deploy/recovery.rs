//! Puts the variables of a backup where their version keeps them.

use kenger_types::inventory::VersionSettings;
use kenger_types::{NamespaceName, ServiceVersion};

use super::environment::{self, Variable};
use super::unit::Unit;
use crate::machine::{CommandError, Result};

/// Returns the version's command with that file in place of its `--env` flags. An existing file stays.
pub(crate) fn restore_variables(
    namespace: &NamespaceName,
    version: &ServiceVersion,
    settings: VersionSettings,
    command: &str,
) -> Result<String> {
    let variables = settings.into_iter().filter(|(name, _)| !name.starts_with("--"));
    let variables: Result<Vec<_>, _> = variables.map(|(name, value)| Variable::new(&name, value)).collect();
    let variables = variables.map_err(CommandError::Other)?;
    if variables.is_empty() {
        return Ok(command.to_owned());
    }

    let path = Unit::new(namespace, version).environment_file();
    if !path.exists() {
        environment::install(&path, &variables)?;
    }
    let flags: String = variables.iter().map(|variable| format!("--env={} ", variable.name)).collect();
    Ok(command.replacen(&flags, &format!("--env-file={} ", path.display()), 1))
}
