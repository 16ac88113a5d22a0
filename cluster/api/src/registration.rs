//! Limits for registrations: forbidden addresses, and limits for tokens with the role `register`. The quotas also apply to
//! admins of some namespaces.
//!
//! A registered node may register again with the same values even if a limit is lower now. The limits are
//! checked against this member's own state, so concurrent requests can exceed them slightly.

use std::str::FromStr;

use kenger_cluster::state::{Declared, NodeRecord, State as Registry};
use kenger_types::ApiError;
use kenger_types::api::NodeRegister;
use kenger_types::{ErrorCode, Host, Invalid, NamespaceId, Network, Weight};

use crate::access::Caller;
use crate::error::HttpError;

/// With this many namespaces, a `register` token for all namespaces cannot create another one.
const NAMESPACES_MAX: u64 = 10_000;
/// The limits for all namespaces together are this many times the limits for one.
const FULL_NAMESPACES_MAX: u64 = 16;
/// Size of the opaque data that an adapter stores with a node. go-micro adds a tag of about 400 bytes for each method.
const DECLARED_MAX_BYTES: u64 = 128 << 10;

/// Limits for tokens with the role `register`.
#[derive(Debug, Clone)]
pub struct RegistrationLimits {
    /// Allowed hosts of nodes; any host if the list is empty.
    pub hosts: Vec<HostPattern>,
    /// Highest weight that a service may declare.
    pub weight_max: Weight,
    /// The same for the clients of adapters.
    pub adapter_weight_max: Weight,
    /// For each namespace.
    pub nodes_max: u64,
    /// For all nodes of a namespace together.
    pub metadata_bytes_max: u64,
}

impl Default for RegistrationLimits {
    fn default() -> Self {
        Self {
            hosts: Vec::new(),
            weight_max: Weight::MAX,
            adapter_weight_max: Weight::MAX,
            nodes_max: u64::MAX,
            metadata_bytes_max: u64::MAX,
        }
    }
}

/// A host or a group of hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostPattern {
    /// `10.0.0.0/8`, or a single address.
    Network(Network),
    /// `web.example`
    Name(Host),
    /// `*.example`, stored as `.example`.
    Domain(String),
}

impl FromStr for HostPattern {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        if let Ok(network) = text.parse() {
            return Ok(Self::Network(network));
        }
        if text.contains('/') {
            return Err(Invalid(format!("{text:?} is not a network like 10.0.0.0/8 or fd00::/8")));
        }
        match text.strip_prefix("*.") {
            Some(domain) => Ok(Self::Domain(format!(".{}", domain.parse::<Host>()?))),
            None => text.parse().map(Self::Name),
        }
    }
}

impl HostPattern {
    fn contains(&self, host: &Host) -> bool {
        match (self, host.address()) {
            (Self::Network(network), Some(address)) => network.contains(address),
            (Self::Name(name), None) => name == host,
            (Self::Domain(domain), None) => host.as_str().ends_with(domain),
            _ => false,
        }
    }
}

impl RegistrationLimits {
    pub(crate) fn check(
        &self,
        caller: &Caller,
        state: &Registry,
        node: &NodeRegister,
        declared: &Declared,
    ) -> Result<(), HttpError> {
        // This holds for every role: gateways would send requests to these addresses.
        node.host.check_node().map_err(|e| HttpError::invalid("host", e))?;
        if declared.bytes() > DECLARED_MAX_BYTES {
            let bytes = declared.bytes();
            let what = format!(
                "tags, checks and oversized entries take {bytes} bytes; the limit is {DECLARED_MAX_BYTES}"
            );
            return Err(HttpError::invalid("metadata", what));
        }
        if caller.is_cluster_admin() {
            return Ok(());
        }
        let before = state.node(&node.ns, &node.host, node.port).map(|node| &**node);
        if !caller.is_admin() {
            let weight_max =
                if declared.opaque.is_some() { self.adapter_weight_max } else { self.weight_max };
            self.check_host_and_weight(before, node, weight_max)?;
        }
        if !caller.is_scoped()
            && state.namespace(&node.ns).is_none()
            && state.namespace_count() >= NAMESPACES_MAX
        {
            return Err(refused("ns", &format!("{NAMESPACES_MAX} namespaces exist already")));
        }
        self.check_quotas(before, state, node, declared)
    }

