//! Requests that change namespaces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Description, HealthPath, NamespaceId, NamespaceName, Revision};

pub(crate) mod paths {
    /// `GET`: all [namespaces](crate::Namespace).
    pub const NAMESPACE_LIST: &str = "/api/upstream/namespace/list";
    /// `POST` [`NamespaceAdd`](super::NamespaceAdd).
    pub const NAMESPACE_ADD: &str = "/api/upstream/namespace/add";
    /// `POST` [`NamespaceUpdate`](super::NamespaceUpdate).
    pub const NAMESPACE_UPDATE: &str = "/api/upstream/namespace/update";
    /// `POST` [`NamespaceDelete`](super::NamespaceDelete).
    pub const NAMESPACE_DELETE: &str = "/api/upstream/namespace/delete";
}

/// Body of `namespace/add`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NamespaceAdd {
    /// The name, which no other namespace may have.
    pub name: NamespaceName,
    /// The purpose of the namespace. Default: empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<Description>,
    /// The path of health checks for nodes that have none of their own. Default: `/api/status`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_path: Option<HealthPath>,
}

impl NamespaceAdd {
    /// Returns a namespace without a description, with the default health path.
    pub const fn new(name: NamespaceName) -> Self {
        Self { name, description: None, health_path: None }
    }
}

/// Body of `namespace/update`. Names the namespace by `id` or `name`; fields that are absent stay unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NamespaceUpdate {
    /// The namespace's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<NamespaceId>,
    /// The namespace's present name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<NamespaceName>,
    /// The new name, which no other namespace may have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_name: Option<NamespaceName>,
    /// The purpose of the namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<Description>,
    /// The path of health checks for nodes that have none of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_path: Option<HealthPath>,
    /// If set, the request is refused unless the namespace's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

/// Body of `namespace/delete`. Names the namespace by `id` or `name`. Its nodes are deleted, too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NamespaceDelete {
    /// The namespace's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<NamespaceId>,
    /// The namespace's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<NamespaceName>,
    /// If set, the request is refused unless the namespace's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}
