//! Renders a node as Consul's node, service and checks.

use kenger_cluster::state::{NamespaceRecord, NodeRecord};
use kenger_types::api::NodeAddress;
use kenger_types::cluster::MemberAddress;
use kenger_types::{Host, NodeStatus, Share, Weight};
use serde_json::{Value, json};

use crate::instance::Instance;
use crate::names;
use crate::node_data::{Check, NodeData, Probe, Status};

pub(super) const PASSING: &str = "passing";
pub(super) const WARNING: &str = "warning";
pub(super) const CRITICAL: &str = "critical";
pub(super) const MAINTENANCE: &str = "maintenance";
/// The service of Consul's servers. Its port is theirs, so that no proxy that publishes all services exposes the API.
pub(super) const BUILT_IN: &str = "consul";
pub(super) const SERVER_PORT: u16 = 8_300;

/// One instance of a service.
pub(super) struct Entry {
    pub(super) host: Host,
    /// `None` for the built-in service.
    pub(super) address: Option<NodeAddress>,
    pub(super) service: Value,
    pub(super) checks: Vec<Value>,
    pub(super) is_taken_out: bool,
    registered_weight: u32,
}

pub(super) fn machine(host: &Host, datacenter: &str) -> Value {
    json!({
        "ID": "", "Node": host, "Address": host, "Datacenter": datacenter, "Meta": {},
        "TaggedAddresses": {"lan": host, "wan": host}, "CreateIndex": 1, "ModifyIndex": 1,
    })
}

/// Stands for the Raft address of a member.
pub(super) fn peer(member: Option<MemberAddress>) -> Value {
    member.map(|member| format!("member-{}:{SERVER_PORT}", member.id)).unwrap_or_default().into()
}

/// Machines have no agents that could fail, so only the checks of their services do.
pub(super) fn serf_health(host: &Host) -> Value {
    let check = Check { id: "serfHealth".into(), name: "Serf Health Status".into(), ..Check::default() };
    Entry::plain(host, "", "", 0).render_check(&check, "", PASSING, "")
}

/// Returns false if all checks of the node's [`Entry`] would pass. That is much cheaper than rendering them.
pub(super) fn may_fail(namespace: &NamespaceRecord, node: &NodeRecord) -> bool {
    let version = node.metadata.version().unwrap_or_default();
    node.status != NodeStatus::Online
        || node.is_draining
        || node.is_unhealthy
        || node.own_weight() == Weight::ZERO
        // A small share of many nodes may round a weight down to 0.
        || namespace.split.as_ref().is_some_and(|split| split.shares.of(version).rest() != Share::NONE)
        || NodeData::may_fail(node)
}

impl Entry {
    /// Returns an instance without tags, metadata and checks.
    pub(super) fn plain(host: &Host, name: &str, id: &str, port: u16) -> Self {
        let service = json!({
            "ID": id, "Service": name, "Address": host, "Port": port, "TaggedAddresses": {},
            "Tags": [], "Meta": {}, "Weights": {"Passing": 1, "Warning": 1}, "EnableTagOverride": false,
            "Proxy": {}, "Connect": {}, "CreateIndex": 1, "ModifyIndex": 1,
        });
        Self {
            host: host.clone(),
            address: None,
            service,
            checks: Vec::new(),
            is_taken_out: false,
            registered_weight: 1,
        }
    }

    pub(super) fn new(instance: &Instance<'_>, datacenter: &str) -> Self {
        let Instance { node, data, .. } = instance;
        let id = format!("{}-{}-{}", node.ns, node.host, node.port);
        let port = if data.lacks_port() { 0 } else { node.port.get() };
        let mut entry = Self::plain(&node.host, node.ns.as_str(), &id, port);
        entry.address = Some(node.address());
        entry.is_taken_out = instance.is_taken_out();
        // Consul has no weight 0.
        entry.registered_weight = (instance.client_weight().get().round() as u32).max(1);

        let service = &mut entry.service;
        service["Weights"]["Passing"] = json!(instance.listed_weight().max(1));
        service["Meta"] = json!(data.all_metadata(node));
        service["Datacenter"] = json!(datacenter);
        service["CreateIndex"] = json!(node.id);
        service["ModifyIndex"] = json!(node.mod_revision);
        if let Some(origin) = &data.consul {
            service["ID"] = json!(origin.id);
            service["Service"] = json!(origin.name);
            service["Tags"] = json!(origin.tags);
            service["TaggedAddresses"] = json!(origin.tagged_addresses);
            service["EnableTagOverride"] = json!(origin.tag_override);
            service["Weights"]["Warning"] = json!(origin.warning_weight.unwrap_or(1));
        }

        entry.checks = entry.render_checks(instance);
        entry
    }

