//! Tells the formats of `config import` apart, and reads `.env` files and the output of `config list -o json`.

use std::collections::BTreeMap;

use kenger_types::api::ConfigPut;
use kenger_types::config::{ConfigValue, ValueType, typed_value};
use kenger_types::parse::env_file;
use kenger_types::token::KeyPrefix;
use kenger_types::{ConfigKey, Description, Invalid, parse};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::{Parsed, Stored, consul, nacos};
use crate::args::ConfigImportArgs;
use crate::command::config::draft::{Draft, unless_hidden};
use crate::command::config::export;
use crate::command::file::Digests;
use crate::document;

type Entries = (Vec<Draft>, Digests);

pub(super) fn parse(bytes: &[u8], args: &ConfigImportArgs, stored: &Stored) -> Parsed<Entries> {
    if args.prefix.is_none() && bytes.starts_with(b"PK") {
        return nacos::parse(bytes, args.nacos_namespace.as_deref().unwrap_or("public")).map(without_digests);
    }
    if args.nacos_namespace.is_some() {
        return Err("not a zip file, so --nacos-namespace does not apply".into());
    }

    let text = parse::decode(bytes)?;
    match &args.prefix {
        // The command before the pipe may have failed.
        _ if text.trim().is_empty() => Err("the file is empty".into()),
        Some(_) if text.lines().map(str::trim).find(|it| !it.is_empty() && !it.starts_with('#')).is_some_and(|it| it.starts_with('[')) => {
            Err("--prefix is for a .env file; to put an export under another prefix, use --replace-prefix OLD=NEW".into())
        }
        Some(prefix) => dotenv(&text, prefix, &args.public.concat(), stored).map(without_digests),
        None if document::is_json_list(&text) => json_list(&text, stored),
        None if text.trim_start().starts_with('{') => {
            Err("expected a JSON list, as `kengerctl config list -o json` and `consul kv export` write"
                .into())
        }
        None => Ok(export::parse(&text)?),
    }
}

fn without_digests(puts: Vec<ConfigPut>) -> Entries {
    (puts.into_iter().map(Draft::from).collect(), Digests::default())
}

/// As with `--env-file`, the last line with a name counts. As with `config set`, an entry keeps its type: as a string, `false` would
/// be true in most languages.
fn dotenv(text: &str, prefix: &KeyPrefix, public: &[String], stored: &Stored) -> Parsed<Vec<ConfigPut>> {
    let values: BTreeMap<_, _> =
        env_file::dotenv(text)?.into_iter().map(|line| (line.name.to_string(), line.value)).collect();
    if let Some(unknown) = public.iter().find(|name| *name != "*" && !values.contains_key(*name)) {
        return Err(format!("--public names {unknown:?}, which is no variable of the file").into());
    }

    let mut puts = Vec::new();
    for (name, value) in values {
        let put = dotenv_put(&format!("{}{name}", prefix.as_str()), &value?, stored);
        let mut put = put.map_err(|error| format!("{name}: {error}"))?;
        let is_new = !stored.contains_key(&put.key);
        put.secret = match public.contains(&name) {
            true => Some(false),
            false => is_new.then(|| !public.iter().any(|name| name == "*")),
        };
        puts.push(put);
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
    #[serde(default, deserialize_with = "given")]
    value: Option<Value>,
    #[serde(alias = "type")]
    value_type: ValueType,
    description: Option<Description>,
    #[serde(default)]
    hidden: bool,
    secret: Option<bool>,
    digest: Option<String>,
}

/// Reads `null` as a value.
fn given<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(from).map(Some)
}

/// Converts each item as it is read, because the trees of all values would take too much memory.
#[derive(Deserialize)]
#[serde(try_from = "Listed")]
struct ListedDraft(Draft, Option<String>);

impl TryFrom<Listed> for ListedDraft {
    type Error = String;

    fn try_from(
        Listed { key, value, value_type, description, hidden, secret, digest }: Listed,
    ) -> Result<Self, String> {
        let convert = |value: Value| {
            // As text, the number 1.10 would lose a digit.
            if value_type == ValueType::Str && !value.is_string() {
                return Err(Invalid("a value of the type str must be in quotes".to_owned()));
            }
            ConfigValue::new(value_type, &value)
        };
        let value = unless_hidden(value, hidden).and_then(|value| value.map(convert).transpose());
        let value = value.map_err(|error| format!("{key:?}: {error}"))?;
        Ok(Self(Draft { key, value, description, is_secret: secret }, digest))
    }
}

fn json_list(text: &str, stored: &Stored) -> Parsed<Entries> {
    let items: Vec<Typed> = serde_json::from_str(text)?;
    if items.iter().all(|item| item.value_type.is_none()) {
        return consul::parse(text, stored).map(without_digests);
    }

    parse::check_json_item_sizes(text, 1)?;
    parse::check_lossless(text)?;
    let items: Vec<ListedDraft> = serde_json::from_str(text)?;
    let (drafts, digests): (_, Vec<_>) = items.into_iter().map(|item| (item.0, item.1)).unzip();
    Ok((drafts, Digests::of_items(digests)))
}
