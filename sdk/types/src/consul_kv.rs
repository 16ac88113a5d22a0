//! How the configuration stores Consul's keys, values and flags. For members and `kengerctl`; not a public interface.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};

use crate::config::{ConfigValue, ValueType};
use crate::{ConfigKey, Description, Invalid};

pub const PREFIX: &str = "consul/";
/// The only field of the JSON object that holds a binary value.
const BINARY_FIELD: &str = "consul_base64";
/// The description keeps flags other than 0.
const FLAGS_PREFIX: &str = "Consul flags: ";

pub fn key(name: &str) -> Result<ConfigKey, Invalid> {
    format!("{PREFIX}{}", name.trim_start_matches('/')).parse()
}

/// Text stays text, so that an operator can read and edit it.
pub fn encode(bytes: &[u8]) -> Result<ConfigValue, Invalid> {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => ConfigValue::new(ValueType::Str, &text.into()),
        _ => ConfigValue::new(ValueType::Json, &json!({BINARY_FIELD: BASE64.encode(bytes)})),
    }
}

/// An operator may have stored another type, which clients get as JSON.
pub fn decode(value: &ConfigValue) -> Vec<u8> {
    let bytes = match value.value() {
        Value::String(text) => Some(text.into_bytes()),
        other => other[BINARY_FIELD].as_str().and_then(|text| BASE64.decode(text).ok()),
    };
    bytes.unwrap_or_else(|| value.json().into())
}

pub fn flags(description: &Description) -> u64 {
    description.as_str().strip_prefix(FLAGS_PREFIX).and_then(|flags| flags.parse().ok()).unwrap_or(0)
}

/// Returns the description after a write. An operator's stays unless it has to make room for flags.
pub fn description(new_flags: u64, before: Option<&Description>) -> Description {
    match new_flags {
        0 => before.filter(|before| flags(before) == 0).cloned().unwrap_or_default(),
        _ => format!("{FLAGS_PREFIX}{new_flags}").parse().unwrap_or_default(),
    }
}
