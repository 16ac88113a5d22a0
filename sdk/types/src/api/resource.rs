//! Requests that change [resources](crate::resource).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Revision;
use crate::resource::{KindName, Resource, ResourceKey, ResourceName, Spec};
use crate::route::Restrictions;

pub(crate) mod paths {
    /// `GET`: public [resources](crate::resource::Resource), filtered by `kind`, `name` and `ns`.
    pub const RESOURCE_LIST: &str = "/api/resource/list";
    /// `POST` [`ResourceBatch`](super::ResourceBatch).
    pub const RESOURCE_BATCH: &str = "/api/resource/batch";
}

/// Body of `resource/batch`. Either all writes take effect, in one revision, or none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ResourceBatch {
    /// Resources to create or replace.
    pub put: Vec<ResourcePut>,
    /// Resources to delete if they exist.
    pub delete: Vec<ResourceDelete>,
    /// Create missing namespaces instead of rejecting their resources.
    pub create_namespaces: bool,
    /// Run all checks, but change nothing. Members read it as [`Terms::dry_run`](crate::review::Terms::dry_run).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Confirms that paths may be served without these restrictions of their routes.
    #[serde(skip_serializing_if = "Restrictions::is_empty")]
    pub allow_open: Restrictions,
}

impl ResourceBatch {
    /// Returns what a put with this normalized spec, or a delete, adds to the size of a batch.
    pub fn write_bytes(key: &ResourceKey, spec: Option<&Spec>) -> usize {
        /// The lengths, the kind's descriptor and `if_revision`, as the Raft log encodes them.
        const OVERHEAD_BYTES: usize = 32;

        OVERHEAD_BYTES
            + key.kind.as_str().len()
            + key.name.as_str().len()
            + spec.map_or(0, |spec| spec.json().len())
    }
}

/// Creates or replaces a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ResourcePut {
    /// A public kind.
    #[schemars(example = &"policy")]
    pub kind: KindName,
    /// Unique within the kind.
    pub name: ResourceName,
    /// Replaces the whole spec.
    pub spec: Spec,
    /// The required `mod_revision`; 0 requires that the resource does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl ResourcePut {
    /// Returns a put, which is conditional if there is an `if_revision`.
    pub fn new(key: ResourceKey, spec: Spec, if_revision: Option<Revision>) -> Self {
        Self { kind: key.kind, name: key.name, spec, if_revision }
    }
}

/// Deletes a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ResourceDelete {
    /// A public kind.
    #[schemars(example = &"policy")]
    pub kind: KindName,
    /// The name of the resource.
    pub name: ResourceName,
    /// The required `mod_revision`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl ResourceDelete {
    /// Returns a delete, which is conditional if there is an `if_revision`.
    pub fn new(key: ResourceKey, if_revision: Option<Revision>) -> Self {
        Self { kind: key.kind, name: key.name, if_revision }
    }
}

/// The response to `resource/batch`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ResourceBatchResult {
    /// The revision after the batch; in a dry run, the one that it was checked against.
    pub revision: Revision,
    /// The result of each put, in the order of the request.
    pub resources: Vec<Resource>,
}

impl ResourceBatchResult {
    /// Returns the result of a batch.
    pub const fn new(revision: Revision, resources: Vec<Resource>) -> Self {
        Self { revision, resources }
    }
}
