//! One object's value before and after a command.

use std::collections::BTreeSet;
use std::sync::Arc;

use kenger_types::config::{API_TOKENS, ConfigValue};
use kenger_types::resource::{Descriptor, KindName, ResourceName, Scope, Spec};
use kenger_types::rollout::RolloutState;
use kenger_types::{
    ConfigKey, Description, HealthPath, Host, Metadata, NamespaceId, NamespaceName, Port, Revision,
    ServiceVersion, Share, Split, TtlSeconds, Weight, Zone,
};
use serde::{Deserialize, Serialize};

use crate::config_write::ConfigWrite;

/// What a record, a delta or a value counts in addition to its texts.
pub(super) const OVERHEAD_BYTES: usize = 64;

/// Identifies an object across renames of its namespace. Two changes conflict if they have the same target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Target {
    /// `None` if the object belongs to the cluster.
    pub ns_id: Option<NamespaceId>,
    pub subject: Subject,
}

/// An object within a namespace or the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    Namespace,
    Node(Host, Port),
    /// The operator's weight, which outlives the registrations of a node.
    Weight(Host, Port),
    Rollout,
    Split,
    Config(ConfigKey),
    /// A resource of a namespace has no name of its own.
    Resource(KindName, Option<ResourceName>),
    /// An [`AuditEvent`], or a path that a rollout has accepted.
    Event {
        kind: String,
        name: String,
    },
}

/// The value of a [`Subject`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    Namespace {
        name: NamespaceName,
        description: Description,
        health_path: HealthPath,
        nodes: u64,
    },
    Node {
        registered_weight: Weight,
        health_path: Option<HealthPath>,
        metadata: Metadata,
        ttl_seconds: Option<TtlSeconds>,
        zone: Option<Zone>,
        is_draining: bool,
        is_static: bool,
        is_not_serving: bool,
    },
    Weight {
        operator: Option<Weight>,
        registered: Weight,
    },
    Rollout {
        id: Revision,
        from: ServiceVersion,
        to: ServiceVersion,
        state: RolloutState,
        step: u8,
        share: Share,
        reason: String,
    },
    Split(Arc<Split>),
    Config {
        value: ConfigValue,
        description: Description,
        #[serde(with = "crate::since::v10")]
        is_secret: bool,
    },
    Resource {
        spec: Spec,
        descriptor: Descriptor,
    },
    Text(String),
    /// Not stored, because it is secret.
    Redacted,
    /// Not stored, because the record would be too large.
    Omitted,
}

impl Value {
    /// Returns the namespace that a resource referred to, by its name at the time.
    pub fn reference(&self) -> Option<NamespaceName> {
        match self {
            Value::Resource { spec, descriptor } if descriptor.scope == Scope::Reference => {
                spec.reference().ok()?
            }
            _ => None,
        }
    }

    pub(crate) fn operator_weight(&self) -> Option<Weight> {
        match self {
            Value::Weight { operator, .. } => *operator,
            _ => None,
        }
    }

    /// Returns what the log may store of a secret value.
    pub(super) fn redacted(&self) -> Self {
        let Value::Resource { spec, descriptor } = self else { return Value::Redacted };
        spec.audited().map_or(Value::Redacted, |spec| Value::Resource { spec, descriptor: *descriptor })
    }

    fn bytes(&self) -> usize {
        let texts = match self {
            Value::Namespace { name, description, health_path, .. } => {
                name.as_str().len() + description.as_str().len() + health_path.as_str().len()
            }
            Value::Node { health_path, metadata, zone, .. } => {
                let metadata = usize::try_from(metadata.bytes()).unwrap_or_default();
                metadata + length(health_path.as_ref()) + length(zone.as_ref())
            }
            Value::Rollout { from, to, reason, .. } => from.as_str().len() + to.as_str().len() + reason.len(),
            Value::Split(split) => {
                let shares = split.shares.iter().map(|(version, _)| version.as_str().len());
                let rules = split
                    .rules
                    .iter()
                    .map(|rule| OVERHEAD_BYTES + rule.value.as_str().len() + rule.version.as_str().len());
                shares.chain(rules).sum()
            }
            Value::Config { value, description, .. } => value.json().len() + description.as_str().len(),
            Value::Resource { spec, .. } => spec.json().len(),
            Value::Text(text) => text.len(),
            Value::Weight { .. } => 0,
            Value::Redacted | Value::Omitted => return 0,
        };
        OVERHEAD_BYTES + texts
    }
}

