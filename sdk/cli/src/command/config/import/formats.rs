//! Tells the formats of `config import` apart, and reads `.env` files and the output of `config list -o json`.

use std::collections::BTreeMap;

use kenger_types::api::ConfigPut;
use kenger_types::config::{ConfigValue, ValueType, typed_value};
use kenger_types::parse::env_file;
use kenger_types::token::KeyPrefix;
use kenger_types::{ConfigKey, Description, Invalid, parse};
use serde::Deserialize;
use serde_json::Value;

use super::{Parsed, Stored, consul, nacos};
use crate::args::ConfigImportArgs;
use crate::command::config::export;
use crate::document;

pub(super) fn parse(bytes: &[u8], args: &ConfigImportArgs, stored: &Stored) -> Parsed<Vec<ConfigPut>> {
    if args.prefix.is_none() && bytes.starts_with(b"PK") {
        return nacos::parse(bytes, args.nacos_namespace.as_deref().unwrap_or("public"));
    }
    if args.nacos_namespace.is_some() {
        return Err("not a zip file, so --nacos-namespace does not apply".into());
    }

    let text = parse::decode(bytes)?;
    match &args.prefix {
        // The command before the pipe may have failed.
        _ if text.trim().is_empty() => Err("the file is empty".into()),
        Some(prefix) => dotenv(&text, prefix, stored),
        None if document::is_json_list(&text) => json_list(&text, stored),
        None if text.trim_start().starts_with('{') => {
            Err("expected a JSON list, as `kengerctl config list -o json` and `consul kv export` write"
                .into())
        }
        None => Ok(export::parse(&text)?),
    }
}

/// As with `--env-file`, the last line with a name counts. As with `config set`, an entry keeps its type: as a string, `false` would
/// be true in most languages.
fn dotenv(text: &str, prefix: &KeyPrefix, stored: &Stored) -> Parsed<Vec<ConfigPut>> {
    let values: BTreeMap<_, _> =
        env_file::dotenv(text)?.into_iter().map(|line| (line.name, line.value)).collect();

    let mut puts = Vec::new();
    for (name, value) in values {
        let put = dotenv_put(&format!("{}{name}", prefix.as_str()), &value?, stored);
        puts.push(put.map_err(|error| format!("{name}: {error}"))?);
    }
    Ok(puts)
}

fn dotenv_put(key: &str, text: &str, stored: &Stored) -> Result<ConfigPut, Invalid> {
    let key: ConfigKey = key.parse()?;
    let value_type = stored.get(&key).map_or(ValueType::Str, |entry| entry.content.value.value_type());
    let value = ConfigValue::new(value_type, &typed_value(value_type, text.to_owned())?)?;
    Ok(ConfigPut::new(key, value))
}

/// Consul's items have no type.
#[derive(Deserialize)]
#[serde(expecting = "an object with key and value")]
struct Typed {
    #[serde(alias = "type")]
    value_type: Option<ValueType>,
}

/// An item of `config list -o json`, whose other fields describe the stored entry.
#[derive(Deserialize)]
struct Listed {
    key: ConfigKey,
    value: Value,
    #[serde(alias = "type")]
    value_type: ValueType,
    description: Option<Description>,
}

/// Converts each item as it is read, because the trees of all values would take too much memory.
#[derive(Deserialize)]
#[serde(try_from = "Listed")]
struct ListedPut(ConfigPut);

impl TryFrom<Listed> for ListedPut {
    type Error = String;

    fn try_from(Listed { key, value, value_type, description }: Listed) -> Result<Self, String> {
        // As text, the number 1.10 would lose a digit.
        if value_type == ValueType::Str && !value.is_string() {
            return Err(format!("{key:?}: a value of the type str must be in quotes"));
        }
        let value = ConfigValue::new(value_type, &value).map_err(|error| format!("{key:?}: {error}"))?;
        Ok(Self(ConfigPut { description, ..ConfigPut::new(key, value) }))
    }
}

fn json_list(text: &str, stored: &Stored) -> Parsed<Vec<ConfigPut>> {
    let items: Vec<Typed> = serde_json::from_str(text)?;
    if items.iter().all(|item| item.value_type.is_none()) {
        return consul::parse(text, stored);
    }

    parse::check_json_item_sizes(text, 1)?;
    parse::check_lossless(text)?;
    let puts: Vec<ListedPut> = serde_json::from_str(text)?;
    Ok(puts.into_iter().map(|put| put.0).collect())
}