    pub(super) fn text(&self, field: &str) -> &str {
        self.service[field].as_str().unwrap_or_default()
    }

    pub(super) fn tags(&self) -> impl Iterator<Item = &str> {
        self.service["Tags"].as_array().into_iter().flatten().filter_map(Value::as_str)
    }

    /// Has the registered weight instead of the current share, so that a client can register it again.
    pub(super) fn agent_service(&self) -> Value {
        let mut service = self.service.clone();
        service["Weights"]["Passing"] = self.registered_weight.into();
        // Clients take a service with these for a part of Connect.
        if let Value::Object(fields) = &mut service {
            fields.retain(|name, _| name != "Proxy" && name != "Connect");
        }
        // The result of a check must not change the hash.
        let revision = service["ModifyIndex"].take();
        service["ContentHash"] = names::hash(service.to_string()).into();
        service["ModifyIndex"] = revision;
        service
    }

    /// Has the fields of the machine and of the service side by side.
    pub(super) fn catalog_service(&self, datacenter: &str) -> Value {
        let mut fields = machine(&self.host, datacenter);
        fields["NodeMeta"] = fields.as_object_mut().and_then(|fields| fields.remove("Meta")).into();
        fields["ServiceKind"] = "".into();
        for (name, value) in self.service.as_object().into_iter().flatten() {
            match name.as_str() {
                "Service" => fields["ServiceName"] = value.clone(),
                "Datacenter" | "CreateIndex" | "ModifyIndex" => fields[name] = value.clone(),
                _ => fields[format!("Service{name}")] = value.clone(),
            }
        }
        fields
    }

    /// The heartbeats of another protocol appear as a TTL check. A node that must get no traffic is in maintenance.
    fn render_checks(&self, instance: &Instance<'_>) -> Vec<Value> {
        let Instance { node, data, .. } = instance;
        let mut checks: Vec<_> = data.checks.iter().map(|check| self.check(instance, check)).collect();
        if checks.is_empty() && (data.consul.is_none() || !instance.is_online()) {
            let id = format!("service:{}", self.text("ID"));
            checks.push(self.check(instance, &Check { id, ..Check::default() }));
        }

        if instance.is_avoided {
            let id = format!("_gateway_checks:{}", self.text("ID"));
            let check = Check { id, name: "Health checks of gateways".into(), ..Check::default() };
            checks.push(self.render_check(
                &check,
                "http",
                CRITICAL,
                "the node fails the checks of all gateways",
            ));
        }

        let cause = match () {
            () if data.disabled => "the service is in maintenance",
            () if node.is_draining => "the node is draining",
            () if instance.is_held() => "the traffic split has no share for this version",
            () if node.own_weight().get() == 0 => "the weight is 0",
            () => return checks,
        };
        let id = format!("_service_maintenance:{}", self.text("ID"));
        let notes = data.consul.as_ref().map(|origin| origin.maintenance_reason.clone()).unwrap_or_default();
        let check = Check { id, name: "Service Maintenance Mode".into(), notes, ..Check::default() };
        checks.push(self.render_check(&check, MAINTENANCE, CRITICAL, cause));
        checks
    }

    fn check(&self, instance: &Instance<'_>, check: &Check) -> Value {
        let (status, output) = match check.status {
            Status::Unreachable | Status::Lost => (CRITICAL, "the leader cannot reach the service"),
            _ if !instance.is_online() => (CRITICAL, "TTL expired"),
            Status::Critical => (CRITICAL, check.output.as_str()),
            Status::Warning => (WARNING, check.output.as_str()),
            Status::Passing => (PASSING, check.output.as_str()),
        };
        let kind = match &check.probe {
            None => "ttl",
            Some(Probe { grpc: Some(_), .. }) => "grpc",
            Some(Probe { http: None, .. }) => "tcp",
            Some(_) => "http",
        };
        self.render_check(check, kind, status, output)
    }

    fn render_check(
        &self,
        Check { id, name, notes, .. }: &Check,
        kind: &str,
        status: &str,
        output: &str,
    ) -> Value {
        let service = &self.service;
        let name = if name.is_empty() { &format!("Service '{}' check", self.text("Service")) } else { name };
        json!({
            "Node": self.host, "CheckID": id, "Name": name, "Type": kind, "Definition": {},
            "Status": status, "Notes": notes, "Output": output,
            "ServiceID": service["ID"], "ServiceName": service["Service"], "ServiceTags": service["Tags"],
            "CreateIndex": service["CreateIndex"], "ModifyIndex": service["ModifyIndex"],
        })
    }
}