impl Subject {
    /// Compares two values. The weight that a service registers is only context for an operator's weight.
    pub(crate) fn is_same(&self, one: Option<&Value>, other: Option<&Value>) -> bool {
        match self {
            Subject::Weight(..) => {
                one.and_then(Value::operator_weight) == other.and_then(Value::operator_weight)
            }
            _ => one == other,
        }
    }

    /// Returns the kind of object, as clients see it.
    pub fn kind(&self) -> &str {
        match self {
            Subject::Namespace => "namespace",
            Subject::Node(..) => "node",
            Subject::Weight(..) => "weight",
            Subject::Rollout => "rollout",
            Subject::Split => "split",
            Subject::Config(_) => "config",
            Subject::Resource(kind, _) => kind.as_str(),
            Subject::Event { kind, .. } => kind,
        }
    }

    /// Returns `None` if the namespace or the cluster has only one object of this kind.
    pub fn name(&self) -> Option<String> {
        match self {
            Subject::Namespace | Subject::Rollout | Subject::Split => None,
            Subject::Node(host, port) | Subject::Weight(host, port) => Some(host.authority(*port)),
            Subject::Config(key) => Some(key.to_string()),
            Subject::Resource(_, name) => name.as_ref().map(ToString::to_string),
            Subject::Event { name, .. } => (!name.is_empty()).then(|| name.clone()),
        }
    }
}

/// A change of one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    pub target: Target,
    /// The name that the namespace had at the time.
    pub ns: Option<NamespaceName>,
    /// `None` if the object was created.
    pub before: Option<Value>,
    /// `None` if the object was deleted.
    pub after: Option<Value>,
}

impl Delta {
    /// Returns the descriptor of a resource whose values are stored.
    pub fn descriptor(&self) -> Option<Descriptor> {
        match self.any_value()? {
            Value::Resource { descriptor, .. } => Some(*descriptor),
            _ => None,
        }
    }

    /// Returns the write that reverts an undoable change of the configuration; `None` for another subject.
    pub fn config_undo(&self) -> Option<ConfigWrite> {
        let Subject::Config(key) = &self.target.subject else { return None };
        Some(match &self.before {
            Some(Value::Config { value, description, is_secret }) => {
                ConfigWrite::put(key, value, Some(description)).marked(Some(*is_secret))
            }
            _ => ConfigWrite::delete(key),
        })
    }

    /// Returns true for tokens and keys.
    pub fn is_secret(&self) -> bool {
        matches!(&self.target.subject, Subject::Config(key) if key.as_str() == API_TOKENS)
            || self.descriptor().is_some_and(|descriptor| descriptor.visibility.is_secret())
            || self.any_value() == Some(&Value::Redacted)
    }

    /// Returns whether a namespace with one of these names may have been renamed or deleted.
    pub(super) fn frees_any(&self, names: &BTreeSet<NamespaceName>) -> bool {
        match &self.before {
            Some(Value::Namespace { name, .. }) => {
                names.contains(name) && (self.after.is_none() || self.ns.as_ref() != Some(name))
            }
            Some(Value::Omitted) => self.target.subject == Subject::Namespace && !names.is_empty(),
            _ => false,
        }
    }

    pub(super) fn is_undoable(&self) -> bool {
        match self.any_value() {
            Some(Value::Weight { .. } | Value::Split(_) | Value::Config { .. }) => true,
            // Other kinds have dedicated endpoints, whose checks an undo would bypass.
            Some(Value::Resource { descriptor, .. }) => descriptor.visibility.is_public(),
            _ => false,
        }
    }

    pub(super) fn any_value(&self) -> Option<&Value> {
        self.after.as_ref().or(self.before.as_ref())
    }

    pub(super) fn replace_values(&mut self, replacement: fn(&Value) -> Value) {
        for value in self.before.iter_mut().chain(&mut self.after) {
            *value = replacement(value);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let subject = &self.target.subject;
        let values: usize = self.before.iter().chain(&self.after).map(Value::bytes).sum();
        OVERHEAD_BYTES + length(self.ns.as_ref()) + subject.kind().len() + length(subject.name()) + values
    }
}

/// Something that an operator did to the cluster outside of the replicated state, such as removing a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEvent {
    pub kind: String,
    /// Empty if there is only one object of the kind.
    pub name: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

impl From<AuditEvent> for Delta {
    fn from(AuditEvent { kind, name, before, after }: AuditEvent) -> Self {
        let target = Target { ns_id: None, subject: Subject::Event { kind, name } };
        Self { target, ns: None, before: before.map(Value::Text), after: after.map(Value::Text) }
    }
}

pub(super) fn length(text: Option<impl AsRef<str>>) -> usize {
    text.map_or(0, |text| text.as_ref().len())
}