    fn check_host_and_weight(
        &self,
        before: Option<&NodeRecord>,
        node: &NodeRegister,
        weight_max: Weight,
    ) -> Result<(), HttpError> {
        let is_allowed = self.hosts.is_empty() || self.hosts.iter().any(|hosts| hosts.contains(&node.host));
        if before.is_none() && !is_allowed {
            let what = format!("{} is not in `register_hosts`", node.host);
            return Err(refused("host", &what));
        }
        let weight_max = before.map_or(weight_max, |before| weight_max.max(before.registered_weight));
        if node.weight > weight_max {
            let what = format!("{} is above `register_weight_max` ({weight_max})", node.weight);
            return Err(refused("weight", &what));
        }
        Ok(())
    }

    fn check_quotas(
        &self,
        before: Option<&NodeRecord>,
        state: &Registry,
        node: &NodeRegister,
        declared: &Declared,
    ) -> Result<(), HttpError> {
        let id = state.namespace(&node.ns).map(|namespace| namespace.id);
        // A namespace beyond its own limit takes nothing from the others.
        let is_full = |usage: &dyn Fn(NamespaceId) -> u64, total: u64, more: u64, max: u64| {
            let total_max = max.saturating_mul(FULL_NAMESPACES_MAX);
            let counted = || state.namespaces().map(|namespace| usage(namespace.id).min(max)).sum::<u64>();
            id.map_or(0, usage) + more > max || (total + more > total_max && counted() + more > total_max)
        };

        if before.is_none() && is_full(&|id| state.counts(id).0, state.total_counts().0, 1, self.nodes_max) {
            let what = format!("another node would exceed `register_nodes_max` ({})", self.nodes_max);
            return Err(over_quota("ns", &what));
        }
        let bytes_before = before.map_or(0, NodeRecord::metadata_bytes);
        let more = (node.metadata.bytes() + declared.bytes()).saturating_sub(bytes_before);
        if more > 0
            && is_full(
                &|id| state.metadata_bytes(id),
                state.total_metadata_bytes(),
                more,
                self.metadata_bytes_max,
            )
        {
            let max = self.metadata_bytes_max;
            let what = format!("{more} more bytes would exceed `register_metadata_bytes_max` ({max})");
            return Err(over_quota("metadata", &what));
        }
        Ok(())
    }
}

fn refused(field: &str, what: &str) -> HttpError {
    denied(field, format!("{field}: {what}; only a token with the role admin may do this"))
}

fn over_quota(field: &str, what: &str) -> HttpError {
    denied(field, format!("{field}: {what}; only a token with the role admin for all namespaces may do this"))
}

fn denied(field: &str, message: String) -> HttpError {
    let mut error = ApiError::new(ErrorCode::PermissionDenied, message);
    error.field = Some(field.to_owned());
    error.into()
}

#[cfg(test)]
mod tests {
    use kenger_cluster::state::{Command, NodeSpec, Proposal};
    use kenger_types::Metadata;
    use kenger_types::api::NodeAddress;
    use serde_json::json;

    use super::*;
    use crate::access::testing::{caller, scoped};
    use crate::token::Role;

    const NONE: Declared = Declared { is_not_serving: false, opaque: None };

    fn node(body: &serde_json::Value) -> NodeRegister {
        let mut whole = json!({"ns": "web", "host": "10.0.0.1", "port": 80});
        whole.as_object_mut().unwrap().extend(body.as_object().unwrap().clone());
        serde_json::from_value(whole).unwrap()
    }

    /// Returns a state with one node in `web`, with weight 5,000 and 100 bytes of metadata.
    fn state() -> Registry {
        let NodeRegister { ns, host, port, .. } = node(&json!({}));
        let metadata: Metadata = serde_json::from_value(json!({"a": "x".repeat(99)})).unwrap();
        let mut state = Registry::default();
        let key = NodeAddress { ns, host, port };
        let node = NodeSpec { weight: Weight::try_from(5_000).unwrap(), metadata, ..NodeSpec::default() };
        let command = Command::Register { key, node, create_namespace: true, if_revision: None };
        state.apply(&Proposal::new(0, command)).result.unwrap();
        state
    }

