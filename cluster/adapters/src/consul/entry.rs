//! Renders a node as Consul's node, service and checks.

use kenger_types::Host;
use serde_json::{Map, Value, json};

use crate::instance::Instance;
use crate::names;
use crate::node_data::{Check, Probe, Status};

pub(super) const PASSING: &str = "passing";
pub(super) const WARNING: &str = "warning";
pub(super) const CRITICAL: &str = "critical";
pub(super) const MAINTENANCE: &str = "maintenance";

pub(super) struct Entry<'a> {
    pub(super) instance: Instance<'a>,
    pub(super) datacenter: &'a str,
}

pub(super) fn machine(host: &Host, datacenter: &str) -> Value {
    json!({"ID": "", "Node": host, "Address": host, "Datacenter": datacenter, "TaggedAddresses": {}, "Meta": {}})
}

impl Entry<'_> {
    pub(super) fn name(&self) -> &str {
        let Instance { node, data, .. } = &self.instance;
        data.consul.as_ref().map_or(node.ns.as_str(), |origin| &origin.name)
    }

    pub(super) fn id(&self) -> String {
        let Instance { node, data, .. } = &self.instance;
        data.consul
            .as_ref()
            .map_or_else(|| format!("{}-{}-{}", node.ns, node.host, node.port), |origin| origin.id.clone())
    }

    pub(super) fn tags(&self) -> &[String] {
        self.instance.data.consul.as_ref().map_or(&[], |origin| &origin.tags)
    }

    fn tagged_addresses(&self) -> Map<String, Value> {
        self.instance.data.consul.as_ref().map(|origin| origin.tagged_addresses.clone()).unwrap_or_default()
    }

    /// Consul has no weight 0.
    fn weights(&self) -> Value {
        json!({"Passing": self.instance.listed_weight.max(1), "Warning": 1})
    }

    pub(super) fn node(&self) -> Value {
        machine(&self.instance.node.host, self.datacenter)
    }

    /// Has the registered weight instead of the current share, so that a client can register it again.
    pub(super) fn agent_service(&self) -> Value {
        let mut service = self.service();
        service["Weights"]["Passing"] = (self.instance.client_weight().get().round() as u32).max(1).into();
        // The result of a check must not change the hash.
        let revision = service["ModifyIndex"].take();
        service["ContentHash"] = names::hash(service.to_string()).into();
        service["ModifyIndex"] = revision;
        service
    }

    pub(super) fn service(&self) -> Value {
        let Instance { node, data, .. } = &self.instance;
        json!({
            "ID": self.id(),
            "Service": self.name(),
            "Tags": self.tags(),
            "Address": node.host,
            "Port": node.port,
            "TaggedAddresses": self.tagged_addresses(),
            "Meta": data.all_metadata(node),
            "Weights": self.weights(),
            "EnableTagOverride": false,
            "Datacenter": self.datacenter,
            "ModifyIndex": node.mod_revision,
        })
    }

    pub(super) fn catalog_service(&self) -> Value {
        let Instance { node, data, .. } = &self.instance;
        json!({
            "ID": "",
            "Node": node.host,
            "Address": node.host,
            "Datacenter": self.datacenter,
            "TaggedAddresses": {},
            "NodeMeta": {},
            "ServiceID": self.id(),
            "ServiceName": self.name(),
            "ServiceTags": self.tags(),
            "ServiceAddress": node.host,
            "ServicePort": node.port,
            "ServiceTaggedAddresses": self.tagged_addresses(),
            "ServiceMeta": data.all_metadata(node),
            "ServiceWeights": self.weights(),
            "ServiceEnableTagOverride": false,
            "ModifyIndex": node.mod_revision,
        })
    }

    /// Returns the registered checks, or else one for the heartbeats. A node that must get no traffic is in maintenance.
    pub(super) fn checks(&self) -> Vec<Value> {
        let instance = &self.instance;
        let mut checks: Vec<_> = instance.data.checks.iter().map(|check| self.check(check)).collect();
        if checks.is_empty() {
            checks.push(self.check(&Check::new(format!("service:{}", self.id()), None, Status::Passing)));
        }

        let reason = match () {
            () if instance.data.disabled => "the service is in maintenance",
            () if instance.node.is_draining => "the node is draining",
            () if instance.is_held() => "the traffic split has no share for this version",
            () if instance.node.own_weight().get() == 0 => "the weight is 0",
            () => return checks,
        };
        let id = format!("_service_maintenance:{}", self.id());
        checks.push(self.render_check(&id, "Service Maintenance Mode", MAINTENANCE, CRITICAL, reason));
        checks
    }

    fn check(&self, check: &Check) -> Value {
        let (status, output) = match check.status {
            Status::Unreachable | Status::Lost => (CRITICAL, "the leader cannot reach the service"),
            _ if !self.instance.is_online() => (CRITICAL, "TTL expired"),
            Status::Critical => (CRITICAL, ""),
            Status::Warning => (WARNING, ""),
            Status::Passing => (PASSING, ""),
        };
        let kind = match &check.probe {
            None => "ttl",
            Some(Probe { grpc: Some(_), .. }) => "grpc",
            Some(Probe { http: None, .. }) => "tcp",
            Some(_) => "http",
        };
        let name =
            if check.name.is_empty() { &format!("Service '{}' check", self.name()) } else { &check.name };
        self.render_check(&check.id, name, kind, status, output)
    }

    fn render_check(&self, id: &str, name: &str, kind: &str, status: &str, output: &str) -> Value {
        json!({
            "Node": self.instance.node.host,
            "CheckID": id,
            "Name": name,
            "Type": kind,
            "Status": status,
            "Notes": "",
            "Output": output,
            "ServiceID": self.id(),
            "ServiceName": self.name(),
            "ServiceTags": self.tags(),
        })
    }
}
