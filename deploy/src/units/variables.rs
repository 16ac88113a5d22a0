//! Combines the variables of the previous version, the `--env-file`s and the flags into those of a new version.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use kenger_types::inventory::{SettingsDifference, VersionSettings};
use kenger_types::parse::template::{ExpansionError, Template};
use kenger_types::text::shell_word;

use super::definition::Definition;
use super::env_files::{Omission, Reading};
use super::environment::{self, Variable};
use super::links::{self, Link};
use super::names;
use crate::machine::inventory;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

/// What is to get the variables.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scope {
    /// A version with new code. A line that has not changed leaves an override alone.
    Deployment,
    /// `app set`. All lines of the named files apply, and no others.
    Set,
}

#[derive(Args, Default)]
pub(super) struct VariableFlags {
    /// Set the variables in a file of NAME=VALUE lines. Later deployments that name no file read those of this deployment again.
    /// `app set` reads a file only once. The flag can be repeated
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
        let files = &mut definition.invocation.env_files;
        let reading = match scope {
            Scope::Deployment => files.read_for_deployment(&named, self.expand_env, &definition.directory)?,
            Scope::Set => files.read_once(&named, self.expand_env)?,
        };
        self.check_omissions(&reading, assignments)?;
        reading.warnings.iter().chain(&apply_lines(&reading, definition)?).for_each(|warning| warn(warning));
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
        let mut orphans = reading.orphans;
        orphans.retain(|name| !self.unset.contains(name));
        if !orphans.is_empty() {
            say(&format!(
                "keeping {} of an --env-file that is gone; to remove one, use --unset",
                orphans.join(", ")
            ));
        }
        Ok(())
    }

    /// Rejects a command that would lose variables by mistake, unless it sets or removes each of them.
    fn check_omissions(&self, reading: &Reading, assignments: &[String]) -> Result<()> {
        let assigned = assignments.iter().map(|flag| flag.split('=').next().unwrap_or_default());
        let decided = BTreeSet::from_iter(assigned.chain(self.unset.iter().map(String::as_str)));
        let lost = || reading.endangered.iter().filter(|(name, _)| !decided.contains(name.as_str()));
        let Some((_, omission)) = lost().next() else { return Ok(()) };

        let names =
            Vec::from_iter(lost().filter(|(_, other)| *other == omission).map(|(name, _)| name.as_str()));
        let unset = format!("--unset {}", names.join(" --unset "));
        Err(CommandError::Usage(match omission {
            Omission::File(path) => format!(
                "{} would be dropped, because this command omits {path}, and only the named files are read. To keep them, \
                 add --env-file {path}; to remove them, add {unset}",
                names.join(", "),
                path = shell_word(&path.to_string_lossy())
            ),
            Omission::EmptyPipe(path) => format!(
                "--env-file {} is empty, so the command that writes it may have failed; to remove its variables, add {unset}",
                path.display()
            ),
        }))
    }
}

/// For the commands that do not apply an edited file. Names no value.
pub(super) fn unapplied_edits(definition: &Definition) -> Option<String> {
    let mut next = definition.clone();
    let reading = next.invocation.env_files.read_for_deployment(&[], false, &next.directory);
    let effect = match reading.and_then(|reading| apply_lines(&reading, &mut next)) {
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
fn apply_lines(reading: &Reading, definition: &mut Definition) -> Result<Vec<String>> {
    let Reading { lines, deleted, supplied, .. } = reading;
    definition.variables.retain(|variable| !deleted.contains(&variable.name));

    // Otherwise `PATH=$PATH:bin` would grow with each version.
    let mut known = provided(definition)?;
    known.extend(definition.variables.iter().filter(|variable| !supplied.contains(&variable.name)).cloned());

    let mut warnings = Vec::new();
    for line in lines {
        let variable = match evaluate(&line.variable, line.is_expanded, &known) {
            Ok(variable) if line.applies => variable,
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
    let expand = |template: &Template| {
        template.expand(|name| value_of(name, known)).map_err(|error| {
            let remedy = "; set that, or use single quotes in an --env-file";
            let remedy = if error == ExpansionError::Unknown { remedy } else { "" };
            CommandError::Usage(format!("{} {error}{remedy}", written.name))
        })
    };
    let value = match &written.line {
        Some(line) if expands => expand(&line.template.clone()?)?,
        Some(line) => line.value.clone().map_err(|error| {
            let can_expand = line.template.as_ref().is_ok_and(|template| expand(template).is_ok());
            CommandError::Usage(format!(
                "{error}{}",
                if can_expand { "; to substitute it, add --expand-env" } else { "" }
            ))
        })?,
        None if written.may_expand && expands => expand(&Template::new(written.value.clone()))?,
        None => written.value.clone(),
    };
    Ok(Variable { name: written.name.clone(), value, may_expand: false, line: None })
}

fn value_of<'a>(name: &str, known: &'a [Variable]) -> Option<&'a str> {
    known.iter().rfind(|variable| variable.name == name).map(|variable| variable.value.as_str())
}

/// Warns of a flag, or of a line that release 0.13 has deployed.
fn literal_reference(written: &Variable, expands: bool, known: &[Variable]) -> Option<String> {
    let template = Template::new(written.value.clone());
    let has_reference = !template.references(|name| value_of(name, known).is_some()).is_empty();
    (written.may_expand && written.line.is_none() && !expands && has_reference)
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
