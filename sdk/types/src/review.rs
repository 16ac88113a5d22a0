//! What a member says about a change, and what its client confirms.
//!
//! Members own all rules about changes. Each rule gives an error, a [`Hazard`] or a remark, and clients only show these.

use std::borrow::Cow;
use std::collections::BTreeSet;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{Error as _, MapAccess};
use serde::{Deserialize, Deserializer, Serialize};
use sha2::{Digest, Sha256};

use crate::Reason;
use crate::extended::{FieldFilter, FurtherFields};
use crate::reason::code;
use crate::route::Restrictions;

/// A change has only one hazard of each code.
const CONFIRMED_MAX: usize = 64;
const CONFIRMED_NAME_MAX_CHARS: usize = 128;
const ALL: &str = "all";

/// A harm that a change would do. The change is made only if its request confirms that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Hazard {
    /// Confirms exactly this hazard. It changes if the harm reaches other objects.
    pub id: String,
    /// What would happen.
    pub reason: Reason,
    /// How to avoid it.
    pub remedy: Reason,
}

impl Hazard {
    /// `subjects` are all harmed objects, of which `reason` may name only the first.
    pub fn new(reason: Reason, subjects: &[impl ToString], remedy: Reason) -> Self {
        Self { id: Self::id_of(reason.code(), subjects), reason, remedy }
    }

    /// Returns the id of the hazard with this [code] that harms exactly these objects.
    pub fn id_of(code: &str, subjects: &[impl ToString]) -> String {
        let digest = Sha256::digest(Vec::from_iter(subjects.iter().map(ToString::to_string)).join("\n"));
        format!("{code}:{:012x}", digest[..6].iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }
}

/// The hazards and remarks of a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Review {
    /// The hazards of the change, which the request has confirmed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hazards: Vec<Hazard>,
    /// Effects that the client may not expect. They stop nothing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Reason>,
}

/// The hazards that a client accepts: their ids, the codes of their reasons, or `all`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Confirmed(
    #[schemars(with = "Vec<String>", length(max = CONFIRMED_MAX), inner(length(max = CONFIRMED_NAME_MAX_CHARS)))]
     BTreeSet<String>,
);

impl Confirmed {
    /// Accepts every hazard.
    pub fn all() -> Self {
        Self::from_iter([ALL])
    }

    /// Adds an id or a code.
    pub fn add(&mut self, name: impl Into<String>) {
        self.0.insert(name.into());
    }

    /// Adds the hazards that the field `allow_open` stands for.
    pub fn allow_open(&mut self, allowed: Restrictions) {
        let passwords = [code::loses_password, code::bypasses_password].map(|it| (it, allowed.passwords));
        let networks = [code::loses_allow_list, code::bypasses_allow_list].map(|it| (it, allowed.allow_from));
        for (code, _) in passwords.into_iter().chain(networks).filter(|(_, is_allowed)| *is_allowed) {
            self.add(code);
        }
    }

    /// Returns whether the hazard is accepted.
    pub fn covers(&self, hazard: &Hazard) -> bool {
        self.names(hazard) || self.0.contains(ALL) || self.0.contains(hazard.reason.code())
    }

    /// Returns whether the hazard is accepted by its id.
    pub fn names(&self, hazard: &Hazard) -> bool {
        self.0.contains(&hazard.id)
    }
}

impl<T: Into<String>> FromIterator<T> for Confirmed {
    fn from_iter<I: IntoIterator<Item = T>>(names: I) -> Self {
        Self(names.into_iter().map(Into::into).collect())
    }
}

impl<'de> Deserialize<'de> for Confirmed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let names = BTreeSet::deserialize(deserializer);
        let expected =
            |_| D::Error::custom(r#"expected a list with the ids or codes of hazards, or ["all"]"#);
        names.map(Self).map_err(expected)
    }
}

