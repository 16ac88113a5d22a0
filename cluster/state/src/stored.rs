//! Serializes and deserializes a [`State`].
//!
//! A state is written in the format of its own schema. The format of [`Schema::V1`] has the namespaces with their
//! nodes. The format of [`Schema::V2`] is the same, followed by the temporary records and the configuration. Later schemas add
//! fields to records, and [`Schema::V4`] appends the outbox, the resources and the audit log.
//! Everything is ordered by its keys, so equal states give equal bytes. Indexes and counts are not stored.
//!
//! Reading refuses inconsistent data, because a snapshot comes from a disk or from another member.

use std::collections::HashSet;
use std::sync::Arc;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::{
    ClusterId, ConfigId, HealthPath, Host, Metadata, NamespaceId, NamespaceName, NodeId, NodeStatus, Port,
    Revision, TtlSeconds, Weight, Zone,
};
use serde::de::Error as _;
use serde::ser::{SerializeSeq, SerializeStruct};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::audit::AuditLog;
use crate::outbox::Outbox;
use crate::record::{AddressClaim, ConfigRecord, Declared, NamespaceRecord, NodeRecord};
use crate::schema::Schema;
use crate::since;
use crate::state::{Departed, Resources, State, StateAge};

impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        since::needs(self.schema);
        match self.schema {
            Schema::V1 => Registered(self).serialize(serializer),
            Schema::V2
            | Schema::V3
            | Schema::V4
            | Schema::V5
            | Schema::V6
            | Schema::V7
            | Schema::V8
            | Schema::V9
            | Schema::V10 => {
                let mut fields = serializer.serialize_struct("StoredStateV2", 11)?;
                fields.serialize_field("registered", &Registered(self))?;
                fields.serialize_field("age_ms", &self.age.ms)?;
                fields.serialize_field("age_moved_at_ms", &self.age.moved_at_ms)?;
                fields.serialize_field("departed", &DepartedNodes(self))?;
                fields.serialize_field("deleted_namespaces", &DeletedNamespaces(self))?;
                fields.serialize_field("replaces", &self.replaces)?;
                fields.serialize_field("next_config_id", &self.config.next_id)?;
                fields.serialize_field("config", &Config(self))?;
                if self.schema >= Schema::V4 {
                    fields.serialize_field("outbox", &self.outbox)?;
                    fields.serialize_field("resources", &self.resources)?;
                    fields.serialize_field("audit", &self.audit)?;
                }
                fields.end()
            }
        }
    }
}

/// The format of [`Schema::V1`].
struct Registered<'a>(&'a State);

impl Serialize for Registered<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let state = self.0;
        let mut fields = serializer.serialize_struct("StoredStateV1", 5)?;
        fields.serialize_field("revision", &state.revision)?;
        fields.serialize_field("next_namespace_id", &state.next_namespace_id)?;
        fields.serialize_field("next_node_id", &state.next_node_id)?;
        fields.serialize_field("next_epoch", &state.next_epoch)?;
        fields.serialize_field("namespaces", &Namespaces(state))?;
        fields.end()
    }
}

/// Serializes one namespace after the other, so that the state is never copied as a whole.
struct Namespaces<'a>(&'a State);

impl Serialize for Namespaces<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let state = self.0;
        let mut namespaces = serializer.serialize_seq(usize::try_from(state.namespace_count()).ok())?;
        for namespace in state.namespaces() {
            namespaces.serialize_element(&NamespaceWithNodes { state, namespace })?;
        }
        namespaces.end()
    }
}

struct NamespaceWithNodes<'a> {
    state: &'a State,
    namespace: &'a NamespaceRecord,
}

impl Serialize for NamespaceWithNodes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("StoredNamespace", 2)?;
        fields.serialize_field("namespace", self.namespace)?;
        fields.serialize_field("nodes", &Nodes { state: self.state, ns_id: self.namespace.id })?;
        fields.end()
    }
}

struct Nodes<'a> {
    state: &'a State,
    ns_id: NamespaceId,
}

impl Serialize for Nodes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (count, _) = self.state.counts(self.ns_id);
        let mut nodes = serializer.serialize_seq(usize::try_from(count).ok())?;
        for node in self.state.nodes_of(self.ns_id) {
            nodes.serialize_element(&StoredNode::new(node))?;
        }
        nodes.end()
    }
}

struct DepartedNodes<'a>(&'a State);

impl Serialize for DepartedNodes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.departed.iter().map(|departed| StoredDeparted {
            ns_id: departed.node.ns_id,
            node: StoredNode::new(&departed.node),
            has_expired: departed.has_expired,
            left_at_ms: departed.left_at_ms,
        }))
    }
}

