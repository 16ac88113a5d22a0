//! What a kind of resource declares.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Invalid;
use crate::name::ResourceName;

/// A kind of resource. The type is the resource's spec and serializes to a JSON object.
///
/// Use `deny_unknown_fields`, and omit absent fields instead of writing `null`, which TOML lacks. Stored specs outlive
/// releases, so a field that is added later needs a default.
pub trait Kind: Serialize + DeserializeOwned {
    /// The [name](crate::resource::KindName) in requests and files. It never changes.
    const NAME: &'static str;
    /// How resources of this kind are stored and shown.
    const DESCRIPTOR: Descriptor;

    /// Returns the spelling of a name under which the resource is stored.
    ///
    /// # Errors
    /// No resource of this kind can have the name.
    fn canonical_name(name: &ResourceName) -> Result<ResourceName, Invalid> {
        Ok(name.clone())
    }

    /// Checks the rules that the types of the fields cannot express. Runs before each write, never on stored specs.
    ///
    /// # Errors
    /// The spec is invalid. The message names the field.
    fn validate(&self) -> Result<(), Invalid> {
        Ok(())
    }

    /// Returns a field and a value to store with a spec that earlier releases must not use. They ignore unknown fields, but
    /// reject a known one whose value they cannot parse.
    fn incompatibility_marker(&self) -> Option<(&'static str, &'static str)> {
        None
    }

    /// Parses a spec. A provided method is compiled in each crate that calls it, so large kinds repeat this one.
    #[doc(hidden)]
    fn parse_spec(spec: &Value) -> Result<Self, FieldError> {
        serde_path_to_error::deserialize(spec)
    }
}

pub(crate) type FieldError = serde_path_to_error::Error<serde_json::Error>;

/// Everything that the state machine knows about a kind.
///
/// Each write carries it, so members of different releases apply the write alike even if one lacks the kind or has
/// another quota. The scope and visibility of a released kind never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Descriptor {
    /// What a resource belongs to.
    pub scope: Scope,
    /// Who sees a resource.
    pub visibility: Visibility,
    /// The limit on all resources of the kind together.
    pub quota: Quota,
}

impl Descriptor {
    /// Describes a kind.
    pub const fn new(scope: Scope, visibility: Visibility, quota: Quota) -> Self {
        Self { scope, visibility, quota }
    }
}

/// What a resource belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Scope {
    /// The cluster.
    Cluster,
    /// The namespace of the same name. The resource is renamed and deleted with it.
    Namespace,
    /// The cluster, but the spec may refer to a namespace in its field `namespace`. The field follows a rename, and
    /// the namespace cannot be deleted. Readers who do not see the namespace get the resource with an empty spec.
    Reference,
}

/// Who sees a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Visibility {
    /// In the generic endpoints, the feed and exports. Every token reads those of the cluster and of its namespaces;
    /// admins write.
    Public,
    /// Only in dedicated endpoints and the audit log.
    Private,
    /// As `Private`, but the spec is never shown. The audit log keeps only the object in its field `audited`.
    Secret,
    /// Secret bookkeeping of the members. A write does not increase the revision, and `mod_revision` counts the
    /// changes of the kind instead.
    Internal,
    /// In the feed for every token, but written only by dedicated endpoints and by the leader, whose writes are not audited.
    Published,
}

impl Visibility {
    /// Returns whether the generic endpoints and exports have the resource.
    pub const fn is_public(self) -> bool {
        matches!(self, Self::Public)
    }

    /// Returns whether subscribers can follow the resource.
    pub const fn is_in_feed(self) -> bool {
        matches!(self, Self::Public | Self::Published)
    }

    /// Returns whether the spec must never be shown.
    pub const fn is_secret(self) -> bool {
        matches!(self, Self::Secret | Self::Internal)
    }

    /// Returns whether a write increases the revision.
    pub const fn has_revision(self) -> bool {
        !matches!(self, Self::Internal)
    }
}

/// The limit on all resources of a kind together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// Maximum number of resources.
    pub count: u64,
    /// Maximum size of their specs, as compact JSON.
    pub bytes: u64,
}
