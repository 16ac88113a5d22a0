//! The command `config`: single entries here, and the other subcommands in their modules.

mod batch;
mod draft;
mod exec;
mod export;
mod import;
mod selection;
mod values_file;

use std::path::Path;

use kenger_sdk::{Client, ConfigQuery, WatchOptions};
use kenger_types::api::{ConfigAdd, ConfigDelete, ConfigUpdate};
use kenger_types::config::{ConfigEntry, ValueType, typed_value};
use kenger_types::limits::{CONFIG_MAX_ENTRIES, CONFIG_VALUE_MAX_BYTES};
use kenger_types::token::KeyPrefix;
use kenger_types::{ConfigKey, Revision, parse};
use serde_json::json;

use super::{consistency, remark_staleness, watch};
use crate::args::{ConfigCommand, ConfigSetArgs, ConfigWatchArgs};
use crate::clock;
use crate::error::CommandError;
use crate::input;
use crate::output::config_value::text;
use crate::output::{Destination, Output, Table, since};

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
        ConfigCommand::Batch(args) => batch::run(client, args, output).await,
        ConfigCommand::Export { prefix, stale } => {
            export::run(client, &prefix.unwrap_or(KeyPrefix::ALL), stale.stale, output).await
        }
        ConfigCommand::Exec(args) => exec::run(client, args, output).await,
        ConfigCommand::Watch(args) => follow(client, args, output).await,
    }
}

async fn follow(client: &Client, args: ConfigWatchArgs, output: Output) -> Result<(), CommandError> {
    let ConfigWatchArgs { prefix, output: destination, then, since, count, stale } = args;
    let options = WatchOptions {
        config: true,
        config_prefix: prefix.map(|prefix| prefix.as_str().to_owned()).unwrap_or_default(),
        last_revision: since,
        stale: stale.stale,
        ..WatchOptions::default()
    };

    let usage = |message: &str| Err(CommandError::Usage(message.to_owned()));
    match destination {
        Some(Destination::File(_)) if since.is_some() || count.is_some() => {
            usage("--since and --count do not apply to a file; remove them")
        }
        // Only such a prefix tells this command's file from any other JSON object.
        Some(Destination::File(_))
            if !options.config_prefix.ends_with(|last: char| !last.is_alphanumeric()) =>
        {
            usage("a file needs a prefix that ends with a separator, such as \"shop.\"")
        }
        Some(Destination::File(path)) => {
            values_file::keep(client, options, &path, then.as_deref(), output).await
        }
        _ if then.is_some() => usage("--then runs after a file has changed; add --output FILE"),
        _ => watch::follow(client, options, count, output).await,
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
    let ConfigSetArgs { key, value, file, secret, value_type, description, condition } = args;
    let before = find(client, &key, false, output).await?;
    if let Some((word, stored)) = value.as_deref().zip(before.as_ref()).filter(|_| value_type.is_none()) {
        check_not_stray(word, stored, secret.is_some())?;
    }

    let text = file.as_deref().map(read).transpose()?.or(value);
    let Some(text) = text else {
        before.ok_or_else(|| not_found(&key))?;
        let if_revision = condition.if_revision;
        let body = ConfigUpdate {
            key: Some(key),
            value_type,
            description,
            secret,
            if_revision,
            ..ConfigUpdate::default()
        };
        return report_set(&client.update_config(&body).await?, output);
    };

    let value_type = match value_type.or(before.as_ref().map(|entry| entry.value_type)) {
        Some(known) => known,
        None => type_of_new(&key, &text)?,
    };
    let value = typed_value(value_type, text)?;
    let entry = match (before, condition.if_revision) {
        (Some(_), if_revision) => {
            let (key, value, value_type) = (Some(key), Some(value), Some(value_type));
            let body = ConfigUpdate {
                key,
                value,
                value_type,
                description,
                secret,
                if_revision,
                ..ConfigUpdate::default()
            };
            client.update_config(&body).await?
        }
        (None, None | Some(Revision(0))) => {
            client
                .add_config(&ConfigAdd { description, secret, ..ConfigAdd::new(key, value, value_type) })
                .await?
        }
        (None, Some(_)) => return Err(not_found(&key)),
    };
    report_set(&entry, output)
}

/// `--secret true` or `--no-secret` must not replace a password, which no screen would then show.
fn check_not_stray(word: &str, stored: &ConfigEntry, has_mark: bool) -> Result<(), CommandError> {
    let name = word.strip_prefix("--").or_else(|| word.strip_prefix('-').filter(|rest| rest.len() == 1));
    let name = name.and_then(|name| name.split('=').next()).unwrap_or_default();
    let is_flag = name.starts_with(char::is_alphabetic)
        && name.chars().all(|it| it.is_alphabetic() || "-_".contains(it));
    let holds_flags = stored.value.as_str().is_some_and(|text| text.is_empty() || text.starts_with('-'));

    if word == "-" && (has_mark || stored.secret) {
        let message = "- would become the value; to read standard input, write --file -, and to store a dash, add --type";
        return Err(CommandError::Usage(message.to_owned()));
    }
    if (is_flag && !holds_flags) || (has_mark && parse::boolean(word).is_ok()) {
        return Err(CommandError::Usage(format!(
            "{word} would become the value; to change only the mark, write --secret or --secret=false, and to store this word, add --type"
        )));
    }
    Ok(())
}

fn report_set(entry: &ConfigEntry, output: Output) -> Result<(), CommandError> {
    let mark = if entry.secret { " as a secret" } else { "" };
    output.done(&output.conceal_entry(entry), || {
        format!("{} set{mark} (revision {})", entry.key, entry.mod_revision)
    })
}

/// Returns the type of a new entry for which the command names none.
fn type_of_new(key: &ConfigKey, text: &str) -> Result<ValueType, CommandError> {
    if ["true", "false"].iter().any(|word| parse::is_keyword(text, word)) {
        return Err(CommandError::Usage(format!(
            "{key:?} is new, and as a string, false would be true in most programs; add it with `config set` and --type bool, or \
             --type str"
        )));
    }
    Ok(ValueType::Str)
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
    if output.is_json() {
        return export::print(client, entries, &KeyPrefix::ALL, stale, output).await;
    }
    output.list(entries, if_empty, || table(entries, output))
}

fn table(entries: &[ConfigEntry], output: Output) -> String {
    let wide = output.is_wide();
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
            output.excerpt(entry),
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
