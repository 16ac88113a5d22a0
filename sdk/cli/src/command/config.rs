//! The command `config`.

use std::path::Path;

use kenger_sdk::{Client, ConfigQuery, WatchOptions};
use kenger_types::api::{ConfigAdd, ConfigDelete, ConfigUpdate};
use kenger_types::config::{ConfigEntry, ValueType};
use kenger_types::limits::{CONFIG_MAX_ENTRIES, CONFIG_VALUE_MAX_BYTES};
use kenger_types::{ConfigKey, Revision, parse};
use serde_json::{Value, json};

use super::{consistency, import, remark_staleness, watch};
use crate::args::{ConfigCommand, ConfigSetArgs};
use crate::clock;
use crate::error::CommandError;
use crate::input;
use crate::output::config_value::{excerpt, text};
use crate::output::{Output, Table, since};

pub(super) async fn run(client: &Client, command: ConfigCommand, output: Output) -> Result<(), CommandError> {
    match command {
        ConfigCommand::Get { key, stale } => {
            let entry = find(client, &key, stale.stale, output).await?.ok_or_else(|| not_found(&key))?;
            output.value(&entry, text(&entry.value))
        }
        ConfigCommand::Set(args) => set(client, args, output).await,
        ConfigCommand::Import(args) => import::run(client, args, output).await,
        ConfigCommand::List { key, stale } => list(client, key, stale.stale, output).await,
        ConfigCommand::Delete { key, condition } => {
            let (key, if_revision) = (Some(key), condition.if_revision);
            let body = ConfigDelete { key, if_revision, ..ConfigDelete::default() };
            client.delete_config(&body).await?;
            let key = body.key;
            output.done(&json!({ "key": key }), || {
                format!("{} deleted", key.as_ref().map_or("", |key| key.as_str()))
            })
        }
        ConfigCommand::Watch { since, count, stale } => {
            let options = WatchOptions {
                config: true,
                last_revision: since,
                stale: stale.stale,
                ..WatchOptions::default()
            };
            watch::follow(client, options, count, output).await
        }
    }
}

/// Returns `None` only if the entry is known not to exist.
async fn find(
    client: &Client,
    key: &ConfigKey,
    stale: bool,
    output: Output,
) -> Result<Option<ConfigEntry>, CommandError> {
    let answer = client.config_entry_with(key, consistency(stale)).await?;
    remark_staleness(&answer, stale, output);
    Ok(answer.data)
}

fn not_found(key: &ConfigKey) -> CommandError {
    CommandError::NotFound(format!("there is no configuration entry {key:?}"))
}

async fn set(client: &Client, args: ConfigSetArgs, output: Output) -> Result<(), CommandError> {
    let ConfigSetArgs { key, value, file, value_type, description, condition } = args;
    let text = match (value, file) {
        (Some(value), _) => value,
        (None, Some(file)) => read(&file)?,
        (None, None) => return Err(CommandError::Usage("give the value or --file".to_owned())),
    };
    let before = find(client, &key, false, output).await?;
    let value_type = value_type.or(before.as_ref().map(|entry| entry.value_type)).unwrap_or(ValueType::Str);
    let value = match value_type {
        ValueType::Json => {
            let value = serde_json::from_str(parse::trim(&text))
                .map_err(|error| CommandError::Usage(format!("the value is not JSON: {error}")))?;
            parse::check_integers(&text).map_err(|error| CommandError::Usage(error.to_string()))?;
            value
        }
        // The registry reads the text as the type.
        _ => Value::String(text),
    };
    let entry = match (before, condition.if_revision) {
        (Some(_), if_revision) => {
            let (key, value, value_type) = (Some(key), Some(value), Some(value_type));
            let body =
                ConfigUpdate { key, value, value_type, description, if_revision, ..ConfigUpdate::default() };
            client.update_config(&body).await?
        }
        (None, None | Some(Revision(0))) => {
            client.add_config(&ConfigAdd { description, ..ConfigAdd::new(key, value, value_type) }).await?
        }
        (None, Some(_)) => return Err(not_found(&key)),
    };
    output.done(&entry, || format!("{} set (revision {})", entry.key, entry.mod_revision))
}

/// Reads a file, or standard input for `-`.
fn read(file: &Path) -> Result<String, CommandError> {
    let text = input::read(file)?;
    if text.len() > CONFIG_VALUE_MAX_BYTES {
        return Err(CommandError::Usage(format!("a value must have at most {CONFIG_VALUE_MAX_BYTES} bytes")));
    }
    Ok(text)
}

async fn list(client: &Client, key: Option<String>, stale: bool, output: Output) -> Result<(), CommandError> {
    let page_size = Some(CONFIG_MAX_ENTRIES);
    let query = ConfigQuery {
        key,
        page_size,
        consistency: consistency(stale),
        allow_uncovered: true,
        ..ConfigQuery::default()
    };
    let answer = client.config(&query).await?;
    remark_staleness(&answer, stale, output);

    let mut if_empty = "there are no such entries; `config set KEY VALUE` adds one";
    if let Some(prefixes) = answer.data.readable_prefixes.as_ref().filter(|it| !it.covers_all()) {
        output.remark(&format!("the token covers only the keys {prefixes}; others are not listed"));
        if_empty = "there are no such entries among them";
    }
    let entries = &answer.data.items;
    output.list(entries, if_empty, || table(entries, output.is_wide()))
}

fn table(entries: &[ConfigEntry], wide: bool) -> String {
    let mut titles = vec!["KEY", "TYPE", "VALUE", ">UPDATED", "DESCRIPTION"];
    if wide {
        titles.splice(3..3, [">ID", ">REVISION"]);
    }
    let mut table = Table::new(&titles);
    let now = clock::now();
    for entry in entries {
        let mut row = vec![
            entry.key.to_string(),
            entry.value_type.to_string(),
            excerpt(&entry.value),
            since(entry.updated_at, now),
            entry.description.to_string(),
        ];
        if wide {
            row.splice(3..3, [entry.id.to_string(), entry.mod_revision.to_string()]);
        }
        table.row(row);
    }
    table.render()
}
