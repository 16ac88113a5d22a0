//! Converts the records of earlier releases when they are loaded. Releases 0.4 and 0.5 have recorded a version's command only in its unit.

use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use serde_json::{Map, Value, from_value, json};

use super::Release;
use crate::Result;
use crate::units::definition::Invocation;
use crate::units::env_files::EnvFiles;
use crate::units::environment::{self, ENV, Variable};
use crate::units::unit::Unit;

/// Reads the record of any release. `unit_text` returns the file of its unit.
pub(in crate::units) fn migrate(
    json: &[u8],
    unit_text: impl FnOnce(&Unit) -> Option<String>,
) -> serde_json::Result<Release> {
    let mut record: Map<String, Value> = serde_json::from_slice(json)?;

    // Releases before 0.13 have stored what a second rollback would undo.
    if let Some(restored) = record.get_mut("outcome").and_then(|outcome| outcome.get_mut("restored")) {
        restored.take();
    }

    // Releases before 0.11 have recorded no links, and those before 0.6 no invocation.
    let mut invocation = record.remove("invocation").filter(Value::is_object);
    let has_unknown_links = invocation.as_ref().is_none_or(|invocation| invocation["links"].is_null());
    if let Some(invocation) = invocation.as_mut().filter(|_| has_unknown_links) {
        invocation["links"] = json!([]);
    }
    // Releases before 0.14 have kept the digests of each file that any command had named.
    if let Some(invocation) = invocation.as_mut().filter(|invocation| invocation["env_files"].is_array()) {
        let earlier = from_value(invocation["env_files"].take())?;
        invocation["variable_sources"] = json!(EnvFiles::of_earlier_release(earlier));
    }
    let is_in_unit = invocation.is_none();
    record.insert("invocation".to_owned(), invocation.unwrap_or_else(|| json!(Invocation::default())));

    let mut release: Release = from_value(record.into())?;
    if is_in_unit {
        // A unit that cannot be read must not prevent its replacement.
        let text = unit_text(&release.unit());
        release.invocation = text.and_then(|text| read(&text, &release.user)).unwrap_or_default();
        release.is_presumed_good = true;
    }
    release.invocation.has_unknown_links |= has_unknown_links;

    // Releases before 0.12 have recorded only the resolved program.
    let Invocation { program, typed_program, .. } = &mut release.invocation;
    if typed_program.is_none() {
        typed_program.clone_from(program);
    }
    Ok(release)
}

/// Returns `None` if the unit was edited.
fn read(unit_text: &str, user: &str) -> Option<Invocation> {
    let text = unit_text.replace("\\\n", " ");
    let settings = |key: &'static str| text.lines().filter_map(move |line| line.strip_prefix(key));

    let (options, command) = settings("ExecStart=").find_map(|line| line.split_once("    -- "))?;
    let health_path = value(&words(&options.replace("$$", "$")), "--health-path=");

    // A user's own `env` is in quotes.
    let command = command.strip_prefix(ENV).unwrap_or(command);
    let mut command =
        words(&command.replace("$$", "$")).into_iter().skip_while(|word| !word.as_bytes().starts_with(b"/"));

    Some(Invocation {
        program: Some(command.next()?.into()),
        arguments: command.collect(),
        search_path: settings("Environment=")
            .find_map(|line| value(&words(line), "PATH="))
            .unwrap_or_default(),
        // Only the default user has this setting.
        user: settings("TemporaryFileSystem=").next().is_none().then(|| user.to_owned()),
        health_path: health_path.map(|path| path.to_string_lossy().parse()).transpose().ok()?,
        ..Invocation::default()
    })
}

/// Returns all variables of a version. `text` is its unit, which may not be repaired yet.
pub(in crate::units) fn variables(unit: &Unit, text: &str) -> Result<Vec<Variable>> {
    let mut variables = environment::read_installed(&unit.environment_file())?;
    let exposed = exposed_variables(text).map_or("", |range| &text[range]);
    for assignment in words(&exposed.replace("$$", "$")).iter().skip(1) {
        variables.push(Variable::from_flag(&assignment.to_string_lossy())?);
    }
    Ok(environment::merge(variables))
}

/// Finds the `env "NAME=VALUE" …` that precedes the program in a unit of release 0.4 or 0.5. Quotes within a word are escaped,
/// so no value or argument matches these patterns.
pub(in crate::units) fn exposed_variables(unit: &str) -> Option<Range<usize>> {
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
    use crate::units::release::Outcome;

    fn load(fields: &Value, unit_text: Option<&str>) -> Release {
        let mut record = json!({
            "namespace": "shop", "version": "v1", "started_at_ms": 1, "user": "www", "directory": "/srv", "files": {},
        });
        record.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        migrate(record.to_string().as_bytes(), |_| unit_text.map(str::to_owned)).unwrap()
    }

    #[test]
    fn a_record_without_an_invocation_gets_that_of_its_unit() {
        let unit = "ExecStart=/usr/bin/kenger run --health-path=/up \\\n    -- /bin/app \"a b\"\nEnvironment=PATH=/bin\n";
        for fields in [json!({}), json!({"invocation": null})] {
            let Release { invocation, is_presumed_good, .. } = load(&fields, Some(unit));
            assert_eq!(invocation.typed_program, Some("/bin/app".into()));
            assert_eq!((invocation.arguments, invocation.search_path), (vec!["a b".into()], "/bin".into()));
            assert_eq!(
                (invocation.user, invocation.health_path),
                (Some("www".to_owned()), "/up".parse().ok())
            );
            assert!(is_presumed_good && invocation.has_unknown_links);
        }
    }

    #[test]
    fn a_record_with_an_edited_unit_still_loads() {
        for unit in [None, Some("ExecStart=/bin/app\n")] {
            let release = load(&json!({}), unit);
            assert!(release.has_port() && release.invocation.program.is_none());
        }
    }

    #[test]
    fn a_migrated_record_is_loaded_unchanged() {
        let invocation =
            json!({"program": "/bin/app", "arguments": [], "search_path": OsString::from("/bin")});
        let old = load(&json!({"invocation": invocation, "outcome": {"restored": {"undone": "v2"}}}), None);
        assert_eq!((&old.invocation.typed_program, old.is_presumed_good), (&Some("/bin/app".into()), false));
        assert!(old.invocation.has_unknown_links);
        assert_eq!(old.outcome, Outcome::Restored(()));

        assert_eq!(json!(load(&json!(old), None)), json!(old));
    }

    #[test]
    fn quoted_words_are_read_back_unchanged() {
        let given: [&[u8]; 7] =
            [b"two  words", b"", b"%n %%", b"a\nb\\x41\\", b"'q\"", b"caf\xc3\xa9\xff", b"--"];
        let given = given.map(OsStr::from_bytes);
        assert_eq!(words(&given.map(quote).join(" ")), given);
        assert_eq!(words(" -w  4 'a b'"), ["-w", "4", "a b"]);
    }
}
