//! Combines the variables of the previous version, the `--env-file`s and the flags into those of a new version.

use std::path::PathBuf;

use clap::Args;
use kenger_types::inventory::{SettingsDifference, VersionSettings};

use super::definition::Definition;
use super::env_files::{Reading, Scope};
use super::environment::{self, Variable};
use super::links::{self, Link};
use super::{expansion, names};
use crate::machine::inventory;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

#[derive(Args, Default)]
pub(super) struct VariableFlags {
    /// Set the variables in a file of NAME=VALUE lines. Each later deployment applies the lines that have changed. The flag can be
    /// repeated
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Replace `$NAME` and `${NAME}` in the given values by earlier variables, or by the state and cache directories
    #[arg(long)]
    expand_env: bool,
    /// Remove a variable. The flag can be repeated
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
}

impl VariableFlags {
    pub(super) fn can_change(&self, names: &[&str]) -> bool {
        !self.env_file.is_empty() || self.unset.iter().any(|name| names.contains(&name.as_str()))
    }

    /// `assignments` are the values of `--env`. `links` has the link of `--dir`, which may have been switched while the command waited.
    pub(super) fn apply(
        &self,
        assignments: &[String],
        links: &[Link],
        scope: Scope,
        definition: &mut Definition,
    ) -> Result<()> {
        if self.expand_env && self.env_file.is_empty() && assignments.is_empty() {
            return Err(CommandError::Usage("--expand-env needs variables; add --env-file".to_owned()));
        }

        let inherited = definition.variables.clone();
        let named = Vec::from_iter(self.env_file.iter().map(|file| links::pin_path(links, file)));
        let warnings = read_files(definition, &named, self.expand_env, scope)?;
        warnings.iter().for_each(|warning| warn(warning));
        if let Some(change) =
            describe_change(&inherited, &definition.variables).filter(|_| !inherited.is_empty())
        {
            say(&format!("--env-file {change}"));
        }

        for flag in assignments {
            let given = Variable { may_expand: flag.contains('='), ..Variable::from_flag(flag)? };
            let known = [provided(definition)?, definition.variables.clone()].concat();
            literal_reference(&given, self.expand_env, &known).inspect(|warning| warn(warning));
            definition.invocation.env_files.disown(&given.name);
            definition.variables.push(evaluate(&given, self.expand_env, &known)?);
        }

        for name in &self.unset {
            definition.invocation.env_files.disown(name);
            let count = definition.variables.extract_if(.., |variable| variable.name == *name).count();
            if count == 0 && inherited.iter().all(|variable| variable.name != *name) {
                warn(&format!("--unset: there is no variable {name:?}"));
            }
        }
        definition.variables = environment::merge(std::mem::take(&mut definition.variables));

        // A script that writes a temporary file each time may expect a missing line to remove its variable.
        let orphans = definition.invocation.env_files.orphans();
        if scope == Scope::All && !named.is_empty() && !orphans.is_empty() {
            say(&format!(
                "keeping {} of an --env-file that is gone; to remove one, use --unset",
                orphans.join(", ")
            ));
        }
        Ok(())
    }
}

/// For the commands that do not apply an edited file. Names no value.
pub(super) fn unapplied_edits(definition: &Definition) -> Option<String> {
    let mut next = definition.clone();
    let effect = match read_files(&mut next, &[], false, Scope::All) {
        Ok(_) => describe_change(&definition.variables, &next.variables)?,
        Err(error) => format!("fails: {}", error.describe().0),
    };
    Some(format!(
        "this command ignores the edits of an --env-file; to apply them now, give that flag to `kenger app set {}`. The next \
         deployment {effect}",
        definition.unit.namespace
    ))
}

/// Applies the files to the definition's variables, and returns warnings.
fn read_files(
    definition: &mut Definition,
    named: &[PathBuf],
    expands: bool,
    scope: Scope,
) -> Result<Vec<String>> {
    let reading = definition.invocation.env_files.read(named, expands, &definition.directory, scope)?;
    let Reading { lines, deleted, supplied, untrusted } = &reading;
    let mut warnings = Vec::from_iter(untrusted.iter().map(|path| {
        format!("any user could have created {}, so it is read only with --env-file", path.display())
    }));
    definition.variables.retain(|variable| !deleted.contains(&variable.name));

    // Otherwise `PATH=$PATH:bin` would grow with each version.
    let is_known = |variable: &&Variable| scope == Scope::Named || !supplied.contains(&variable.name);
    let mut known = provided(definition)?;
    known.extend(definition.variables.iter().filter(is_known).cloned());

    for line in lines {
        let variable = match evaluate(&line.variable, line.is_expanded, &known) {
            Ok(variable) if reading.applies(line) => variable,
            Err(error) if line.has_changed => return Err(error),
            _ => {
                let kept = definition.variables.iter().rfind(|kept| kept.name == line.variable.name);
                known.extend(kept.cloned());
                continue;
            }
        };
        warnings
            .extend(literal_reference(&line.variable, line.is_expanded, &known).filter(|_| line.has_changed));
        known.push(variable.clone());
        definition.variables.push(variable);
    }
    definition.variables = environment::merge(std::mem::take(&mut definition.variables));
    Ok(warnings)
}

/// Returns the variables that the units set, to which a value may refer.
fn provided(definition: &Definition) -> Result<Vec<Variable>> {
    let flags = [
        format!("STATE_DIRECTORY={}", names::state_directory(&definition.unit.namespace).display()),
        format!("CACHE_DIRECTORY={}", names::cache_directory(&definition.unit.namespace).display()),
        format!("PATH={}", definition.invocation.search_path.display()),
    ];
    Ok(flags.iter().map(|flag| Variable::from_flag(flag)).collect::<Result<_, _>>()?)
}

fn evaluate(written: &Variable, expands: bool, known: &[Variable]) -> Result<Variable> {
    let value = match written.may_expand && expands {
        true => expansion::expand(written, known).map_err(CommandError::Usage)?,
        false => written.value.clone(),
    };
    Ok(Variable { name: written.name.clone(), value, may_expand: false })
}

fn literal_reference(written: &Variable, expands: bool, known: &[Variable]) -> Option<String> {
    (written.may_expand && !expands && !expansion::references(&written.value, known).is_empty())
        .then(|| format!("$… in the value of {} is not substituted without --expand-env", written.name))
}

fn describe_change(old: &[Variable], new: &[Variable]) -> Option<String> {
    let values = |variables: &[Variable]| -> VersionSettings {
        variables.iter().cloned().map(|variable| (variable.name, variable.value)).collect()
    };
    inventory::describe(&SettingsDifference::between(&values(old), &values(new)))
}

#[cfg(test)]
mod tests;
