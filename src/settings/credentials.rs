//! The token that `kenger gateway` and `kenger run` send to the registry, the CAs that they trust, and the members that they know.

use std::path::PathBuf;

use kenger_sdk::Credentials;
use kenger_types::parse;
use kenger_types::trust::{self, variable};

use super::reader::source::{Content, Source, Value};
use super::reader::{Reader, is_off, non_empty};

/// Reads the settings, whose variables start with `prefix`. Of a value and its file, the source with the higher
/// precedence wins; within one source, the value does.
pub(super) fn read(r: &mut Reader, prefix: &str, token_help: &'static str) -> Credentials {
    let token = r
        .setting("token")
        .variable(&format!("{prefix}TOKEN"))
        .help(token_help)
        .secret()
        .optional("TOKEN", |text| Ok(parse::token(text)?.to_owned()));
    let token_file = r
        .setting("token_file")
        .variable(&format!("{prefix}TOKEN_FILE"))
        .help("File that contains the token, reread when it changes")
        .optional("FILE", path);
    let pins = r
        .setting("pin")
        .variable(&format!("{prefix}PIN"))
        .or_variable(variable::PIN)
        .help("Use TLS and trust the CAs with these comma-separated pins, instead of the pin in the token")
        .list("LIST", |text| Ok(trust::pins(text)?));
    let pin_file = r
        .setting("pin_file")
        .variable(&format!("{prefix}PIN_FILE"))
        .or_variable(variable::PIN_FILE)
        .help("File that contains the pins, reread when it changes")
        .optional("FILE", path);
    let ca_file = r
        .setting("ca_file")
        .variable(&format!("{prefix}CA_FILE"))
        .or_variable(variable::CA_FILE)
        .help("Use TLS and trust the CAs in this PEM file, instead of the pin in the token")
        .optional("FILE", path);

    if r.source("token") == Source::Environment && r.source("token_file") == Source::Environment {
        warn_of_ignored_file(r, prefix);
    }

    let mut credentials = Credentials::default();
    match r.source("token_file") > r.source("token") {
        true => set(r, "token_file", &mut credentials, |it| it.token_file = token_file),
        false => set(r, "token", &mut credentials, |it| it.token = token),
    }
    match r.source("pin_file") > r.source("pin") {
        true => set(r, "pin_file", &mut credentials, |it| it.pin_file = pin_file),
        false => set(r, "pin", &mut credentials, |it| it.pins = pins.concat()),
    }
    set(r, "ca_file", &mut credentials, |it| it.ca_file = ca_file);
    credentials
}

pub(super) fn members_file(r: &mut Reader) -> Option<PathBuf> {
    let help = "File that keeps the addresses of all members. With it, members that are not listed in registry are \
                learned from the cluster and used too";
    let path = r.setting("members_file").help(help).optional("FILE", non_empty);
    path.filter(|path| !is_off(path)).map(PathBuf::from)
}

/// Gives a gateway without a token the one in the variables of all clients. They may be meant for another client, so they
/// never override a setting, and an invalid value is only a warning.
pub(super) fn fall_back_to_shared_token(r: &mut Reader, credentials: &mut Credentials) {
    if credentials.has_token() {
        return;
    }

    let mut changed = credentials.clone();
    let (key, shown, value) = match (r.take_variable(variable::TOKEN), r.take_variable(variable::TOKEN_FILE))
    {
        (Some(ref value @ Value { content: Content::Text(ref token), .. }), file) => {
            if file.is_some() {
                warn_of_ignored_file(r, "KENGER_");
            }
            changed.token = Some(token.clone());
            ("token", "…".to_owned(), value.clone())
        }
        (_, Some(ref value @ Value { content: Content::Text(ref file), .. })) => {
            changed.token_file = Some(parse::trim(file).into());
            ("token_file", file.clone(), value.clone())
        }
        _ => return,
    };

    match changed.check() {
        Ok(()) => {
            r.show(key, shown, &value);
            *credentials = changed;
        }
        Err(error) => r.warnings.push(format!("the {} is ignored: {error}", value.place)),
    }
}

fn warn_of_ignored_file(r: &mut Reader, prefix: &str) {
    r.warnings.push(format!("{prefix}TOKEN_FILE is ignored because {prefix}TOKEN is set"));
}

/// Applies one setting, or reports it as wrong.
fn set(r: &mut Reader, key: &str, credentials: &mut Credentials, change: impl FnOnce(&mut Credentials)) {
    let mut changed = credentials.clone();
    change(&mut changed);
    match changed.check() {
        Ok(()) => *credentials = changed,
        Err(error) => r.wrong(key, &error.0),
    }
}

fn path(text: &str) -> Result<PathBuf, String> {
    non_empty(text).map(PathBuf::from)
}