struct DeletedNamespaces<'a>(&'a State);

impl Serialize for DeletedNamespaces<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.deleted_namespaces.iter())
    }
}

struct Config<'a>(&'a State);

impl Serialize for Config<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.config.iter())
    }
}

#[derive(Deserialize)]
struct StoredStateV1 {
    revision: Revision,
    next_namespace_id: NamespaceId,
    next_node_id: NodeId,
    next_epoch: u64,
    namespaces: Vec<StoredNamespace>,
}

#[derive(Deserialize)]
struct StoredNamespace {
    namespace: NamespaceRecord,
    nodes: Vec<StoredNode>,
}

#[derive(Deserialize)]
struct StoredStateV2 {
    registered: StoredStateV1,
    age_ms: u64,
    age_moved_at_ms: u64,
    departed: Vec<StoredDeparted>,
    /// Each name with the state's age at that time.
    deleted_namespaces: Vec<(NamespaceName, u64)>,
    replaces: Vec<ClusterId>,
    next_config_id: ConfigId,
    config: Vec<ConfigRecord>,
    #[serde(default, with = "since::v4")]
    outbox: Arc<Outbox>,
    #[serde(default, with = "since::v4")]
    resources: Resources,
    #[serde(default, with = "since::v4")]
    audit: AuditLog,
}

#[derive(Serialize, Deserialize)]
struct StoredDeparted {
    ns_id: NamespaceId,
    node: StoredNode,
    has_expired: bool,
    left_at_ms: u64,
}

