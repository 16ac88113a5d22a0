//! Reads the TOML file with settings.

use std::collections::BTreeMap;

use kenger_types::parse::{line_at, read_text, syntax_error};
use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Error, ValueDeserializer};

use super::source::{Content, Source, Value};

/// Returns the values in the file by their keys. An array is a list of values.
///
/// # Errors
/// The file cannot be read, or is not TOML.
pub(crate) fn read(path: &str) -> Result<BTreeMap<String, Vec<Value>>, String> {
    let text = read_text(path)?;
    parse(path, &text).map_err(|error| {
        // The full message of the parser shows the line, which may have a secret.
        let offset = error.span().unwrap_or_default().start;
        format!("{path}: {}", syntax_error(&text, offset, error.message()))
    })
}

fn parse(path: &str, text: &str) -> Result<BTreeMap<String, Vec<Value>>, Error> {
    let value = |element: Spanned<DeValue<'_>>| {
        let span = element.span();
        let line = line_at(text, span.start);
        let content = match toml::Value::deserialize(ValueDeserializer::from(element))? {
            toml::Value::String(text) => Content::Text(text),
            toml::Value::Table(table) => Content::Table(table),
            // As written: `version = 1.10` is not version 1.1.
            toml::Value::Float(_) => Content::Text(text[span].to_owned()),
            other => Content::Text(other.to_string()),
        };
        Ok(Value { content, source: Source::File, place: format!("{path}, line {line}") })
    };
    let entries = DeTable::parse(text)?.into_inner().into_iter().map(|(key, entry)| {
        let span = entry.span();
        let elements = match entry.into_inner() {
            DeValue::Array(elements) => elements.into_iter().collect(),
            single => vec![Spanned::new(span, single)],
        };
        let values = elements.into_iter().map(value).collect::<Result<_, Error>>()?;
        Ok((key.into_inner().into_owned(), values))
    });
    entries.collect()
}
