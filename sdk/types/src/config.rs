//! The configuration store: entries with a key and a typed value.

use std::borrow::Cow;
use std::str::FromStr;
use std::sync::Arc;

use derive_more::Display;
use schemars::JsonSchema;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::limits::{CONFIG_VALUE_MAX_BYTES, CONFIG_VALUE_MAX_DEPTH};
use crate::{ConfigId, ConfigKey, Description, Invalid, Revision, Timestamp, parse};

/// The key whose value is a list of tokens. Each of them has the role `admin`.
pub const API_TOKENS: &str = "api_tokens";

/// The type of a configuration value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema, Display)]
#[serde(rename_all = "lowercase")]
#[display("{}", self.as_str())]
pub enum ValueType {
    /// Text.
    Str,
    /// An integer of 64 bits.
    Int,
    /// A number.
    Float,
    /// `true` or `false`.
    Bool,
    /// Any JSON.
    Json,
}

impl ValueType {
    const fn as_str(self) -> &'static str {
        match self {
            ValueType::Str => "str",
            ValueType::Int => "int",
            ValueType::Float => "float",
            ValueType::Bool => "bool",
            ValueType::Json => "json",
        }
    }

    /// Describes the values of the type.
    const fn values(self) -> &'static str {
        match self {
            ValueType::Str => "text",
            ValueType::Int => "an integer of 64 bits",
            ValueType::Float => "a number",
            ValueType::Bool => "true or false",
            ValueType::Json => "JSON",
        }
    }
}

impl FromStr for ValueType {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let types = [ValueType::Str, ValueType::Int, ValueType::Float, ValueType::Bool, ValueType::Json];
        parse::keyword(text, &types.map(|value_type| (value_type.as_str(), value_type)))
    }
}

/// Returns the value that a user means by this text. [`ConfigValue::new`] converts a string to any type but JSON.
///
/// # Errors
/// The type is JSON, and the text is not, is too large, or cannot be read without loss.
pub fn typed_value(value_type: ValueType, text: String) -> Result<Value, Invalid> {
    if value_type != ValueType::Json {
        return Ok(Value::String(text));
    }

    let json = parse::trim(&text);
    parse::check_json_size(json)?;
    let value =
        serde_json::from_str(json).map_err(|error| Invalid(format!("the value is not JSON: {error}")))?;
    parse::check_lossless(json).map(|()| value)
}

/// A value that fits its type, as members store it. The JSON is kept as text, so that equal values have equal bytes on
/// all members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(ValueType, String)", into = "(ValueType, String)")]
pub struct ConfigValue {
    value_type: ValueType,
    json: Arc<str>,
}

impl ConfigValue {
    /// Converts a value to its type. Text is read as a number or a boolean, and these are written as text, so that a
    /// client can change the type of a value without sending the value again.
    ///
    /// # Errors
    /// The value does not fit the type, is larger than [`CONFIG_VALUE_MAX_BYTES`] as JSON, or is nested deeper than
    /// [`CONFIG_VALUE_MAX_DEPTH`].
    pub fn new(value_type: ValueType, value: &Value) -> Result<Self, Invalid> {
        let Some(converted) = convert(value_type, value) else {
            // The value may be secret.
            return Err(Invalid(format!("a value of the type {value_type} must be {}", value_type.values())));
        };
        if is_deeper_than(CONFIG_VALUE_MAX_DEPTH, &converted) {
            return Err(Invalid(format!(
                "a value must not nest more than {CONFIG_VALUE_MAX_DEPTH} lists and objects"
            )));
        }
        let json = converted.to_string();
        if json.len() > CONFIG_VALUE_MAX_BYTES {
            return Err(Invalid(format!(
                "a value must have at most {CONFIG_VALUE_MAX_BYTES} bytes as JSON, not {}",
                json.len()
            )));
        }
        Ok(Self { value_type, json: json.into() })
    }

    /// Returns the type of the value.
    pub fn value_type(&self) -> ValueType {
        self.value_type
    }

    /// Returns the value as compact JSON.
    pub fn json(&self) -> &str {
        &self.json
    }

