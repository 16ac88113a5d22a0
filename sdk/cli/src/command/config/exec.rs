//! The command `config exec`. Values may be secrets, so errors never quote them.

use std::collections::BTreeMap;
use std::env;
use std::process::Command;
use std::time::Duration;

use kenger_sdk::Client;
use kenger_types::config::{ConfigEntry, ConfigValue};
use kenger_types::token::KeyPrefix;
use kenger_types::{ConfigKey, consul_kv};
use tokio::time::{Instant, sleep, timeout_at};

use super::selection;
use crate::args::ConfigExecArgs;
use crate::error::CommandError;
use crate::output::Output;

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Linux starts no program with a longer `NAME=VALUE` (`MAX_ARG_STRLEN`, which includes the final NUL).
const VARIABLE_MAX_BYTES: usize = (128 << 10) - 1;

#[derive(Clone)]
struct Variable {
    key: ConfigKey,
    value: String,
}

type Variables = BTreeMap<String, Variable>;

/// Returns only if the program cannot start.
pub(super) async fn run(client: &Client, args: ConfigExecArgs, output: Output) -> Result<(), CommandError> {
    let ConfigExecArgs { prefixes, command, stale } = args;
    let mut variables = Variables::new();
    for prefix in &prefixes {
        let entries = read_patiently(client, prefix, stale.stale, output).await?;
        let layer = variables_of(prefix, &entries)?;
        // All spellings of a name go, or the program might read the overridden one.
        variables.retain(|name, _| !layer.contains_key(&name.to_ascii_uppercase()));
        variables.extend(layer);
    }

    let mut program = Command::new(&command[0]);
    program.args(&command[1..]);
    for (name, Variable { key, value }) in variables {
        if env::var_os(&name).is_some_and(|existing| existing != *value) {
            let message =
                format!("{key:?} would change the variable {name}; delete the key, or unset the variable");
            return Err(CommandError::Conflict(message));
        }
        program.env(name, value);
    }

    let error = replace_process(&mut program);
    Err(CommandError::Other(format!("cannot run {:?}: {error}", command[0])))
}

/// Each entry has a name in upper case, and also that of its key if a shell could use it. So `no_proxy` leaves `NO_PROXY` to a key
/// with that spelling.
fn variables_of(prefix: &KeyPrefix, entries: &[ConfigEntry]) -> Result<Variables, CommandError> {
    let mut spelled = Variables::new();
    let mut derived = Vec::new();
    // Consul stores a folder as an empty value.
    for entry in entries.iter().filter(|entry| !(entry.key.as_str().ends_with('/') && entry.value == "")) {
        let key = entry.key.clone();
        let (name, value) =
            variable(prefix, entry).map_err(|why| CommandError::Usage(format!("{key:?}: {why}")))?;
        let rest = key.as_str()[prefix.as_str().len()..].to_owned();
        let is_name = rest.eq_ignore_ascii_case(&name);
        let variable = Variable { key, value };
        spelled.extend(is_name.then(|| (rest, variable.clone())));
        derived.push((name, variable, is_name));
    }
    if derived.is_empty() {
        return Err(CommandError::NotFound(format!("there are no configuration keys {prefix}")));
    }

    let mut variables = spelled.clone();
    for (name, variable, _) in
        derived.into_iter().filter(|(name, _, is_name)| !(*is_name && spelled.contains_key(name)))
    {
        let key = variable.key.clone();
        if let Some(Variable { key: other, .. }) = variables.insert(name.clone(), variable) {
            let message = format!("{other:?} and {key:?} would both set the variable {name}; delete one");
            return Err(CommandError::Conflict(message));
        }
    }
    Ok(variables)
}

/// After a boot, the registry may start later than this command.
async fn read_patiently(
    client: &Client,
    prefix: &KeyPrefix,
    stale: bool,
    output: Output,
) -> Result<Vec<ConfigEntry>, CommandError> {
    let deadline = Instant::now() + client.timeout();
    let mut result = selection::read(client, prefix, stale, output).await;
    while matches!(&result, Err(CommandError::Registry(error)) if error.is_retryable()) {
        let retry = async {
            sleep(RETRY_PAUSE).await;
            selection::read(client, prefix, stale, output).await
        };
        match timeout_at(deadline, retry).await {
            Ok(next) => result = next,
            Err(_) => break,
        }
    }
    result
}

/// Returns the name in upper case, and the value.
fn variable(prefix: &KeyPrefix, entry: &ConfigEntry) -> Result<(String, String), String> {
    let rest = &entry.key.as_str()[prefix.as_str().len()..];
    if rest.is_empty() {
        return Err("a variable needs a name, but this key is the prefix itself".to_owned());
    }
    if !rest.is_ascii() || rest.starts_with(|char: char| char.is_ascii_digit()) {
        return Err(
            "as the name of a variable, the rest after the prefix must be ASCII, and begin with no digit"
                .to_owned(),
        );
    }
    let name = rest.to_ascii_uppercase().replace(|char: char| !char.is_ascii_alphanumeric(), "_");

    let bytes = consul_kv::decode(&ConfigValue::new(entry.value_type, &entry.value)?);
    let value = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    let value = value.ok_or("a variable cannot hold a binary value")?;
    if name.len() + "=".len() + value.len() > VARIABLE_MAX_BYTES {
        return Err(
            "a variable holds less than 128 KiB; use `kengerctl config watch --output FILE`".to_owned()
        );
    }
    Ok((name, value))
}

#[cfg(unix)]
fn replace_process(program: &mut Command) -> std::io::Error {
    std::os::unix::process::CommandExt::exec(program)
}

#[cfg(not(unix))]
fn replace_process(_: &mut Command) -> std::io::Error {
    std::io::ErrorKind::Unsupported.into()
}
