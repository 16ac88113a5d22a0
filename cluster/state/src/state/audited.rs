//! Reads the objects that audit records refer to.

use std::sync::Arc;

use kenger_types::resource::ResourceKey;
use kenger_types::{Host, Port};

use super::{NodeKey, State};
use crate::audit::{AuditLog, Subject, Target, Value};
use crate::record::NamespaceRecord;

impl State {
    /// Returns the audit log, which is empty before [`Schema::V4`](crate::Schema::V4).
    pub fn audit(&self) -> &AuditLog {
        &self.audit
    }

    /// Returns the namespace of a target, under its present name. `None` if it has none, or if that was deleted.
    pub fn namespace_of(&self, target: &Target) -> Option<&Arc<NamespaceRecord>> {
        self.namespace_by_id(target.ns_id?)
    }

    /// Returns the present key of a resource.
    pub(crate) fn resource_key_of(&self, target: &Target) -> Option<ResourceKey> {
        let Subject::Resource(kind, name) = &target.subject else { return None };
        let name = name.clone().or_else(|| Some((&self.namespace_of(target)?.name).into()))?;
        Some(ResourceKey { kind: kind.clone(), name })
    }

    /// Returns the present value of a target, including secrets. `None` if it does not exist.
    pub(crate) fn value_of(&self, target: &Target) -> Option<Value> {
        let namespace = self.namespace_of(target);
        let node_key = |host: &Host, port: &Port| {
            Some(NodeKey { ns_id: target.ns_id?, host: host.clone(), port: *port })
        };

        match &target.subject {
            Subject::Namespace => namespace.map(|namespace| Value::Namespace {
                name: namespace.name.clone(),
                description: namespace.description.clone(),
                health_path: namespace.health_path.clone(),
                nodes: self.counts(namespace.id).0,
            }),
            Subject::Node(host, port) => self.node_value(&node_key(host, port)?),
            Subject::Weight(host, port) => self.weight_value(&node_key(host, port)?),
            Subject::Rollout => namespace?.rollouts.last().map(|rollout| Value::Rollout {
                from: rollout.from.clone(),
                to: rollout.to.clone(),
                state: rollout.state,
                step: rollout.step,
                share: rollout.share,
                reason: rollout.reason.clone(),
                id: rollout.id,
            }),
            Subject::Split => namespace?.split.clone().map(Value::Split),
            Subject::Config(key) => {
                let entry = self.config_entry(key.as_str())?;
                Some(Value::Config {
                    value: entry.value.clone(),
                    description: entry.description.clone(),
                    is_secret: entry.is_secret,
                })
            }
            Subject::Resource(..) => {
                let record = self.resources.get(&self.resource_key_of(target)?)?;
                Some(Value::Resource { spec: record.spec.clone(), descriptor: record.descriptor })
            }
            Subject::Event { .. } => None,
        }
    }

    fn node_value(&self, key: &NodeKey) -> Option<Value> {
        // Gateways may still use an expired node, so it exists until an operator deletes it.
        let expired = || self.departed.get(key).filter(|departed| departed.has_expired);
        let node = self.nodes.get(key).or_else(|| Some(&expired()?.node))?;
        Some(Value::Node {
            registered_weight: node.registered_weight,
            health_path: node.health_path.clone(),
            metadata: node.metadata.clone(),
            ttl_seconds: node.ttl_seconds,
            zone: node.zone.clone(),
            is_draining: node.is_draining,
            is_static: node.is_static,
            is_not_serving: node.declared.is_not_serving,
        })
    }

    fn weight_value(&self, key: &NodeKey) -> Option<Value> {
        let node = self.nodes.get(key).or_else(|| Some(&self.departed.get(key)?.node))?;
        Some(Value::Weight { operator: node.weight_override, registered: node.registered_weight })
    }
}
