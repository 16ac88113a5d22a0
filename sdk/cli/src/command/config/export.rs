//! The command `config export`, and its file: TOML with one table for each key.

use std::collections::BTreeMap;

use kenger_sdk::Client;
use kenger_types::api::FileObject;
use kenger_types::config::{ConfigEntry, ConfigValue, ValueType, typed_value};
use kenger_types::token::KeyPrefix;
use kenger_types::{ConfigKey, Description, Invalid};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use toml::Value as Toml;

use super::draft::{Draft, unless_hidden};
use super::selection;
use crate::command::file::{Digests, EXPORT_TABLE};
use crate::document;
use crate::error::CommandError;
use crate::output::{Output, count};

/// Has no time or revision, so that the file changes only with the entries.
const HEADER: &str = "# Kenger configuration, for `kengerctl config import`.\n";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    #[serde(rename = "type")]
    value_type: ValueType,
    /// A string for the type `json`, because TOML has neither null nor unsigned integers of 64 bits.
    value: Option<Toml>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    hidden: bool,
    secret: Option<bool>,
    #[serde(default, skip_serializing_if = "is_blank")]
    description: Description,
}

fn is_blank(description: &Description) -> bool {
    description.as_str().is_empty()
}

pub(super) async fn run(
    client: &Client,
    prefix: &KeyPrefix,
    stale: bool,
    output: Output,
) -> Result<(), CommandError> {
    let entries = selection::read(client, prefix, stale, output).await?;
    if entries.is_empty() {
        return Err(CommandError::NotFound(format!("there are no configuration keys {prefix}")));
    }

    print(client, &entries, prefix, stale, output).await?;

    let secrets = entries.iter().filter(|entry| entry.secret).count() as u64;
    let advice = match secrets {
        0 => "none is marked as secret, so look for passwords before you share the file".to_owned(),
        _ if output.shows_secrets() => {
            format!("the file has {}, so keep it private", count(secrets, "secret"))
        }
        _ => format!("the file lacks the values of {}", count(secrets, "secret")),
    };
    output.remark(&format!("exported {}; {advice}", count(entries.len() as u64, "key")));
    Ok(())
}

/// Prints a file that `config import` reads: TOML, or a JSON list.
pub(super) async fn print(
    client: &Client,
    entries: &[ConfigEntry],
    prefix: &KeyPrefix,
    stale: bool,
    output: Output,
) -> Result<(), CommandError> {
    output
        .require_choice(entries.iter().find(|entry| entry.secret).map(|entry| format!("{:?}", entry.key)))?;
    let objects = entries.iter().map(|entry| Ok(Draft::of(entry)?.object()));
    let objects = objects.collect::<Result<Vec<_>, Invalid>>()?;
    let selection = [format!("{}/{}", FileObject::CONFIG, prefix.as_str())];
    let digests = Digests::fetch(client, &objects, &selection, stale, output).await?;

    if output.is_json() {
        let mut items = Vec::from_iter(entries.iter().map(|entry| output.conceal_entry(entry)));
        digests.add_to(&mut items);
        return output.answer(&items, String::new);
    }

    if entries.iter().any(|entry| entry.key.as_str() == EXPORT_TABLE) {
        return Err(CommandError::Usage(format!(
            "the TOML file reserves the key {EXPORT_TABLE}; add -o json"
        )));
    }
    let text = render(entries, output).and_then(|text| Ok(text + &digests.render()?));
    output.value(&(), text.map_err(|error| CommandError::Other(error.to_string()))?)
}

fn render(entries: &[ConfigEntry], output: Output) -> Result<String, toml::ser::Error> {
    let mut tables = BTreeMap::new();
    for entry in entries {
        let hidden = output.hides(entry);
        let value = match entry.value_type {
            _ if hidden => None,
            ValueType::Json => Some(Toml::String(entry.value.to_string())),
            _ => Some(Toml::try_from(&entry.value)?),
        };
        let secret = entry.secret.then_some(true);
        let description = entry.description.clone();
        tables.insert(&entry.key, Table { value_type: entry.value_type, value, hidden, secret, description });
    }
    Ok(format!("{HEADER}\n{}", toml::to_string(&tables)?))
}

pub(super) fn parse(text: &str) -> Result<(Vec<Draft>, Digests), Invalid> {
    // An editor or git may have converted the line ends within a value. The export escapes a real carriage return.
    let mut tables: toml::Table =
        document::parse_toml(&text.replace("\r\n", "\n"), document::CONFIG_CONTAINERS_MAX)
            .map_err(|error| with_syntax(&error.0))?;
    let digests = Digests::take(&mut tables)?;

    let draft = |(key, table): (String, _)| {
        key.parse().and_then(|key| entry(key, table)).map_err(|error| Invalid(format!("{key:?}: {error}")))
    };
    Ok((tables.into_iter().map(draft).collect::<Result<_, _>>()?, digests))
}

