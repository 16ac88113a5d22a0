//! The content of a resource, independent of its kind.

use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use serde_path_to_error::{Path, Segment};

use super::kind::Kind;
use crate::limits::RESOURCE_SPEC_MAX_BYTES;
use crate::schema::describe;
use crate::{Invalid, NamespaceName};

/// The field with which a spec of [`Scope::Reference`](super::Scope::Reference) names a namespace.
const REFERENCE_FIELD: &str = "namespace";

/// A JSON object in canonical form: compact, with sorted keys. Equal specs have equal bytes.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
// Omits the content, which may be secret.
#[debug("Spec({} bytes)", _0.len())]
pub struct Spec(Arc<str>);

impl Spec {
    /// Validates and encodes a value.
    ///
    /// # Errors
    /// The value is invalid, or larger than [`RESOURCE_SPEC_MAX_BYTES`].
    pub fn encode<K: Kind>(value: &K) -> Result<Self, Invalid> {
        value.validate()?;
        let mut json = serde_json::to_value(value).map_err(|error| Invalid(error.to_string()))?;
        if let Some((field, marker)) = value.incompatibility_marker() {
            json[field] = marker.into();
        }
        json.try_into()
    }

    /// Parses the spec.
    ///
    /// # Errors
    /// It does not fit the type. The message begins with the path of the field.
    pub fn decode<K: Kind>(&self) -> Result<K, Invalid> {
        K::parse_spec(&self.value()).map_err(|error| without_secret(error.to_string()))
    }

    /// As [`Spec::decode`], but ignores fields that a later release has added. Writing the result back would lose them.
    ///
    /// # Errors
    /// A known field does not fit its type.
    pub fn decode_known<K: Kind>(&self) -> Result<K, Invalid> {
        let mut value = self.value();
        loop {
            let error = match K::parse_spec(&value) {
                Ok(decoded) => return Ok(decoded),
                Err(error) => error,
            };
            // serde's errors have no codes.
            let is_unknown = error.inner().to_string().starts_with("unknown field");
            if !is_unknown || remove_field(&mut value, error.path()).is_none() {
                return Err(Invalid(error.to_string()));
            }
        }
    }

    /// Returns the part of a [secret](crate::resource::Visibility::Secret) spec that the audit log may keep.
    pub fn audited(&self) -> Option<Self> {
        self.value().get_mut("audited")?.take().try_into().ok()
    }

    /// Returns the namespace that the spec [refers to](super::Scope::Reference).
    ///
    /// # Errors
    /// The field is not the name of a namespace.
    pub fn reference(&self) -> Result<Option<NamespaceName>, Invalid> {
        Option::deserialize(&self.value()[REFERENCE_FIELD]).map_err(|error| Invalid(error.to_string()))
    }

    /// Returns the spec with a reference to another namespace.
    #[must_use]
    pub fn with_reference(&self, namespace: &NamespaceName) -> Self {
        let mut value = self.value();
        value[REFERENCE_FIELD] = namespace.as_str().into();
        value.sort_all_objects();
        Self(value.to_string().into())
    }

    /// Returns the canonical text.
    pub fn json(&self) -> &str {
        &self.0
    }

    /// Returns the JSON object.
    pub fn value(&self) -> Value {
        // Every constructor has checked the text.
        serde_json::from_str(&self.0).unwrap_or_default()
    }
}

/// The empty object.
impl Default for Spec {
    fn default() -> Self {
        Self("{}".into())
    }
}

/// serde quotes a string that has the wrong type, such as a header with its value.
fn without_secret(message: String) -> Invalid {
    let is_secret = ["request_headers", "passwords"].iter().any(|field| message.starts_with(field));
    let parts =
        message.split_once(": invalid type: ").zip(message.rsplit_once(", expected ")).filter(|_| is_secret);
    Invalid(
        parts
            .map(|((path, _), (_, expected))| format!("{path}: invalid type, expected {expected}"))
            .unwrap_or(message),
    )
}

fn remove_field(value: &mut Value, path: &Path) -> Option<Value> {
    let mut segments = path.iter();
    let Segment::Map { key: field } = segments.next_back()? else { return None };
    let parent = segments.try_fold(value, |value, segment| match segment {
        Segment::Map { key } | Segment::Enum { variant: key } => value.get_mut(key),
        Segment::Seq { index } => value.get_mut(index),
        Segment::Unknown => None,
    })?;
    parent.as_object_mut()?.remove(field)
}

impl TryFrom<Value> for Spec {
    type Error = Invalid;

    fn try_from(mut value: Value) -> Result<Self, Invalid> {
        if !value.is_object() {
            return Err(Invalid("a spec must be an object".to_owned()));
        }

        value.sort_all_objects();
        let json = value.to_string();
        if json.len() > RESOURCE_SPEC_MAX_BYTES {
            return Err(Invalid(format!(
                "a spec must have at most {RESOURCE_SPEC_MAX_BYTES} bytes as JSON, not {}",
                json.len()
            )));
        }
        Ok(Self(json.into()))
    }
}

/// An object in JSON, and the canonical text in binary formats.
impl Serialize for Spec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            self.value().serialize(serializer)
        } else {
            serializer.serialize_str(&self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Spec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return Value::deserialize(deserializer)?.try_into().map_err(D::Error::custom);
        }

        // Kept verbatim: members compare checksums of their states, and another release may format numbers differently.
        let json = String::deserialize(deserializer)?;
        serde_json::from_str::<Map<String, Value>>(&json).map_err(D::Error::custom)?;
        Ok(Self(json.into()))
    }
}

describe!(Spec, "The fields of a resource. They depend on its kind.", { "type": "object" });

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resource::{Descriptor, Quota, Scope, Visibility};

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Tree {
        size: u8,
        children: Vec<Tree>,
    }

    impl Kind for Tree {
        const NAME: &str = "tree";
        const DESCRIPTOR: Descriptor =
            Descriptor::new(Scope::Cluster, Visibility::Public, Quota { count: 1, bytes: 100 });

        fn validate(&self) -> Result<(), Invalid> {
            if self.size == 0 { Err(Invalid("size: must not be 0".to_owned())) } else { Ok(()) }
        }
    }

    #[test]
    fn encoding_validates_and_is_canonical() {
        let spec = Spec::encode(&Tree { size: 1, children: Vec::new() }).unwrap();
        assert_eq!(spec.json(), r#"{"children":[],"size":1}"#);
        assert_eq!(serde_json::to_string(&spec).unwrap(), spec.json());
        assert_eq!(bincode::deserialize::<Spec>(&bincode::serialize(&spec).unwrap()).unwrap(), spec);
        assert_eq!(format!("{spec:?}"), "Spec(24 bytes)");

        assert!(Spec::encode(&Tree::default()).is_err());
        assert!(Spec::try_from(json!([])).is_err());
        assert!(Spec::try_from(json!({"a": "x".repeat(RESOURCE_SPEC_MAX_BYTES)})).is_err());
    }

    #[test]
    fn only_lenient_decoding_ignores_unknown_fields() {
        let later = Spec::try_from(json!({"size": 1, "later": 1, "children": [{"later": {}}]})).unwrap();
        assert!(later.decode::<Tree>().unwrap_err().0.starts_with("children[0].later: unknown field"));
        assert_eq!(later.decode_known(), Ok(Tree { size: 1, children: vec![Tree::default()] }));

        let wrong = Spec::try_from(json!({"size": "large"})).unwrap();
        assert!(wrong.decode_known::<Tree>().unwrap_err().0.starts_with("size: invalid type"));
    }
}
