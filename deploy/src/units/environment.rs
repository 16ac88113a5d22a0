//! The variables of an application. Values may be secrets, so errors never quote them.

use std::path::Path;

use kenger_types::{Invalid, parse};

use super::names;
use crate::machine::layout::{Access, Layout};

/// Precedes the name of a variable that [affects the loader](Variable::affects_loader) until the application's program starts.
const INERT_PREFIX: &str = "_KENGER_APP_";

/// What a backslash escapes between double quotes, in a user's file and in systemd's.
const DOTENV_ESCAPES: &[char] = &['n', '"', '\\'];
const SYSTEMD_ESCAPES: &[char] = &['"', '\\', '`', '$'];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
    /// The user has written the value just now, and not between single quotes.
    pub(super) may_expand: bool,
}

impl Variable {
    pub(super) fn new(name: &str, value: String) -> Result<Self, String> {
        let name = name.trim_start_matches(INERT_PREFIX);
        let is_name = name.starts_with(|char: char| !char.is_ascii_digit())
            && name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_');
        if !is_name {
            return Err(
                "the name of a variable has only letters, digits and _, and begins with no digit".to_owned()
            );
        }
        if value.contains(['\0', '\u{feff}', '\u{fffe}', '\u{ffff}']) {
            return Err(format!("{name} contains a NUL or a byte order mark"));
        }
        Ok(Self { name: name.to_owned(), value, may_expand: false })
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

/// Reads a `.env` file. Unlike a shell, it substitutes nothing, so a password may contain `$`.
pub(super) fn read(path: &Path) -> Result<Vec<Variable>, Invalid> {
    // `kenger restore` names a file that `install` has written.
    if path.to_string_lossy().starts_with(&*Layout::System.app_file(names::PREFIX).to_string_lossy()) {
        return read_installed(path);
    }

    let text = parse::read_text(path)?.replace("\r\n", "\n").replace('\r', "\n");
    parse_file(path, &text, DOTENV_ESCAPES)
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
    parse_file(path, &text, SYSTEMD_ESCAPES)
}

/// Sorts variables by name, and keeps the last value of each.
pub(super) fn merge(mut variables: Vec<Variable>) -> Vec<Variable> {
    variables.reverse();
    variables.sort_by(|a, b| a.name.cmp(&b.name));
    variables.dedup_by(|a, b| a.name == b.name);
    variables
}

fn parse_file(path: &Path, text: &str, escapes: &[char]) -> Result<Vec<Variable>, Invalid> {
    let mut variables = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (variable, after) = statement(rest, escapes).map_err(|error| {
            let line = parse::line_at(text, text.len() - rest.len());
            Invalid(format!("{}, line {line}: {error}", path.display()))
        })?;
        variables.extend(variable);
        rest = after.trim_start();
    }
    Ok(variables)
}

/// Reads a comment or an assignment, and also returns the text after it.
fn statement<'a>(text: &'a str, escapes: &[char]) -> Result<(Option<Variable>, &'a str), String> {
    let (line, after_line) = split_line(text);
    if line.starts_with('#') {
        return Ok((None, after_line));
    }

    let (name, unquoted) = line.split_once('=').ok_or("expected NAME=VALUE")?;
    let from_value = &text[line.len() - unquoted.trim_start().len()..];
    let name =
        name.strip_prefix("export").filter(|name| name.starts_with([' ', '\t'])).unwrap_or(name).trim();

    let (value, rest) = match unquoted.trim_start().chars().next() {
        Some(quote @ ('"' | '\'')) => quoted(&from_value[1..], quote, escapes)?,
        Some('“' | '‘') => return Err("the value has typographic quotes; use \" or '".to_owned()),
        _ => {
            let end = [" #", "\t#"].iter().filter_map(|start| unquoted.find(start)).min();
            (unquoted[..end.unwrap_or(unquoted.len())].trim().to_owned(), after_line)
        }
    };
    let may_expand = escapes == DOTENV_ESCAPES && !unquoted.trim_start().starts_with('\'');
    Ok((Some(Variable { may_expand, ..Variable::new(name, value)? }), rest))
}

/// Reads a value up to its closing quote, which may be on a later line.
fn quoted<'a>(text: &'a str, quote: char, escapes: &[char]) -> Result<(String, &'a str), String> {
    let mut value = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next().ok_or("the closing quote is missing")? {
            '\\' if quote == '"' && chars.as_str().starts_with(escapes) => {
                value.extend(chars.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped }));
            }
            char if char == quote => break,
            char => value.push(char),
        }
    }

    let (trailing, rest) = split_line(chars.as_str());
    match trailing.trim_start().chars().next() {
        None | Some('#') => Ok((value, rest)),
        Some(_) => Err("there is text after the closing quote".to_owned()),
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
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
        let read = merge(parse_file(Path::new("env"), &text, SYSTEMD_ESCAPES).unwrap());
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