/// Declares the stored form of a node and its conversions from one list of fields. They are the fields of a
/// [`NodeRecord`] without its namespace, which is stored once for all nodes.
macro_rules! stored_node {
    ($($(#[$attribute:meta])* $field:ident: $type:ty,)+) => {
        #[derive(Serialize, Deserialize)]
        struct StoredNode {
            $($(#[$attribute])* $field: $type,)+
        }

        impl StoredNode {
            fn of(node: &NodeRecord) -> Self {
                Self { $($field: node.$field.clone(),)+ }
            }

            fn into_record(self, namespace: &NamespaceRecord) -> NodeRecord {
                NodeRecord { ns_id: namespace.id, ns: namespace.name.clone(), $($field: self.$field,)+ }
            }
        }
    };
}

stored_node! {
    id: NodeId,
    host: Host,
    port: Port,
    registered_weight: Weight,
    weight_override: Option<Weight>,
    health_path: Option<HealthPath>,
    status: NodeStatus,
    metadata: Metadata,
    ttl_seconds: Option<TtlSeconds>,
    #[serde(with = "since::v2")]
    zone: Option<Zone>,
    #[serde(with = "since::v2")]
    is_draining: bool,
    #[serde(with = "since::v4")]
    is_static: bool,
    #[serde(with = "since::v4")]
    declared: Declared,
    #[serde(with = "since::v5")]
    claim: AddressClaim,
    #[serde(with = "since::v10")]
    is_unhealthy: bool,
    epoch: u64,
    heard_at_ms: u64,
    created_at_ms: u64,
    updated_at_ms: u64,
    mod_revision: Revision,
}

impl StoredNode {
    fn new(node: &NodeRecord) -> Self {
        let mut stored = Self::of(node);
        if mutant::is(Mutant::SnapshotWithoutOverrides) {
            stored.weight_override = None;
        }
        if mutant::is(Mutant::SnapshotWithoutTtls) {
            stored.ttl_seconds = None;
        }
        stored
    }
}

impl<'de> Deserialize<'de> for State {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut reader = Reader::default();
        let read = match since::current_schema() {
            Schema::V1 => reader.read_v1(StoredStateV1::deserialize(deserializer)?),
            schema @ (Schema::V2
            | Schema::V3
            | Schema::V4
            | Schema::V5
            | Schema::V6
            | Schema::V7
            | Schema::V8
            | Schema::V9
            | Schema::V10) => reader.read_v2(schema, StoredStateV2::deserialize(deserializer)?),
        };
        read.map_err(D::Error::custom)?;
        Ok(reader.state)
    }
}

/// Builds a state from its stored form, and refuses a state that no sequence of commands could have produced.
#[derive(Default)]
struct Reader {
    state: State,
    epochs: HashSet<u64>,
}

impl Reader {
    fn read_v1(&mut self, stored: StoredStateV1) -> Result<(), String> {
        self.state.revision = stored.revision;
        self.state.next_namespace_id = stored.next_namespace_id;
        self.state.next_node_id = stored.next_node_id;
        self.state.next_epoch = stored.next_epoch;
        for stored in stored.namespaces {
            let namespace = Arc::new(stored.namespace);
            self.add_namespace(&namespace)?;
            for node in stored.nodes {
                self.add_node(node.into_record(&namespace))?;
            }
        }
        Ok(())
    }

    fn read_v2(&mut self, schema: Schema, stored: StoredStateV2) -> Result<(), String> {
        self.read_v1(stored.registered)?;
        self.state.schema = schema;
        self.state.age = StateAge { ms: stored.age_ms, moved_at_ms: stored.age_moved_at_ms };
        self.state.replaces = stored.replaces;
        self.state.outbox = stored.outbox;
        self.state.audit = stored.audit;
        for departed in stored.departed {
            self.add_departed(departed)?;
        }
        for (name, age_ms) in stored.deleted_namespaces {
            if self.state.namespace(&name).is_some() {
                return Err(format!("namespace {name} exists and is listed as deleted"));
            }
            self.state.deleted_namespaces.put(name, age_ms);
        }
        self.state.config.next_id = stored.next_config_id;
        for record in stored.config {
            self.add_config(record)?;
        }
        self.add_resources(stored.resources)
    }

    fn add_resources(&mut self, resources: Resources) -> Result<(), String> {
        for record in resources.iter() {
            let key = &record.key;
            if record.ns.as_ref().is_some_and(|ns| self.state.namespace(ns).is_none()) {
                return Err(format!("{key} belongs to an unknown namespace"));
            }
            if record.descriptor.visibility.has_revision() && record.mod_revision > self.state.revision {
                return Err(format!("{key} is newer than the state"));
            }
        }
        self.state.resources = resources;
        Ok(())
    }

    fn add_namespace(&mut self, namespace: &Arc<NamespaceRecord>) -> Result<(), String> {
        let NamespaceRecord { id, name, mod_revision, .. } = &**namespace;
        let state = &self.state;
        if state.namespace_by_id(*id).is_some() || state.namespace(name).is_some() {
            return Err(format!("namespace {name} (id {id}) occurs twice"));
        }
        if *id >= state.next_namespace_id || *mod_revision > state.revision {
            return Err(format!("namespace {name} (id {id}) is newer than the state"));
        }
        self.state.put_namespace(Arc::clone(namespace));
        Ok(())
    }

    fn add_node(&mut self, node: NodeRecord) -> Result<(), String> {
        self.check_node(&node)?;
        self.state.put_node(node);
        Ok(())
    }

    fn add_departed(&mut self, departed: StoredDeparted) -> Result<(), String> {
        let StoredDeparted { ns_id, node, has_expired, left_at_ms } = departed;
        let namespace = self.state.namespace_by_id(ns_id).cloned();
        let namespace = namespace
            .ok_or_else(|| format!("departed node {} belongs to the unknown namespace {ns_id}", node.id))?;
        let node = node.into_record(&namespace);
        self.check_node(&node)?;
        self.state.departed.put(Departed { node: Arc::new(node), has_expired, left_at_ms });
        Ok(())
    }

    fn add_config(&mut self, record: ConfigRecord) -> Result<(), String> {
        let ConfigRecord { id, key, mod_revision, .. } = &record;
        let (config, revision) = (&mut self.state.config, self.state.revision);
        if config.by_id(*id).is_some() || config.get(key.as_str()).is_some() {
            return Err(format!("configuration entry {key:?} (id {id}) occurs twice"));
        }
        if *id >= config.next_id || *mod_revision > revision {
            return Err(format!("configuration entry {key:?} (id {id}) is newer than the state"));
        }
        config.put(Arc::new(record));
        Ok(())
    }

    /// Checks a node against the nodes that were read before it.
    fn check_node(&mut self, node: &NodeRecord) -> Result<(), String> {
        let state = &self.state;
        let NodeRecord { id, epoch, ns, host, port, .. } = node;
        let (id, epoch) = (*id, *epoch);
        let is_known = state.node_by_id(id).is_some() || state.departed_node_by_id(id).is_some();
        let is_taken =
            state.node(ns, host, *port).is_some() || state.departed_node(ns, host, *port).is_some();
        if is_known || is_taken {
            return Err(format!("node {id} ({}/{}) occurs twice", node.ns, node.host.authority(node.port)));
        }
        if !self.epochs.insert(epoch) {
            return Err(format!("node {id} has the same epoch as another node, {epoch}"));
        }
        if id >= state.next_node_id || epoch >= state.next_epoch || node.mod_revision > state.revision {
            return Err(format!("node {id} is newer than the state"));
        }
        Ok(())
    }
}
