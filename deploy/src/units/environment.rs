//! The variables of an application. Values may be secrets, so errors never quote them.

use std::path::Path;

use kenger_types::parse::env_file::{self, Assignment};
use kenger_types::{Invalid, parse};

use super::names;
use crate::machine::layout::{Access, Layout};

pub(super) const ENV: &str = "/usr/bin/env";
/// Precedes the name of a variable that [affects the loader](Variable::affects_loader) until the application's program starts.
const INERT_PREFIX: &str = "_KENGER_APP_";

/// What a backslash escapes between double quotes in systemd's files.
const SYSTEMD_ESCAPES: &[char] = &['"', '\\', '`', '$'];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Variable {
    pub(super) name: String,
    /// For a line of a `.env` file, as release 0.13 read it.
    pub(super) value: String,
    /// The user has written the value just now, and not between single quotes.
    pub(super) may_expand: bool,
    pub(super) line: Option<Box<Assignment>>,
}

impl Variable {
    pub(super) fn new(name: &str, value: String) -> Result<Self, String> {
        let name = name.trim_start_matches(INERT_PREFIX);
        env_file::check(name, &value)?;
        Ok(Self { name: name.to_owned(), value, may_expand: false, line: None })
    }

    /// Reads `NAME=VALUE`, or `NAME` for a variable of this process.
    pub(super) fn from_flag(flag: &str) -> Result<Self, Invalid> {
        let variable = match flag.split_once('=') {
            Some((name, value)) => Self::new(name, value.to_owned()),
            None => Self::new(flag, String::new()).and_then(|_| match std::env::var(flag) {
                Ok(value) => Self::new(flag, value),
                Err(_) => {
                    Err(format!("{flag} is not set; sudo removes variables unless --preserve-env names them"))
                }
            }),
        };
        variable.map_err(|error| Invalid(format!("--env: {error}")))
    }

    /// Returns true if the variable makes programs load other libraries. The commands that a unit runs as root must not get it.
    pub(super) fn affects_loader(&self) -> bool {
        self.name.starts_with("LD_") || self.name == "GCONV_PATH"
    }

    /// Returns a line for `EnvironmentFile=`, see `systemd.exec(5)`.
    fn line(&self) -> String {
        let prefix = if self.affects_loader() { INERT_PREFIX } else { "" };
        let escaped =
            self.value.chars().flat_map(|char| [SYSTEMD_ESCAPES.contains(&char).then_some('\\'), Some(char)]);
        format!("{prefix}{}=\"{}\"\n", self.name, escaped.flatten().collect::<String>())
    }
}

/// Reads a `.env` file.
pub(super) fn read(path: &Path) -> Result<Vec<Variable>, Invalid> {
    if is_installed(path) {
        return read_installed(path);
    }

    let in_file = |error: Invalid| Invalid(format!("{}, {error}", path.display()));
    let convert = |line: Assignment| {
        let variable =
            Variable::new(&line.name, line.earlier_value.clone()).map_err(|why| in_file(Invalid(why)))?;
        let line = Assignment {
            value: line.value.map_err(in_file),
            template: line.template.map_err(in_file),
            ..line
        };
        Ok(Variable { may_expand: !line.is_literal, line: Some(Box::new(line)), ..variable })
    };
    env_file::dotenv(&parse::read_text(path)?).map_err(in_file)?.into_iter().map(convert).collect()
}

/// Recognizes the files of [`install`]. `kenger restore` names one in the command that it prints.
pub(super) fn is_installed(path: &Path) -> bool {
    path.to_string_lossy().starts_with(&*Layout::System.app_file(names::PREFIX).to_string_lossy())
}

/// Writes the file for `EnvironmentFile=`, which only root can read. Units and command lines are visible to all users.
pub(super) fn install(path: &Path, variables: &[Variable]) -> crate::Result<()> {
    Layout::System.write(path, &variables.iter().map(Variable::line).collect::<String>(), Access::Owner)
}

/// Returns the option with which `env` removes [`INERT_PREFIX`] from the variables that have it. `env` substitutes the values
/// itself, so they are in no command line.
pub(super) fn renaming_option(variables: &[Variable]) -> Option<String> {
    let (removals, assignments): (String, String) = variables
        .iter()
        .filter(|variable| variable.affects_loader())
        .map(|Variable { name, .. }| {
            (format!(" -u {INERT_PREFIX}{name}"), format!(" {name}=${{{INERT_PREFIX}{name}}}"))
        })
        .unzip();
    (!assignments.is_empty()).then(|| format!("-S{removals}{assignments}"))
}

/// Reads a file that [`install`] has written.
pub(super) fn read_installed(path: &Path) -> Result<Vec<Variable>, Invalid> {
    let text =
        std::fs::read_to_string(path).map_err(|error| Invalid(format!("{}: {error}", path.display())))?;
    let convert = |(name, value): (String, _)| Variable::new(&name, value).map_err(Invalid);
    let pairs = env_file::with_escapes(&text, SYSTEMD_ESCAPES);
    let variables = pairs.and_then(|pairs| pairs.into_iter().map(convert).collect());
    variables.map_err(|error| Invalid(format!("{}, {error}", path.display())))
}

/// Sorts variables by name, and keeps the last value of each.
pub(super) fn merge(mut variables: Vec<Variable>) -> Vec<Variable> {
    variables.reverse();
    variables.sort_by(|a, b| a.name.cmp(&b.name));
    variables.dedup_by(|a, b| a.name == b.name);
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Vec<(String, String)>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let variables = read(file.path()).map_err(|error| error.0)?;
        Ok(variables.into_iter().map(|Variable { name, value, .. }| (name, value)).collect())
    }

    #[test]
    fn files_are_read_as_people_write_them() {
        let text = "\u{feff}# db\r\nexport A=pa$$#1 # note\r\n\r\n B = \"x \\\"y\\\"\\n\\d\" # note\r\nC='1\r\n\\n2'\r\nD=\r\nexported=é";
        let expected =
            [("A", "pa$$#1"), ("B", "x \"y\"\n\\d"), ("C", "1\n\\n2"), ("D", ""), ("exported", "é")];
        assert_eq!(parse(text).unwrap(), expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn installed_variables_are_read_back_unchanged() {
        let variables = ["A=old", "LD_B= $x `y` \"z\" \\n \\\r\n# é'", "A="]
            .map(|flag| Variable::from_flag(flag).unwrap());
        let text: String = variables.iter().map(Variable::line).collect();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let read = merge(read_installed(file.path()).unwrap());
        assert_eq!(read, [variables[2].clone(), variables[1].clone()]);
    }

    #[test]
    fn errors_name_the_line_and_hide_the_value() {
        for (text, error) in [
            ("A=1\n\nhidden", "line 3: expected NAME=VALUE"),
            ("A=\"hidden\nB=2", "line 1: the closing quote"),
            ("A='x'hidden", "after the closing quote"),
            ("a-b=hidden", "only letters"),
            ("=hidden", "only letters"),
            ("A=“hidden”", "typographic"),
        ] {
            let message = parse(text).unwrap_err();
            assert!(message.contains(error) && !message.contains("hidden"), "{message}");
        }
    }
}
