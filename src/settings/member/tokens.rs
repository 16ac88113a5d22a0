//! Tokens that a member accepts. Unlike other settings, those of all sources add up.

use std::collections::BTreeSet;
use std::sync::Arc;

use kenger_api::token::{Role, TOKENS_MAX, Token, TokenHash};
use kenger_types::{NamespaceName, parse};
use serde::Deserialize;

use crate::settings::reader::source::{Content, Source, Value};
use crate::settings::reader::{Reader, non_empty};

const ONE: &str = "token";
const FILE: &str = "token_file";
const SEVERAL: &str = "tokens";
/// Longest name, in bytes.
const NAME_MAX_BYTES: usize = 64;
/// Tokens from this project's examples, and other first guesses.
const PLACEHOLDERS: [&str; 10] = [
    "change-me",
    "change-me-change-me",
    "changeme",
    "defaultToken",
    "TOKEN",
    "SECRET",
    "token",
    "secret",
    "admin",
    "password",
];

/// A token as it was written, and the setting that has it.
pub(super) struct Written {
    key: &'static str,
    value: Value,
}

/// `[[tokens]]`
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenTable {
    name: String,
    role: String,
    #[serde(default)]
    namespaces: Vec<String>,
    #[serde(default)]
    config: bool,
    #[serde(default)]
    keys: bool,
    sha256: Option<String>,
    token: Option<String>,
}

/// Returns the tokens of all sources, and the path of the token file.
pub(super) fn read(r: &mut Reader) -> (Vec<Written>, Option<String>) {
    let one = r
        .setting(ONE)
        .help(
            "Admin token. The flag can be repeated. Flags are visible to other processes: prefer the \
             variable or a file. Clients also read KENGER_TOKEN, so the variable is ignored if a flag or \
             the file sets a token",
        )
        .reloaded()
        .all_sources("TOKEN");
    let several = r
        .setting(SEVERAL)
        .help(
            "Comma-separated admin tokens. The file also accepts [[tokens]] tables with name, role (read, \
             register, gateway or admin), namespaces, config, keys, and token or sha256",
        )
        .reloaded()
        .all_sources("LIST");
    let file = r
        .setting(FILE)
        .help(
            "File that contains an admin token. Clients also read KENGER_TOKEN_FILE, so the variable is \
             ignored if any other token is configured",
        )
        .reloaded()
        .optional("FILE", non_empty);
    let one = one.into_iter().map(|value| Written { key: ONE, value });
    let several = several.into_iter().flat_map(split).map(|value| Written { key: SEVERAL, value });
    (one.chain(several).collect(), file)
}

/// Adds the token in the token file. `KENGER_TOKEN_FILE` may be set for a client, whose token must not become an
/// admin token, so it counts only if the member could not start without it.
pub(super) fn add_from_file(r: &mut Reader, written: &mut Vec<Written>, path: Option<String>, is_open: bool) {
    let Some(path) = path else { return };
    let source = r.source(FILE);
    if source == Source::Environment && (is_open || !written.is_empty()) {
        let reason = if is_open { "of insecure_no_auth" } else { "other tokens are configured" };
        r.warnings.push(format!("KENGER_TOKEN_FILE is ignored because {reason}"));
        return;
    }

    match parse::token_file(&path) {
        Ok(token) => {
            let value = Value { content: Content::Text(token), source, place: path };
            written.push(Written { key: SEVERAL, value });
        }
        Err(error) => r.wrong(FILE, &error.0),
    }
}

fn split(value: Value) -> Vec<Value> {
    let Content::Text(text) = &value.content else { return vec![value] };
    let parts = parse::items(text).filter(|part| !part.is_empty());
    parts.map(|part| Value { content: Content::Text(part.to_owned()), ..value.clone() }).collect()
}

/// Ignores `KENGER_TOKEN` if flags or the file have tokens, or if the member accepts clients without a token
/// (`is_open`): the variable may be set in the shell for `kengerctl`.
pub(super) fn ignore_variable_of_clients(r: &mut Reader, written: &mut Vec<Written>, is_open: bool) {
    let reason = if written.iter().any(|written| written.value.source != Source::Environment) {
        "there are tokens in flags or in the file"
    } else if is_open {
        "of --insecure-no-auth"
    } else {
        return;
    };
    let before = written.len();
    written.retain(|written| written.key != ONE || written.value.source != Source::Environment);
    if written.len() < before {
        r.warnings.push(format!(
            "KENGER_TOKEN is ignored because {reason}; tokens in KENGER_TOKENS are always used"
        ));
    }
}

