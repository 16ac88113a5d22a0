//! Resources as clients see them.

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::kind::Kind;
use super::spec::Spec;
use crate::name::{KindName, ResourceName};
use crate::{Invalid, NamespaceName, Revision, Timestamp};

/// Identifies a resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema, Display)]
#[display("{kind} {name:?}")]
pub struct ResourceKey {
    /// The kind.
    pub kind: KindName,
    /// Unique within the kind.
    pub name: ResourceName,
}

impl ResourceKey {
    /// Returns the key of a resource of kind `K`.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn of<K: Kind>(name: &str) -> Result<Self, Invalid> {
        Ok(Self { kind: K::NAME.parse()?, name: name.parse()? })
    }
}

/// A resource, as the API and the feed return it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Resource<S = Spec> {
    /// The kind.
    pub kind: KindName,
    /// Unique within the kind.
    pub name: ResourceName,
    /// The namespace that the resource belongs or refers to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ns: Option<NamespaceName>,
    /// The content.
    pub spec: S,
    /// The time of creation.
    pub created_at: Timestamp,
    /// The time of the last change.
    pub updated_at: Timestamp,
    /// The revision of that change. `if_revision` is compared with it.
    pub mod_revision: Revision,
}

impl<S> Resource<S> {
    /// Returns a resource that was created at this time and revision.
    pub fn new(
        key: ResourceKey,
        ns: Option<NamespaceName>,
        spec: S,
        at: Timestamp,
        mod_revision: Revision,
    ) -> Self {
        Self { kind: key.kind, name: key.name, ns, spec, created_at: at, updated_at: at, mod_revision }
    }

    /// Returns kind and name.
    pub fn key(&self) -> ResourceKey {
        ResourceKey { kind: self.kind.clone(), name: self.name.clone() }
    }
}

impl Resource {
    /// Parses the spec with [`Spec::decode`].
    ///
    /// # Errors
    /// It does not fit the type.
    pub fn decode<K: Kind>(self) -> Result<Resource<K>, Invalid> {
        let spec = self.spec.decode().map_err(|error| Invalid(format!("{}: {error}", self.key())))?;
        let Self { kind, name, ns, created_at, updated_at, mod_revision, .. } = self;
        Ok(Resource { kind, name, ns, spec, created_at, updated_at, mod_revision })
    }
}