/// The fields that every reviewed request has besides its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Terms {
    /// The hazards to accept: their ids, the codes of their reasons, or `all`. Any other hazard rejects the request with 409.
    /// Without this field, requests for splits and namespaces accept all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm: Option<Confirmed>,
    /// Respond as to the write, but change nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl Terms {
    /// Returns the terms of a write, or of its dry run.
    pub const fn new(confirm: Option<Confirmed>, dry_run: bool) -> Self {
        Self { confirm, dry_run }
    }
}

impl FurtherFields for Terms {
    fn takes(&self, key: &str, _: &[&str]) -> bool {
        matches!(key, "confirm" | "dry_run")
    }

    fn read<'de, A: MapAccess<'de>>(&mut self, key: String, map: &mut A) -> Result<(), A::Error> {
        if key == "dry_run" {
            self.dry_run |= map.next_value::<Option<bool>>()?.unwrap_or_default();
            return Ok(());
        }

        self.confirm = map.next_value()?;
        let names = self.confirm.iter().flat_map(|confirmed| &confirmed.0);
        if names.clone().count() > CONFIRMED_MAX
            || names.clone().any(|name| name.chars().count() > CONFIRMED_NAME_MAX_CHARS)
        {
            return Err(A::Error::custom(format!(
                "`confirm` must have at most {CONFIRMED_MAX} entries of {CONFIRMED_NAME_MAX_CHARS} characters"
            )));
        }
        Ok(())
    }
}

/// A request and its [`Terms`], in one JSON object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Change<T> {
    /// The fields of the endpoint.
    #[serde(flatten)]
    pub request: T,
    /// The fields of all reviewed endpoints.
    #[serde(flatten)]
    pub terms: Terms,
}

impl<T> From<T> for Change<T> {
    fn from(request: T) -> Self {
        Self { request, terms: Terms::default() }
    }
}

// Not derived: with `flatten`, the request could not reject unknown fields.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for Change<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut terms = Terms::default();
        let request = T::deserialize(FieldFilter::new(deserializer, &mut terms))?;
        Ok(Self { request, terms })
    }
}

/// Has the name of the request, which generated clients use.
impl<T: JsonSchema> JsonSchema for Change<T> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut terms = Terms::json_schema(generator).to_value();
        let mut schema = T::json_schema(generator);
        if let Some(properties) = schema.get_mut("properties").and_then(|it| it.as_object_mut()) {
            properties.extend(terms["properties"].as_object_mut().map(std::mem::take).unwrap_or_default());
        }
        schema
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::SplitClear;
    use crate::reason;

    #[test]
    fn terms_are_read_beside_a_request_that_rejects_other_fields() {
        let read = serde_json::from_value::<Change<SplitClear>>;
        let change = read(json!({"confirm": ["all"], "namespace": "web", "dry_run": true})).unwrap();
        assert_eq!(change.terms, Terms::new(Some(Confirmed::all()), true));
        assert_eq!(read(json!(change)).unwrap(), change);
        assert_eq!(
            read(json!({"ns": "web", "confirm": null, "dry_run": null})).unwrap().terms,
            Terms::default()
        );

        for (body, error) in [
            (json!({"ns": "web", "dryrun": true}), "unknown field `dryrun`, expected one of `namespace`"),
            (json!({"ns": "web", "dry_run": "yes"}), "expected a boolean"),
            (json!({"ns": "web", "confirm": true}), r#"or ["all"]"#),
            (json!({"ns": "web", "confirm": Vec::from_iter((0..65).map(|it| it.to_string()))}), "at most 64"),
        ] {
            let message = read(body).unwrap_err().to_string();
            assert!(message.contains(error), "{message}");
        }
    }

    #[test]
    fn an_id_confirms_a_hazard_only_for_the_same_objects() {
        let hazard =
            |paths: &[&str]| Hazard::new(reason::loses_password("a"), paths, reason::restrict_each_path());
        let [shown, wider] = [hazard(&["a"]), hazard(&["a", "b"])];

        let by_id = Confirmed::from_iter([&shown.id]);
        assert!(by_id.covers(&shown) && !by_id.covers(&wider));
        assert!(Confirmed::from_iter([code::loses_password]).covers(&wider));
        assert!(!Confirmed::from_iter([code::loses_allow_list]).covers(&wider));
    }
}