/// Checks all tokens. A plain token that is also in a table has the name and the role of the table.
pub(super) fn check(r: &mut Reader, mut written: Vec<Written>) -> Vec<Arc<Token>> {
    written.sort_by_key(|written| matches!(written.value.content, Content::Text(_)));
    let (mut tokens, mut plain) = (Vec::<Arc<Token>>::new(), 0);
    for Written { key, value } in written {
        let token = match &value.content {
            Content::Table(table) => from_table(table.clone()),
            Content::Text(text) => {
                plain += 1;
                from_text(text, plain)
            }
        };
        let twin = |token: &Token| tokens.iter().find(|other| other.hash == token.hash);
        match token {
            Err(mistakes) => mistakes.iter().for_each(|mistake| r.report(key, mistake, Some(&value.place))),
            Ok(token) => match twin(&token) {
                Some(_) if matches!(value.content, Content::Text(_)) => {}
                Some(twin) => {
                    let what = format!("{:?} and {:?} are the same token", twin.name, token.name);
                    r.report(key, &what, Some(&value.place));
                }
                None if tokens.iter().any(|other| other.name == token.name) => {
                    r.report(key, &format!("two tokens have the name {:?}", token.name), Some(&value.place));
                }
                None => {
                    let config = if token.allows_config { ", config" } else { "" };
                    let keys = if token.allows_keys { ", keys" } else { "" };
                    r.show(key, format!("{:?}, role {}{config}{keys}", token.name, token.role), &value);
                    tokens.push(Arc::new(token));
                }
            },
        }
    }
    if tokens.len() > TOKENS_MAX {
        r.report(SEVERAL, &format!("{} are more than the {TOKENS_MAX} that are allowed", tokens.len()), None);
    }
    tokens
}

/// Warns about placeholders if other machines can reach the API. They are no error, because clients may still use them.
pub(super) fn warn_of_placeholders(r: &mut Reader, tokens: &[Arc<Token>], listen_api: &str) {
    let is_loopback = parse::split_host_port(listen_api).is_ok_and(|(host, _)| {
        host.as_str() == "localhost" || host.address().is_some_and(|ip| ip.to_canonical().is_loopback())
    });
    if is_loopback {
        return;
    }

    let placeholders = PLACEHOLDERS.map(TokenHash::of_secret);
    for token in tokens.iter().filter(|token| placeholders.contains(&token.hash)) {
        r.warnings.push(format!(
            "the token {:?} is a well-known placeholder, and the API listens on {listen_api}; replace it with the \
             output of `openssl rand -hex 32`",
            token.name
        ));
    }
}

/// Returns a token that allows everything, as each token of the original Kenger does (`docs/from-nginx.md`).
fn from_text(text: &str, number: usize) -> Result<Token, Vec<String>> {
    let hash = hash(text).map_err(|mistake| vec![mistake])?;
    let name = format!("token-{number}");
    Ok(Token {
        name,
        role: Role::Admin,
        namespaces: BTreeSet::new(),
        allows_config: false,
        allows_keys: false,
        hash,
    })
}

fn hash(text: &str) -> Result<TokenHash, String> {
    Ok(TokenHash::of_secret(parse::token(text)?))
}

fn from_table(table: toml::Table) -> Result<Token, Vec<String>> {
    let table: TokenTable =
        table.try_into().map_err(|error: toml::de::Error| vec![error.message().to_owned()])?;
    let TokenTable { name, role, namespaces, config, keys, sha256, token } = table;
    let mut mistakes = Vec::new();
    if name.is_empty() || name.len() > NAME_MAX_BYTES || name.chars().any(char::is_control) {
        mistakes.push(format!(
            "name: {name:?} does not have 1 to {NAME_MAX_BYTES} bytes without control characters"
        ));
    }
    let role = role.parse().map_err(|error| mistakes.push(format!("role: {error}"))).ok();
    if keys && role.is_some_and(|role| role != Role::Gateway) {
        mistakes.push("keys: needs the role gateway".to_owned());
    }
    let namespaces = namespaces.iter().filter_map(|name| {
        parse::trim(name)
            .parse::<NamespaceName>()
            .map_err(|error| mistakes.push(format!("namespaces: {name:?}: {error}")))
            .ok()
    });
    let namespaces = namespaces.collect();
    let hash = match (sha256, token) {
        (Some(digits), None) => digits.parse().map_err(|error| format!("sha256: {error}")),
        (None, Some(text)) => hash(&text),
        _ => Err("give either token or sha256".to_owned()),
    };
    match (role, hash) {
        (Some(role), Ok(hash)) if mistakes.is_empty() => {
            Ok(Token { name, role, namespaces, allows_config: config, allows_keys: keys, hash })
        }
        (_, hash) => {
            mistakes.extend(hash.err());
            Err(mistakes)
        }
    }
}
