//! The part of a state that a caller may read.

use std::sync::Arc;

use kenger_cluster::state::{ConfigRecord, ConfigVersion, NamespaceRecord, NodeRecord, State};
use kenger_types::api::NodeAddress;
use kenger_types::policy::Policy;
use kenger_types::resource::ResourceKey;
use kenger_types::standing::Standings;
use kenger_types::{ApiError, ConfigKey, ErrorCode, NamespaceId, NamespaceName, Revision};

use super::Result;
use crate::access::Caller;

pub struct View {
    state: Arc<State>,
    /// `None`: the member itself.
    caller: Option<Caller>,
}

impl View {
    pub(super) fn new(state: Arc<State>, caller: Option<Caller>) -> Self {
        Self { state, caller }
    }

    /// Returns the same state with everything readable, to decide what the caller gets. Only what describes a
    /// namespace that the caller may read can be sent.
    pub fn unrestricted(&self) -> Self {
        Self::new(Arc::clone(&self.state), None)
    }

    pub fn revision(&self) -> Revision {
        self.state.revision()
    }

    /// Returns the readable namespaces, ordered by name.
    pub fn namespaces(&self) -> impl Iterator<Item = &NamespaceRecord> {
        self.state.namespaces().map(Arc::as_ref).filter(|namespace| self.allows(&namespace.name))
    }

    /// # Errors
    /// The caller may not read a namespace of this name, whether or not there is one.
    pub fn namespace(&self, name: &NamespaceName) -> Result<Option<&NamespaceRecord>> {
        self.caller.as_ref().map(|caller| caller.check_read(name)).transpose()?;
        Ok(self.state.namespace(name).map(Arc::as_ref))
    }

    pub fn standings(&self, namespace: &NamespaceRecord) -> Standings {
        self.state.standings(namespace)
    }

    /// Returns the revision of a namespace's policy, on which its standings depend.
    pub fn policy_revision(&self, namespace: &NamespaceRecord) -> Option<Revision> {
        let key = ResourceKey::of::<Policy>(namespace.name.as_str()).ok()?;
        Some(self.state.resource_record(&key)?.mod_revision)
    }

    /// Returns the registered nodes of a namespace, ordered by host and port.
    pub fn nodes(&self, namespace: &NamespaceRecord) -> impl Iterator<Item = &Arc<NodeRecord>> + use<'_> {
        self.state.nodes_of(namespace.id)
    }

    /// Returns the nodes of a namespace that were deleted within the last day because their heartbeats had stopped.
    pub fn expired_nodes(
        &self,
        namespace: &NamespaceRecord,
    ) -> impl Iterator<Item = &Arc<NodeRecord>> + use<'_> {
        self.state.expired_nodes_of(namespace.id)
    }

    /// Returns the expired nodes of a namespace, and the deregistered ones whose operator's weight is kept.
    pub fn departed_nodes(&self, id: NamespaceId) -> impl Iterator<Item = &Arc<NodeRecord>> {
        self.state.departed_nodes_of(id)
    }

    /// Returns whether a registered or departed node has an operator's weight above 0.
    pub fn has_operator_weights(&self, namespace: &NamespaceRecord) -> bool {
        self.state.has_operator_weights(namespace.id)
    }

    /// Returns a registered node.
    pub fn node(&self, NodeAddress { ns, host, port }: &NodeAddress) -> Option<&Arc<NodeRecord>> {
        self.state.node(ns, host, *port).filter(|_| self.allows(ns))
    }

    /// Returns one of [`View::expired_nodes`].
    pub fn expired_node(&self, NodeAddress { ns, host, port }: &NodeAddress) -> Option<&Arc<NodeRecord>> {
        self.state.expired_node(ns, host, *port).filter(|_| self.allows(ns))
    }

    /// # Errors
    /// The caller may not read this key, whether or not it exists.
    pub fn config(&self, key: &ConfigKey) -> Result<Option<&ConfigRecord>> {
        match &self.caller {
            Some(caller) if !caller.may_read_key(key.as_str()) => {
                let message =
                    format!("the token {:?} may not read the configuration key {key:?}", caller.name());
                Err(ApiError::new(ErrorCode::PermissionDenied, message))
            }
            _ => Ok(self.state.config_entry(key.as_str()).map(Arc::as_ref)),
        }
    }

    pub fn config_version(&self) -> ConfigVersion {
        self.state.config_version()
    }

    /// Returns the readable entries whose key starts with `prefix`, ordered by key.
    ///
    /// # Errors
    /// The caller may read no configuration at all.
    pub fn configs(&self, prefix: &ConfigKey) -> Result<Vec<&ConfigRecord>> {
        self.caller.as_ref().map(Caller::check_config).transpose()?;
        let records = self.state.config_with_prefix(prefix.as_str()).map(Arc::as_ref);
        let may_read =
            |key: &ConfigKey| self.caller.as_ref().is_none_or(|caller| caller.may_read_key(key.as_str()));
        Ok(records.filter(|record| may_read(&record.key)).collect())
    }

    fn allows(&self, namespace: &NamespaceName) -> bool {
        self.caller.as_ref().is_none_or(|caller| caller.allows(namespace))
    }
}
