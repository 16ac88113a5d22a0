//! Applies the settings that `kenger restore` has recovered from a backup.

use std::ffi::OsString;

use clap::{Args, FromArgMatches};

use super::Settings;
use crate::machine::layout::Layout;
use crate::process::terminal::warn;
use crate::units::definition::{Definition, PORT_FLAGS};
use crate::units::recovery::{RecoveredVersion, Recovery};
use crate::units::unit::Unit;
use crate::{CommandError, Result};

impl Settings {
    pub(super) fn inherit(&self, recovered: RecoveredVersion, definition: &mut Definition) -> Result<()> {
        let applies =
            |flag: &&String| definition.has_port() || !PORT_FLAGS.iter().any(|name| flag.starts_with(name));
        let settings = Self::from_flags(recovered.flags.iter().filter(applies)).map_err(|error| {
            CommandError::Other(format!(
                "cannot read the recovered settings of {}: {error}",
                recovered.version
            ))
        })?;

        // The admin of one namespace has stored the flags, and must not gain another user's rights on this machine.
        if let (Some(user), None) = (&settings.user, &self.user) {
            warn(&format!("{} ran as {user:?}; to keep that, add --user", recovered.version));
        }

        definition.variables = recovered.variables;
        definition.invocation.health_path = settings.health_path.or(definition.invocation.health_path.take());
        settings.lifecycle.apply(&mut definition.lifecycle);
        settings.commands.apply(&mut definition.lifecycle)
    }

    fn from_flags(flags: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Self, clap::Error> {
        let parser = Self::augment_args(clap::Command::new("kenger deploy").no_binary_name(true));
        Self::from_arg_matches(&parser.try_get_matches_from(flags)?)
    }
}

/// Returns the settings from a backup that a new command begins with, instead of those of the current version.
pub(super) fn find(unit: &Unit, is_first: bool) -> Result<Option<RecoveredVersion>> {
    Recovery { layout: &Layout::System, namespace: &unit.namespace }.find(&unit.version, is_first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::environment::Variable;

    /// Returns the settings that a backup gets from a deployment with these flags, after a restore.
    fn after_restore(flags: &str) -> String {
        let recovered = RecoveredVersion {
            version: "v1".parse().unwrap(),
            flags: [
                "--before=migrate",
                "--worker=jobs=rq",
                "--stop-first=true",
                "--env=PATH",
                "--user=nobody",
            ]
            .map(str::to_owned)
            .into(),
            variables: ["A=1", "B=$A"].map(|flag| Variable::from_flag(flag).unwrap()).into(),
        };
        let mut definition = Definition::example("/srv".as_ref());

        let settings = Settings::from_flags(flags.split_whitespace()).unwrap();
        settings.inherit(recovered, &mut definition).unwrap();
        settings.apply(&mut definition).unwrap();
        let recorded = definition.record().settings.into_iter().filter(|(name, _)| name != "-- PROGRAM");
        Vec::from_iter(recorded.map(|(name, value)| format!("{name}: {value}"))).join(", ")
    }

    #[test]
    fn only_a_flag_drops_what_a_restore_has_recovered() {
        let flags = "--before: migrate, --stop-first: true, --worker jobs: jobs=rq";
        assert_eq!(after_restore(""), format!("{flags}, A: 1, B: $A"));
        assert_eq!(after_restore("-e A=2 -e C=3"), format!("{flags}, A: 2, B: $A, C: 3"));
        assert_eq!(after_restore("--unset B --before= --worker jobs= --stop-first=false"), "A: 1");
    }
}