    /// Parses the value.
    pub fn value(&self) -> Value {
        // The text was JSON when this was built.
        serde_json::from_str(&self.json).unwrap_or_default()
    }
}

/// Reads a stored value, which another release may have written in a slightly different form.
impl TryFrom<(ValueType, String)> for ConfigValue {
    type Error = Invalid;

    fn try_from((value_type, json): (ValueType, String)) -> Result<Self, Invalid> {
        serde_json::from_str::<IgnoredAny>(&json).map_err(|error| Invalid(error.to_string()))?;
        Ok(Self { value_type, json: json.into() })
    }
}

impl From<ConfigValue> for (ValueType, String) {
    fn from(value: ConfigValue) -> Self {
        (value.value_type, value.json.as_ref().to_owned())
    }
}

/// Returns `None` if the value does not fit the type.
fn convert(value_type: ValueType, value: &Value) -> Option<Cow<'_, Value>> {
    let converted = match (value_type, value) {
        (ValueType::Json, _) | (ValueType::Str, Value::String(_)) | (ValueType::Bool, Value::Bool(_)) => {
            return Some(Cow::Borrowed(value));
        }
        (ValueType::Str, Value::Number(_) | Value::Bool(_)) => Some(value.to_string().into()),
        (ValueType::Int, Value::Number(number)) => number.as_i64().map(Value::from),
        (ValueType::Int, Value::String(text)) => parse::integer::<i64>(text).map(Value::from),
        (ValueType::Float, Value::Number(number)) => number.as_f64().map(Value::from),
        (ValueType::Float, Value::String(text)) => {
            parse::trim(text).parse::<f64>().ok().filter(|number| number.is_finite()).map(Value::from)
        }
        (ValueType::Bool, Value::String(text)) => parse::boolean(text).ok().map(Value::from),
        _ => None,
    };
    converted.map(Cow::Owned)
}

fn is_deeper_than(max: usize, value: &Value) -> bool {
    let is_deeper = |inner| max == 0 || is_deeper_than(max - 1, inner);
    match value {
        Value::Array(items) => items.iter().any(is_deeper),
        Value::Object(items) => items.values().any(is_deeper),
        _ => false,
    }
}

/// An entry of the configuration, as the API returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ConfigEntry {
    /// Never used for another entry.
    pub id: ConfigId,
    /// Unique within the cluster. Never changes.
    pub key: ConfigKey,
    /// The value. [`API_TOKENS`] has hashes instead of tokens.
    pub value: Value,
    /// The type of the value.
    pub value_type: ValueType,
    /// The purpose of the entry; may be empty.
    pub description: Description,
    /// Screens and files show the value only on request. Absent if false. Since release 0.14.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secret: bool,
    /// The time when the entry was added.
    pub created_at: Timestamp,
    /// The time of the last change.
    pub updated_at: Timestamp,
    /// The revision of that change. Requests with `if_revision` are compared with it.
    pub mod_revision: Revision,
}

impl ConfigEntry {
    /// Returns an entry that has no description, and was never changed.
    pub fn new(
        id: ConfigId,
        key: ConfigKey,
        value: Value,
        value_type: ValueType,
        created_at: Timestamp,
        mod_revision: Revision,
    ) -> Self {
        Self {
            id,
            key,
            value,
            value_type,
            description: Description::default(),
            secret: false,
            created_at,
            updated_at: created_at,
            mod_revision,
        }
    }
}

/// One change of the configuration, in the feed of `GET /api/config/watch`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ConfigChange {
    /// An entry was added or changed.
    ConfigPut {
        /// The entry after the change.
        entry: ConfigEntry,
    },
    /// An entry was deleted.
    ConfigDeleted {
        /// The entry's id.
        id: ConfigId,
        /// The entry's key.
        key: ConfigKey,
    },
}

impl ConfigChange {
    /// Returns the key of the entry.
    pub fn key(&self) -> &ConfigKey {
        match self {
            ConfigChange::ConfigPut { entry } => &entry.key,
            ConfigChange::ConfigDeleted { key, .. } => key,
        }
    }
}
