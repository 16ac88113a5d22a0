//! Reads the units of releases 0.4 and 0.5, which have recorded a version's command nowhere else.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::ops::Range;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use super::definition::Invocation;
use super::environment::{self, Variable};
use super::release::Release;
use super::template::ENV;
use super::unit::Unit;
use crate::machine::layout::failed;
use crate::{CommandError, Result};

pub(super) fn read(release: &Release) -> Result<(Invocation, Vec<Variable>)> {
    let unit = release.unit();
    let path = unit.file();
    let text = fs::read_to_string(&path).map_err(failed(&path))?.replace("\\\n", " ");
    let settings = |key: &'static str| text.lines().filter_map(move |line| line.strip_prefix(key));
    let edited = || {
        CommandError::Other(format!(
            "cannot find the command in {}; deploy it with `-- PROGRAM`",
            path.display()
        ))
    };

    let (options, command) =
        settings("ExecStart=").find_map(|line| line.split_once("    -- ")).ok_or_else(edited)?;
    let health_path = value(&words(&options.replace("$$", "$")), "--health-path=");

    // A user's own `env` is in quotes.
    let command = command.strip_prefix(ENV).unwrap_or(command);
    let mut command =
        words(&command.replace("$$", "$")).into_iter().skip_while(|word| !word.as_bytes().starts_with(b"/"));

    let invocation = Invocation {
        program: Some(command.next().ok_or_else(edited)?.into()),
        arguments: command.collect(),
        search_path: settings("Environment=")
            .find_map(|line| value(&words(line), "PATH="))
            .unwrap_or_default(),
        // Only the default user has this setting.
        user: settings("TemporaryFileSystem=").next().is_none().then(|| release.user.clone()),
        health_path: health_path.map(|path| path.to_string_lossy().parse()).transpose()?,
        ..Invocation::default()
    };
    Ok((invocation, variables(&unit, &text)?))
}

/// Returns all variables of a version. `text` is its unit, which may not be repaired yet.
pub(super) fn variables(unit: &Unit, text: &str) -> Result<Vec<Variable>> {
    let mut variables = environment::read_installed(&unit.environment_file())?;
    let exposed = exposed_variables(text).map_or("", |range| &text[range]);
    for assignment in words(&exposed.replace("$$", "$")).iter().skip(1) {
        variables.push(Variable::from_flag(&assignment.to_string_lossy())?);
    }
    Ok(environment::merge(variables))
}

/// Finds the `env "NAME=VALUE" …` that precedes the program in a unit of release 0.4 or 0.5. Quotes within a word are escaped,
/// so no value or argument matches these patterns.
pub(super) fn exposed_variables(unit: &str) -> Option<Range<usize>> {
    let start = ["GCONV_PATH=", "LD_"].iter().find_map(|name| unit.find(&format!("{ENV} \"{name}")))?;
    let last_space = start + unit[start..].lines().next()?.find(" \"/")?;
    Some(start..last_space + " ".len())
}

fn value(words: &[OsString], prefix: &str) -> Option<OsString> {
    words
        .iter()
        .find_map(|word| Some(OsStr::from_bytes(word.as_bytes().strip_prefix(prefix.as_bytes())?).to_owned()))
}

/// Splits a setting into words, and reverses [`quote`](crate::machine::systemd::quote).
fn words(line: &str) -> Vec<OsString> {
    let mut bytes = line.replace("%%", "%").into_bytes().into_iter();
    let mut words = Vec::new();
    let mut word = None::<Vec<u8>>;
    let mut quote = None;
    while let Some(byte) = bytes.next() {
        if byte == b' ' && quote.is_none() {
            words.extend(word.take());
            continue;
        }

        let word = word.get_or_insert_default();
        match byte {
            b'"' | b'\'' if quote.is_none_or(|open| open == byte) => quote = quote.xor(Some(byte)),
            b'\\' => word.extend(match bytes.next() {
                Some(b'x') => {
                    u8::from_str_radix(&String::from_iter(bytes.by_ref().take(2).map(char::from)), 16).ok()
                }
                escaped => escaped,
            }),
            _ => word.push(byte),
        }
    }
    words.into_iter().chain(word).map(OsString::from_vec).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::systemd::quote;

    #[test]
    fn quoted_words_are_read_back_unchanged() {
        let given: [&[u8]; 7] =
            [b"two  words", b"", b"%n %%", b"a\nb\\x41\\", b"'q\"", b"caf\xc3\xa9\xff", b"--"];
        let given = given.map(OsStr::from_bytes);
        assert_eq!(words(&given.map(quote).join(" ")), given);
        assert_eq!(words(" -w  4 'a b'"), ["-w", "4", "a b"]);
    }
}
