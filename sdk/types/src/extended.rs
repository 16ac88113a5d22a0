//! Puts the fields of two structs into one JSON object.

use std::fmt;

use derive_more::Deref;
use schemars::JsonSchema;
use serde::de::{DeserializeOwned, DeserializeSeed, Error as _, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, forward_to_deserialize_any};
use serde_json::{Map, Value};

/// A struct `T`, and a struct `X` with further fields. In JSON, the fields of both are in one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema, Deref)]
#[schemars(rename = "{T}With{X}", description = "")]
pub struct Extended<T, X> {
    /// The main fields.
    #[serde(flatten)]
    #[deref]
    pub inner: T,
    /// The further fields.
    #[serde(flatten)]
    pub extension: X,
}

impl<T, X: Default> From<T> for Extended<T, X> {
    fn from(inner: T) -> Self {
        Self { inner, extension: X::default() }
    }
}

// Not derived: `flatten` cannot read maps with numeric keys.
impl<'de, T: Deserialize<'de>, X: DeserializeOwned> Deserialize<'de> for Extended<T, X> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut added = Map::new();
        let inner = T::deserialize(FieldFilter::new(deserializer, &mut added))?;
        let extension = X::deserialize(Value::Object(added)).map_err(D::Error::custom)?;
        Ok(Self { inner, extension })
    }
}

/// Takes some fields of an object away from the struct that reads the others.
pub(crate) trait FurtherFields {
    /// `fields` are those of the struct.
    fn takes(&self, key: &str, fields: &[&str]) -> bool;

    /// Reads the value of a field that it takes.
    fn read<'de, A: MapAccess<'de>>(&mut self, key: String, map: &mut A) -> Result<(), A::Error>;
}

impl FurtherFields for Map<String, Value> {
    fn takes(&self, key: &str, fields: &[&str]) -> bool {
        !fields.contains(&key)
    }

    fn read<'de, A: MapAccess<'de>>(&mut self, key: String, map: &mut A) -> Result<(), A::Error> {
        self.insert(key, map.next_value()?);
        Ok(())
    }
}

/// Wraps the deserializer of a struct, then its visitor, then its map. The entries that `added` takes go there.
pub(crate) struct FieldFilter<'a, I, X> {
    inner: I,
    fields: &'static [&'static str],
    added: &'a mut X,
}

impl<'a, D, X> FieldFilter<'a, D, X> {
    pub(crate) fn new(deserializer: D, added: &'a mut X) -> Self {
        Self { inner: deserializer, fields: &[], added }
    }
}

impl<'de, D: Deserializer<'de>, X: FurtherFields> Deserializer<'de> for FieldFilter<'_, D, X> {
    type Error = D::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_map(FieldFilter { inner: visitor, fields, added: self.added })
    }

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, D::Error> {
        Err(D::Error::custom("only a struct with named fields can be extended"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de, V: Visitor<'de>, X: FurtherFields> Visitor<'de> for FieldFilter<'_, V, X> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        self.inner.visit_map(FieldFilter { inner: map, fields: self.fields, added: self.added })
    }
}

impl<'de, A: MapAccess<'de>, X: FurtherFields> MapAccess<'de> for FieldFilter<'_, A, X> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        while let Some(key) = self.inner.next_key::<String>()? {
            if !self.added.takes(&key, self.fields) {
                return seed.deserialize(key.into_deserializer()).map(Some);
            }
            self.added.read(key, &mut self.inner)?;
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Revision;
    use crate::api::{NamespaceRollouts, RolloutDetails};

    #[test]
    fn both_parts_are_read_from_one_object_with_numeric_keys_and_unknown_fields() {
        let read = |json: &str| serde_json::from_str::<Extended<NamespaceRollouts, RolloutDetails>>(json);
        let json =
            r#"{"coded_reasons":{"7":{"code":"later","text":"why"}},"ns":"web","later":[{}],"rollouts":[]}"#;

        let listed = read(json).unwrap();
        assert_eq!(listed.inner, serde_json::from_str(json).unwrap());
        assert_eq!(listed.extension.coded_reasons[&Revision(7)].text(), "why");
        assert_eq!(read(&serde_json::to_string(&listed).unwrap()).unwrap(), listed);

        assert!(read(r#"{"ns":"web"}"#).is_err());
        assert!(read(r#"{"ns":"web","rollouts":[],"coded_reasons":3}"#).is_err());
    }
}
