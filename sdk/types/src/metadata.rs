//! Key-value pairs that a service registers for a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::Invalid;
use crate::limits::{METADATA_KEY_MAX_BYTES, METADATA_MAX_PAIRS, METADATA_VALUE_MAX_BYTES};
use crate::schema::{PRINTABLE, describe, string};
use crate::unique_keys::read_map;

/// The metadata key for the version of the service that a node runs. Canary release distinguishes nodes by
/// it.
pub const VERSION_KEY: &str = "version";

/// Key-value pairs that describe a node: at most 32, with keys of 1 to 64 bytes and values of at most 512
/// bytes, without control characters.
///
/// Cloning is cheap: clones share the pairs. Build it from a `BTreeMap<String, String>` with `try_from`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata(
    // Sorted by key; `None` if there are no pairs. Takes less memory than a map, which matters with a hundred
    // thousand nodes.
    Option<Arc<[Pair]>>,
);

type Pair = (Box<str>, Box<str>);

describe!(Metadata, "Key-value pairs that describe a node.", {
    "type": "object",
    "propertyNames": string(1, METADATA_KEY_MAX_BYTES, PRINTABLE),
    "additionalProperties": string(0, METADATA_VALUE_MAX_BYTES, PRINTABLE),
    "maxProperties": METADATA_MAX_PAIRS,
});

impl Metadata {
    /// Returns the value of `key`, if there is one.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter().find_map(|(k, value)| (k == key).then_some(value))
    }

    /// Returns the value of [`VERSION_KEY`]: the version of the service that the node runs.
    pub fn version(&self) -> Option<&str> {
        self.get(VERSION_KEY)
    }

    /// Returns all pairs, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|pairs| pairs.iter()).map(|(key, value)| (&**key, &**value))
    }

    /// Returns the number of pairs.
    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |pairs| pairs.len())
    }

    /// Returns the total length of all keys and values, in bytes.
    pub fn bytes(&self) -> u64 {
        self.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }

    /// Returns true if there are no pairs.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

impl Serialize for Metadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        for (key, value) in self.iter() {
            map.serialize_entry(key, value)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for Metadata {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::try_from(read_map(from)?).map_err(de::Error::custom)
    }
}

impl TryFrom<BTreeMap<String, String>> for Metadata {
    type Error = Invalid;

    fn try_from(pairs: BTreeMap<String, String>) -> Result<Self, Invalid> {
        if pairs.len() > METADATA_MAX_PAIRS {
            return Err(Invalid(format!(
                "metadata has at most {METADATA_MAX_PAIRS} pairs, this one has {}",
                pairs.len()
            )));
        }
        for (key, value) in &pairs {
            check("key", key, key, 1, METADATA_KEY_MAX_BYTES)?;
            check("value", key, value, 0, METADATA_VALUE_MAX_BYTES)?;
        }
        let boxed = pairs.into_iter().map(|(key, value)| (key.into_boxed_str(), value.into_boxed_str()));
        let pairs: Arc<[Pair]> = boxed.collect();
        Ok(Self((!pairs.is_empty()).then_some(pairs)))
    }
}

impl From<Metadata> for BTreeMap<String, String> {
    fn from(metadata: Metadata) -> Self {
        metadata.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}

fn check(part: &str, key: &str, text: &str, min: usize, max: usize) -> Result<(), Invalid> {
    let subject = || if part == "key" { format!("{key:?}") } else { format!("the one of {key:?}") };
    if !(min..=max).contains(&text.len()) {
        let (subject, bytes) = (subject(), text.len());
        return Err(Invalid(format!(
            "a metadata {part} has {min} to {max} bytes, but {subject} has {bytes}"
        )));
    }
    if text.chars().any(char::is_control) {
        let subject = subject();
        return Err(Invalid(format!("a metadata {part} has no control characters, but {subject} has one")));
    }
    Ok(())
}
