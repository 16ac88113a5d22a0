//! Finds JSON that a parser would silently change.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

use super::integers::check_integers;
use crate::Invalid;

/// Checks that a JSON text can be read without loss.
///
/// # Errors
/// An integer would be rounded, or an object has a key twice (RFC 8259, section 4). Invalid JSON is left to the parser.
pub fn check_lossless(json: &str) -> Result<(), Invalid> {
    check_integers(json)?;
    check_unique_keys(json)
}

/// Checks that no object in a JSON text has a key twice. A parser would keep only the last value.
///
/// # Errors
/// The message names the key and its place. Invalid JSON is left to the parser.
pub fn check_unique_keys(json: &str) -> Result<(), Invalid> {
    match serde_json::from_str::<UniqueKeys>(json) {
        Err(error) if error.is_data() => Err(Invalid(error.to_string())),
        _ => Ok(()),
    }
}

/// Any JSON value without a repeated key. It keeps nothing of the value.
struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut keys = BTreeSet::new();
        while let Some(key) = map.next_key::<String>()? {
            if let Some(key) = keys.replace(key) {
                return Err(de::Error::custom(format!("an object has the key {key:?} twice")));
            }
            map.next_value::<Self>()?;
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_may_occur_once_in_each_object() {
        for json in
            [r#"{"a": {"a": [null, true, -1, 1, 0.5]}, "b": [{"a": "a"}, {"a": 2}], "A": 1}"#, "{", ""]
        {
            assert_eq!(check_lossless(json), Ok(()), "{json}");
        }

        for json in [r#"{"a": 1, "a": 1}"#, r#"[0, {"b": {"a": {}, "c": 1, "\u0061": 2}}]"#] {
            assert!(check_lossless(json).unwrap_err().0.contains(r#"key "a" twice at line 1"#), "{json}");
        }
    }
}