    #[test]
    fn new_nodes_are_limited_and_registered_ones_may_register_again() {
        let limits = RegistrationLimits {
            hosts: ["10.1.0.0/16", "*.svc.example"].iter().map(|text| text.parse().unwrap()).collect(),
            weight_max: Weight::try_from(1_000).unwrap(),
            adapter_weight_max: Weight::MAX,
            nodes_max: 2,
            metadata_bytes_max: 150,
        };
        let state = state();
        let check = |body| {
            limits.check(&caller("a service's"), &state, &node(&body), &NONE).map_err(|e| e.to_string())
        };
        for allowed in [
            json!({"weight": 5_000, "metadata": {"a": "x".repeat(99)}}),
            json!({"host": "10.1.0.1", "weight": 1_000, "metadata": {"a": "x".repeat(49)}}),
            json!({"host": "a.svc.example"}),
        ] {
            assert_eq!(check(allowed.clone()), Ok(()), "{allowed}");
        }
        for (refused, field) in [
            (json!({"weight": 5_001}), "weight"),
            (json!({"host": "10.1.0.1", "weight": 1_001}), "weight"),
            (json!({"host": "10.1.0.1", "metadata": {"a": "x".repeat(50)}}), "metadata"),
            (json!({"host": "10.2.0.1"}), "host"),
            (json!({"host": "svc.example"}), "host"),
        ] {
            let error = check(refused.clone()).unwrap_err();
            assert!(error.starts_with(field), "{refused}: {error}");
            let as_admin = limits.check(&Caller::default(), &state, &node(&refused), &NONE);
            assert!(as_admin.is_ok());
        }
        let full = RegistrationLimits { nodes_max: 1, ..limits };
        let error = full.check(&caller("a service's"), &state, &node(&json!({"host": "10.1.0.1"})), &NONE);
        assert!(error.unwrap_err().to_string().contains("register_nodes_max"));
        assert!(full.check(&caller("a service's"), &state, &node(&json!({})), &NONE).is_ok());
    }

    #[test]
    fn one_namespace_cannot_use_up_the_quota_of_all() {
        let limits =
            RegistrationLimits { nodes_max: 2, metadata_bytes_max: 150, ..RegistrationLimits::default() };
        let register = |state: &mut Registry, ns: &str, port: u64| {
            let NodeRegister { ns, host, port, .. } = node(&json!({"ns": ns, "port": port}));
            let key = NodeAddress { ns, host, port };
            let command = Command::Register {
                key,
                node: NodeSpec::default(),
                create_namespace: true,
                if_revision: None,
            };
            state.apply(&Proposal::new(0, command)).result.unwrap();
        };
        let allows = |state: &Registry, ns: &str, role, metadata_bytes| {
            let node = node(&json!({"ns": ns, "port": 999, "metadata": {"a": "x".repeat(metadata_bytes)}}));
            limits.check(&scoped(ns, role), state, &node, &NONE).is_ok()
        };

        let mut state = state();
        assert!(allows(&state, "web", Role::Admin, 49) && !allows(&state, "web", Role::Admin, 50));
        (1..=40).for_each(|port| register(&mut state, "web", port));
        assert!(!allows(&state, "web", Role::Admin, 1) && allows(&state, "pay", Role::Register, 1));

        (1..=30).for_each(|number| register(&mut state, &format!("ns{number}"), 1));
        assert!(!allows(&state, "pay", Role::Register, 1), "the total is still bounded");
    }

    #[test]
    fn the_data_of_adapters_is_bounded_and_counts_as_metadata() {
        let limits = RegistrationLimits { metadata_bytes_max: 150, ..RegistrationLimits::default() };
        let check = |caller: &Caller, bytes| {
            let declared = Declared { opaque: Some("x".repeat(bytes).into()), ..NONE };
            limits.check(caller, &state(), &node(&json!({"port": 81})), &declared).is_ok()
        };
        assert!(check(&caller("a service's"), 50) && !check(&caller("a service's"), 51));
        assert!(check(&Caller::default(), 131_072) && !check(&Caller::default(), 131_073));
    }

    #[test]
    fn no_role_may_register_a_forbidden_address() {
        for host in ["169.254.169.254", "::ffff:169.254.169.254", "0xa9fea9fe", "0.0.0.0", "224.0.0.1"] {
            let refused = RegistrationLimits::default().check(
                &Caller::default(),
                &Registry::default(),
                &node(&json!({"host": host})),
                &NONE,
            );
            let error = refused.unwrap_err();
            assert_eq!(error.error().field.as_deref(), Some("host"), "{host}");
        }
    }
}