fn with_syntax(error: &str) -> Invalid {
    Invalid(format!(
        "{error}. An entry is a table such as [\"shop.limit\"], with quotes; a .env file needs --prefix"
    ))
}

fn entry(key: ConfigKey, table: Toml) -> Result<Draft, Invalid> {
    // serde would quote what may be a password in a `.env` file.
    if !table.is_table() {
        return Err(with_syntax("expected a table with type and value"));
    }
    let Table { value_type, value, hidden, secret, description } =
        table.try_into().map_err(|error: toml::de::Error| with_syntax(error.message()))?;
    let value = unless_hidden(value, hidden)?.map(|value| convert(value_type, value)).transpose()?;
    Ok(Draft { key, value, description: Some(description), is_secret: secret })
}

fn convert(value_type: ValueType, value: Toml) -> Result<ConfigValue, Invalid> {
    let json = match value {
        Toml::String(text) => typed_value(value_type, text)?,
        // As text, the number 1.10 would lose a digit.
        _ if matches!(value_type, ValueType::Str | ValueType::Json) => {
            return Err(Invalid(format!("a value of the type {value_type} must be in quotes")));
        }
        Toml::Integer(number) => Json::from(number),
        Toml::Float(number) if number.is_finite() => Json::from(number),
        Toml::Boolean(value) => Json::from(value),
        other => Json::from(other.to_string()),
    };
    ConfigValue::new(value_type, &json)
}

#[cfg(test)]
mod tests {
    use kenger_types::api::ConfigPut;
    use kenger_types::{ConfigId, Revision, Timestamp};
    use serde_json::json;

    use super::*;
    use crate::output::Format;

    #[test]
    fn each_value_returns_exactly_also_with_other_line_ends() {
        let texts = ["", "\n a\r\nb \n\r", "'''\"\"\"\\", "\0\u{7f}\u{85}\u{feff}灰度", "# 5"];
        let values = texts.map(|text| (ValueType::Str, json!(text))).into_iter().chain([
            (ValueType::Int, json!(i64::MIN)),
            (ValueType::Float, json!(1.0)),
            (ValueType::Float, json!(-0.0)),
            (ValueType::Float, json!(f64::MAX)),
            (ValueType::Float, json!(5e-324)),
            (ValueType::Bool, json!(false)),
            (ValueType::Json, json!("5")),
            (ValueType::Json, json!({"a": [null, u64::MAX, 1e300, "\n'"]})),
        ]);
        for (value_type, value) in values {
            let key: ConfigKey = "a.\"b\"/c".parse().unwrap();
            let mut expected =
                Draft::from(ConfigPut::new(key.clone(), ConfigValue::new(value_type, &value).unwrap()));
            let mut entry = ConfigEntry::new(
                ConfigId(1),
                key,
                value,
                value_type,
                Timestamp::from_unix_ms(0),
                Revision(1),
            );
            entry.description = "it's \"so\"".parse().unwrap();
            expected.description = Some(entry.description.clone());

            let text = render(&[entry], Output::new(Format::Table, false)).unwrap();
            for text in [text.replace('\n', "\r\n"), text] {
                assert_eq!(parse(&text).unwrap().0, [expected.clone()], "{text}");
            }
        }
    }

    #[test]
    fn an_edit_that_could_change_its_meaning_is_rejected() {
        for (text, error) in [
            ("[a]\ntype = 'str'\nvalue = 1.10", "must be in quotes"),
            ("[a]\ntype = 'int'\nvalue = 1.5", "an integer"),
            ("[a]\ntype = 'float'\nvalue = inf", "a number"),
            ("[a]\ntype = 'json'\nvalue = '[89860012345678901234]'", "89860012345678901234"),
            ("[a]\ntype = 'str'\nsecret = true", "has no value"),
            ("[a]\ntype = 'str'\nvalue = 'sesame'\nhidden = true", "remove one of the two"),
            ("[a.b]\ntype = 'int'\nvalue = 1", "with quotes"),
            ("URL=postgres://sesame", "needs --prefix"),
            ("PASSWORD='sesame'", "needs --prefix"),
        ] {
            let message = parse(text).unwrap_err().0;
            assert!(message.contains(error) && !message.contains("sesame"), "{message}");
        }
    }
}
