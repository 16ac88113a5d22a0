//! Finds the namespace of a service.
//!
//! The service `web.PAY`, and `web` of the group `PAY`, have the same usual namespace. The first to use it keeps it. The other one gets a
//! separate namespace, whose existence records that decision.

use kenger_api::adapter::{Freshness, Principal, Result, View};
use kenger_types::NamespaceName;

use super::{Service, name_parts};
use crate::nacos::settings::Settings;
use crate::names;
use crate::node_data::NodeData;

impl Service {
    /// Returns the service with the namespace that has its instances, or will have them.
    pub(in crate::nacos) fn located(&self, view: &View) -> Self {
        Self { ns: self.decided_namespace(view).unwrap_or_else(|| self.ns.clone()), ..self.clone() }
    }

    /// As [`Service::located`], before a write. Another service may have just taken a namespace that seems free.
    pub(in crate::nacos) async fn located_for_write(self, principal: &Principal) -> Result<Self> {
        if self.separate_namespace().is_none() {
            return Ok(self);
        }
        match principal.peek().and_then(|view| self.decided_namespace(&view)) {
            Some(ns) => Ok(Self { ns, ..self }),
            None => Ok(self.located(&principal.read_for_write(Freshness::Linearizable).await?)),
        }
    }

    /// Returns `None` if no other service can have the same usual namespace.
    pub(super) fn separate_namespace(&self) -> Option<NamespaceName> {
        let parts = name_parts(&self.tenant, &self.group, &self.name);
        let is_ambiguous = self.ns.as_str().contains('.') && self.ns.as_str() == parts.join(".");
        is_ambiguous.then(|| names::hashed("serviceName", &parts).ok())?
    }

    /// Returns `None` unless the namespace is ambiguous, and one of its services has instances or settings.
    fn decided_namespace(&self, view: &View) -> Option<NamespaceName> {
        let separate = self.separate_namespace()?;
        let view = view.unrestricted();
        if view.namespace(&separate).ok()?.is_some() || Settings::of(&view, &separate).is_some() {
            return Some(separate);
        }

        let namespace = view.namespace(&self.ns).ok()?;
        let nodes = namespace.into_iter().flat_map(|it| view.nodes(it).chain(view.expired_nodes(it)));
        let registered = nodes.filter_map(|node| Self::of(&NodeData::of(node).nacos?));
        let created = Settings::of(&view, &self.ns).and_then(|settings| Self::of_settings(&settings));
        let mut users = registered.chain(created).filter(|user| user.ns == self.ns).peekable();

        users.peek()?;
        Some(if users.any(|user| user == *self) { self.ns.clone() } else { separate })
    }
}
