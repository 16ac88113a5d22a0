//! Values that JSON and TOML may have as strings or as numbers.

use serde_json::Value;

pub(crate) fn unquoted(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// Implements the conversions of `#[serde(try_from = "Value", into = "String")]` with `FromStr` and `Display`.
macro_rules! json_scalar {
    ($($name:ident),+) => {$(
        impl TryFrom<serde_json::Value> for $name {
            type Error = $crate::Invalid;

            fn try_from(value: serde_json::Value) -> Result<Self, $crate::Invalid> {
                $crate::parse::unquoted(value).parse()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.to_string()
            }
        }
    )+};
}
pub(crate) use json_scalar;

/// Implements the conversions of `#[serde(try_from = "String", into = "String")]` with `FromStr` and `Display`.
macro_rules! json_string {
    ($name:ident) => {
        impl TryFrom<String> for $name {
            type Error = <Self as std::str::FromStr>::Err;

            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.to_string()
            }
        }
    };
}
pub(crate) use json_string;
