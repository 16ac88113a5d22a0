//! Writes, records and changes of [resources](kenger_types::resource).

use std::sync::Arc;

use kenger_types::resource::{Descriptor, Kind, Resource, ResourceKey, Scope, Spec, Visibility};
use kenger_types::{Invalid, NamespaceName, Revision, Timestamp};
use serde::{Deserialize, Serialize};

use crate::actor::Actor;

/// The kind of dashboard sessions. Every reader can create them, and must not be able to flush the audit log.
const SESSION_KIND: &str = "session";

/// Returns whether the audit log records a write. The members' bookkeeping counts only if a client has requested it.
pub(crate) fn is_audited(key: &ResourceKey, descriptor: Descriptor, actor: &Actor) -> bool {
    let is_bookkeeping = matches!(descriptor.visibility, Visibility::Internal | Visibility::Published);
    !is_bookkeeping || (actor.client().is_some() && key.kind.as_str() != SESSION_KIND)
}

/// One put or delete of [`Command::WriteResources`](crate::Command::WriteResources).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceWrite {
    pub key: ResourceKey,
    pub descriptor: Descriptor,
    /// `None` deletes the resource.
    pub spec: Option<Spec>,
    pub if_revision: Option<Revision>,
}

impl ResourceWrite {
    /// Creates or replaces a resource.
    ///
    /// # Errors
    /// The name or the value is invalid.
    pub fn put<K: Kind>(name: &str, value: &K) -> Result<Self, Invalid> {
        Ok(Self { spec: Some(Spec::encode(value)?), ..Self::delete::<K>(name)? })
    }

    /// Deletes a resource if it exists.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn delete<K: Kind>(name: &str) -> Result<Self, Invalid> {
        Ok(Self {
            key: ResourceKey::of::<K>(name)?,
            descriptor: K::DESCRIPTOR,
            spec: None,
            if_revision: None,
        })
    }

    /// Requires this `mod_revision`; 0 requires that the resource does not exist.
    #[must_use]
    pub fn if_revision(self, revision: Revision) -> Self {
        Self { if_revision: Some(revision), ..self }
    }

    /// Returns the namespace that the resource belongs or refers to.
    ///
    /// # Errors
    /// No namespace can have that name.
    pub fn namespace(&self) -> Result<Option<NamespaceName>, Invalid> {
        match (self.descriptor.scope, &self.spec) {
            (Scope::Namespace, _) => self.key.name.as_str().parse().map(Some),
            (Scope::Reference, Some(spec)) => spec.reference(),
            _ => Ok(None),
        }
    }
}

/// A stored resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceRecord {
    pub key: ResourceKey,
    /// As of the last write.
    pub descriptor: Descriptor,
    /// The namespace that the resource belongs or refers to.
    pub ns: Option<NamespaceName>,
    pub spec: Spec,
    pub created_at_ms: u64,
    pub updated_at_ms: u64,
    pub mod_revision: Revision,
}

impl ResourceRecord {
    /// Returns the namespace that the resource belongs to; `None` if it belongs to the cluster.
    pub fn owner(&self) -> Option<&NamespaceName> {
        self.ns.as_ref().filter(|_| self.descriptor.scope == Scope::Namespace)
    }

    /// Returns the namespace that a resource of the cluster refers to.
    pub fn reference(&self) -> Option<&NamespaceName> {
        self.ns.as_ref().filter(|_| self.descriptor.scope == Scope::Reference)
    }

    /// Returns the resource as clients see it. The caller checks the visibility.
    pub fn view(&self) -> Resource {
        let created_at = Timestamp::from_unix_ms(self.created_at_ms);
        let mut view = Resource::new(
            self.key.clone(),
            self.ns.clone(),
            self.spec.clone(),
            created_at,
            self.mod_revision,
        );
        view.updated_at = Timestamp::from_unix_ms(self.updated_at_ms);
        view
    }
}

/// A stored resource with its parsed spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Typed<K> {
    pub value: K,
    pub record: Arc<ResourceRecord>,
}

impl<K: Kind> Typed<K> {
    pub(crate) fn decode(record: &Arc<ResourceRecord>) -> Option<Self> {
        Some(Self { value: record.spec.decode().ok()?, record: Arc::clone(record) })
    }
}

/// A change of one resource. A command changes each resource at most once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResourceEffect {
    Put { before: Option<Arc<ResourceRecord>>, after: Arc<ResourceRecord> },
    Deleted(Arc<ResourceRecord>),
}

impl ResourceEffect {
    /// Returns `None` if the resource was created.
    pub fn before(&self) -> Option<&Arc<ResourceRecord>> {
        match self {
            Self::Put { before, .. } => before.as_ref(),
            Self::Deleted(before) => Some(before),
        }
    }

    /// Returns `None` if the resource was deleted.
    pub fn after(&self) -> Option<&Arc<ResourceRecord>> {
        match self {
            Self::Put { after, .. } => Some(after),
            Self::Deleted(_) => None,
        }
    }

    /// Returns the resource after the change, or as it last was.
    pub fn record(&self) -> &Arc<ResourceRecord> {
        match self {
            Self::Put { after: record, .. } | Self::Deleted(record) => record,
        }
    }

    /// Returns whether the change increases the revision.
    pub fn has_revision(&self) -> bool {
        self.record().descriptor.visibility.has_revision()
    }
}
