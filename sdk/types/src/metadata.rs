//! Key-value pairs that a service registers for a node.

use std::collections::BTreeMap;
use std::fmt;

use arcstr::ArcStr;
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::Invalid;
use crate::limits::{METADATA_KEY_MAX_BYTES, METADATA_MAX_PAIRS, METADATA_VALUE_MAX_BYTES};
use crate::schema::{PRINTABLE, describe, string};
use crate::unique_keys::read_map;

/// The metadata key for the version of the service that a node runs. Canary release distinguishes nodes by
/// it.
pub const VERSION_KEY: &str = "version";

/// The metadata key that is `true` while a node fails its supervisor's health check, such as a container's `HEALTHCHECK`. Gateways
/// send it no request while a healthy node can serve.
pub const UNHEALTHY_KEY: &str = "kenger.unhealthy";
/// The key under which the label agent names a node's container.
pub const CONTAINER_ID_KEY: &str = "container-id";

/// Key-value pairs that describe a node: at most 32, with keys of 1 to 64 bytes and values of at most 512
/// bytes, without control characters.
///
/// Cloning is cheap: clones share the pairs. Build it from a `BTreeMap<String, String>` with `try_from`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Metadata(
    // Keys and values in turn, sorted by key; `None` if there are no pairs. Each follows a character whose code is its
    // length in bytes. A single allocation matters with a hundred thousand nodes.
    Option<ArcStr>,
);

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
        let mut rest = self.0.as_deref().unwrap_or_default();
        std::iter::from_fn(move || Some((take_text(&mut rest)?, take_text(&mut rest)?)))
    }

    /// Returns the number of pairs.
    pub fn len(&self) -> usize {
        self.iter().count()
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

/// Removes the first key or value from packed pairs.
fn take_text<'a>(packed: &mut &'a str) -> Option<&'a str> {
    let mut chars = packed.chars();
    let bytes = chars.next()? as usize;
    let (text, rest) = chars.as_str().split_at_checked(bytes)?;
    *packed = rest;
    Some(text)
}

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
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

        let texts = pairs.iter().flat_map(|(key, value)| [key, value]);
        let mut packed =
            String::with_capacity(texts.clone().map(|text| size_of::<char>() + text.len()).sum());
        for text in texts {
            // Every checked length is a valid character code.
            packed.extend(char::from_u32(text.len() as u32));
            packed.push_str(text);
        }
        Ok(Self((!packed.is_empty()).then(|| packed.into())))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_every_length_are_read_back() {
        for bytes in 0..=METADATA_VALUE_MAX_BYTES {
            let value = "é".repeat(bytes / 2) + &"x".repeat(bytes % 2);
            let pairs = BTreeMap::from([("a".to_owned(), value), ("区".to_owned(), String::new())]);
            let metadata = Metadata::try_from(pairs.clone()).unwrap();

            assert_eq!((metadata.len(), metadata.get("区")), (2, Some("")));
            assert_eq!(BTreeMap::from(metadata), pairs);
        }
    }
}
