//! Random commands over a few names and addresses, so that many commands concern the same objects.

use std::collections::BTreeMap;
use std::sync::Arc;

use kenger_state::{
    Command, ConfigRecord, ConfigWrite, NamespaceKey, NodeEpoch, NodePatch, NodeSpec, Proposal,
    ResourceWrite, Schema, State,
};
use kenger_types::api::NodeAddress;
use kenger_types::config::{ConfigValue, ValueType};
use kenger_types::resource::{Descriptor, Quota, ResourceKey, Scope, Visibility};
use kenger_types::split::RequestKey;
use kenger_types::{ConfigId, HealthPath, NamespaceId, NodeId, Revision, Shares, TtlSeconds, Weight};
use proptest::prelude::*;

const NAMES: [&str; 4] = ["a", "b", "b.c", "z"];
pub(crate) const RESOURCE_KINDS: [(&str, Scope, Visibility); 3] = [
    ("policy", Scope::Namespace, Visibility::Public),
    ("route", Scope::Cluster, Visibility::Public),
    ("session", Scope::Cluster, Visibility::Internal),
];
pub(crate) const QUOTA: Quota = Quota { count: 3, bytes: 27 };
const HOSTS: [&str; 4] = ["10.0.0.1", "10.0.0.2", "::1", "node-1"];
const HEALTH_PATHS: [&str; 3] = ["/api/status", "/", "/ready"];

/// The random choices for one command. [`proposal`] makes a command of them that fits the state at that time.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    kind: Kind,
    name: usize,
    other_name: usize,
    host: usize,
    port: i64,
    weight: Option<i64>,
    ttl: Option<i64>,
    health_path: Option<usize>,
    version: Option<u8>,
    /// A yes-or-no choice. Its meaning depends on the kind, see [`Resolver`].
    flag: bool,
    condition: RevisionCondition,
    /// Positions in the list of nodes, and whether the command has the node's current epoch. A position beyond the
    /// end picks no node.
    picks: Vec<(usize, bool)>,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    AddNamespace,
    UpdateNamespace,
    RenameNamespace,
    DeleteNamespace,
    Register,
    Deregister,
    SetWeight,
    UpdateNode,
    DeleteNode,
    Expire,
    Return,
    Drain,
    AddConfig,
    UpdateConfig,
    DeleteConfig,
    WriteConfig,
    SetSplit,
    ClearSplit,
    WriteResources,
}

/// The command's `if_revision` compared with the object's `mod_revision`.
#[derive(Debug, Clone, Copy)]
enum RevisionCondition {
    None,
    Equal,
    MustNotExist,
    Different,
}

impl Step {
    /// Registers a node at an address that no random step uses.
    pub(crate) fn register_elsewhere() -> Self {
        Step {
            kind: Kind::Register,
            name: 0,
            other_name: 0,
            host: 0,
            port: 9999,
            weight: None,
            ttl: None,
            health_path: None,
            version: None,
            flag: true,
            condition: RevisionCondition::None,
            picks: Vec::new(),
        }
    }
}

pub(crate) fn step() -> impl Strategy<Value = Step> {
    let kind = prop_oneof![
        2 => Just(Kind::AddNamespace),
        2 => Just(Kind::UpdateNamespace),
        2 => Just(Kind::RenameNamespace),
        1 => Just(Kind::DeleteNamespace),
        12 => Just(Kind::Register),
        3 => Just(Kind::Deregister),
        4 => Just(Kind::SetWeight),
        4 => Just(Kind::UpdateNode),
        2 => Just(Kind::DeleteNode),
        5 => Just(Kind::Expire),
        4 => Just(Kind::Return),
        2 => Just(Kind::Drain),
        2 => Just(Kind::AddConfig),
        2 => Just(Kind::UpdateConfig),
        1 => Just(Kind::DeleteConfig),
        2 => Just(Kind::WriteConfig),
        3 => Just(Kind::SetSplit),
        1 => Just(Kind::ClearSplit),
        8 => Just(Kind::WriteResources),
    ];
    let condition = prop_oneof![
        6 => Just(RevisionCondition::None),
        2 => Just(RevisionCondition::Equal),
        1 => Just(RevisionCondition::MustNotExist),
        1 => Just(RevisionCondition::Different),
    ];
    let place = (0..NAMES.len(), 0..NAMES.len(), 0..HOSTS.len(), 80_i64..82);
    let declared = (
        proptest::option::of(0_i64..3),
        proptest::option::of(1_i64..3),
        proptest::option::of(0..HEALTH_PATHS.len()),
        proptest::option::of(0_u8..3),
    );
    let picks = proptest::collection::vec((0_usize..12, proptest::bool::weighted(0.8)), 0..5);
    (kind, place, declared, any::<bool>(), condition, picks).prop_map(
        |(
            kind,
            (name, other_name, host, port),
            (weight, ttl, health_path, version),
            flag,
            condition,
            picks,
        )| {
            Step {
                kind,
                name,
                other_name,
                host,
                port,
                weight,
                ttl,
                health_path,
                version,
                flag,
                condition,
                picks,
            }
        },
    )
}

/// Makes a command for this state.
pub(crate) fn proposal(state: &State, step: &Step, at_ms: u64) -> Proposal {
    Proposal::new(at_ms, Resolver { state, step }.command())
}

struct Resolver<'a> {
    state: &'a State,
    step: &'a Step,
}

impl Resolver<'_> {
    fn command(&self) -> Command {
        match self.step.kind {
            Kind::AddNamespace
            | Kind::UpdateNamespace
            | Kind::RenameNamespace
            | Kind::DeleteNamespace
            | Kind::SetSplit
            | Kind::ClearSplit => self.namespace_command(),
            Kind::AddConfig | Kind::UpdateConfig | Kind::DeleteConfig | Kind::WriteConfig => {
                self.config_command()
            }
            Kind::WriteResources => self.resource_command(),
            _ => self.node_command(),
        }
    }

    fn namespace_command(&self) -> Command {
        let (step, key, if_revision) = (self.step, self.namespace_key(), self.namespace_revision());
        let health_path = self.health_path();
        match step.kind {
            Kind::AddNamespace => Command::AddNamespace {
                name: NAMES[step.name].parse().unwrap(),
                description: "a description".parse().unwrap(),
                health_path: health_path.unwrap_or_default(),
            },
            Kind::DeleteNamespace => Command::DeleteNamespace { key, if_revision },
            Kind::SetSplit if self.state.schema() >= Schema::V3 => Command::SetSplit {
                key,
                shares: self.shares(),
                sticky: step.weight.map(|weight| (weight > 0).then_some(RequestKey::Address)),
                rules: None,
                if_revision,
            },
            Kind::ClearSplit if self.state.schema() >= Schema::V3 => Command::ClearSplit { key, if_revision },
            _ => Command::UpdateNamespace {
                key,
                new_name: matches!(step.kind, Kind::RenameNamespace)
                    .then(|| NAMES[step.other_name].parse().unwrap()),
                description: step.flag.then(|| "another description".parse().unwrap()),
                health_path,
                if_revision,
            },
        }
    }

    fn config_command(&self) -> Command {
        let (step, known) = (self.step, self.config());
        let id = known.map_or(ConfigId(1), |record| record.id);
        let if_revision = self.revision(known.map(|record| record.mod_revision));
        match step.kind {
            // Is not proposed before the upgrade.
            _ if self.state.schema() < Schema::V2 => Command::Return { nodes: Vec::new() },
            Kind::AddConfig => Command::AddConfig {
                key: NAMES[step.name].parse().unwrap(),
                value: self.config_value(),
                description: "a description".parse().unwrap(),
                is_secret: step.flag && self.state.schema() >= Schema::V10,
            },
            Kind::DeleteConfig => Command::DeleteConfig { id, if_revision },
            Kind::WriteConfig if self.state.schema() >= Schema::V9 => {
                let other = ConfigWrite::delete(&NAMES[(step.name + 1) % NAMES.len()].parse().unwrap());
                let own = ConfigWrite::put(&NAMES[step.name].parse().unwrap(), &self.config_value(), None);
                let value = own.value.clone().filter(|_| step.flag);
                Command::WriteConfig {
                    writes: vec![ConfigWrite { value, ..other }, ConfigWrite { if_revision, ..own }],
                }
            }
            _ => Command::UpdateConfig {
                id,
                value: self.config_value(),
                description: step.flag.then(|| "another description".parse().unwrap()),
                if_revision,
                is_secret: None,
            },
        }
    }

    /// Each pick chooses a kind and a name, and whether to put or delete.
    fn resource_command(&self) -> Command {
        let writes = self.step.picks.iter().map(|&(index, is_put)| {
            let (kind, scope, visibility) = RESOURCE_KINDS[index / NAMES.len()];
            let key = ResourceKey {
                kind: kind.parse().unwrap(),
                name: NAMES[index % NAMES.len()].parse().unwrap(),
            };
            ResourceWrite {
                descriptor: Descriptor::new(scope, visibility, QUOTA),
                spec: is_put.then(|| serde_json::json!({"v": self.step.version}).try_into().unwrap()),
                if_revision: self
                    .revision(self.state.resource_record(&key).map(|record| record.mod_revision)),
                key,
            }
        });
        Command::WriteResources { writes: writes.collect(), create_namespaces: self.step.flag }
    }

    fn node_command(&self) -> Command {
        let (step, key, if_revision) = (self.step, self.address(), self.node_revision());
        let health_path = self.health_path();
        let weight = step.weight.map(|weight| Weight::try_from(weight).unwrap());
        let ttl_seconds = step.ttl.map(|ttl| TtlSeconds::try_from(ttl).unwrap());
        let picked = self.picked();
        let id = picked.first().map_or(NodeId(1), |node| node.id);
        match step.kind {
            Kind::Register => Command::Register {
                key,
                node: NodeSpec {
                    weight: weight.unwrap_or_default(),
                    health_path,
                    metadata: self.metadata(),
                    ttl_seconds,
                    ..NodeSpec::default()
                },
                create_namespace: step.flag,
                if_revision,
            },
            Kind::Deregister => Command::Deregister { key, if_revision },
            Kind::SetWeight => Command::SetWeight { key, weight, if_revision },
            Kind::UpdateNode => Command::UpdateNode {
                id,
                patch: NodePatch {
                    weight: step.flag.then_some(weight),
                    health_path: step.health_path.is_some().then_some(health_path),
                    metadata: step.version.is_some().then(|| self.metadata()),
                    ttl_seconds: (!step.flag).then_some(ttl_seconds),
                },
                if_revision: None,
            },
            Kind::DeleteNode => Command::DeleteNode { id: self.departed().unwrap_or(id), if_revision: None },
            Kind::Expire => {
                let (offline, delete) = picked.split_at(picked.len() / 2);
                Command::Expire { offline: offline.to_vec(), delete: delete.to_vec() }
            }
            Kind::Drain if self.state.schema() >= Schema::V2 => {
                Command::Drain { key, is_draining: step.flag, if_revision }
            }
            _ => Command::Return { nodes: picked.into_iter().map(|node| node.id).collect() },
        }
    }

    fn health_path(&self) -> Option<HealthPath> {
        self.step.health_path.map(|index| HEALTH_PATHS[index].parse().unwrap())
    }

    /// Returns a split between one of the versions and all others.
    fn shares(&self) -> Shares {
        let (version, share) = (format!("v{}", self.step.version.unwrap_or(0)), self.step.port - 80);
        let shares = BTreeMap::from([(version, 5 * share), ("*".to_owned(), 100 - 5 * share)]);
        serde_json::from_value(serde_json::to_value(shares).unwrap()).unwrap()
    }

    fn config(&self) -> Option<&Arc<ConfigRecord>> {
        self.state.config_entry(NAMES[self.step.name])
    }

    fn config_value(&self) -> ConfigValue {
        ConfigValue::new(ValueType::Json, &self.step.version.into()).unwrap()
    }

    fn address(&self) -> NodeAddress {
        NodeAddress {
            ns: NAMES[self.step.name].parse().unwrap(),
            host: HOSTS[self.step.host].parse().unwrap(),
            port: self.step.port.try_into().unwrap(),
        }
    }

    /// Returns the departed node at the step's address, for half of the steps.
    fn departed(&self) -> Option<NodeId> {
        let NodeAddress { ns, host, port } = self.address();
        self.state.departed_node(&ns, &host, port).filter(|_| self.step.flag).map(|node| node.id)
    }

    fn metadata(&self) -> kenger_types::Metadata {
        let version = self.step.version.map(|version| ("version".to_owned(), format!("v{version}")));
        version.into_iter().collect::<BTreeMap<_, _>>().try_into().unwrap()
    }

    fn namespace_key(&self) -> NamespaceKey {
        if self.step.flag {
            NamespaceKey::Name(NAMES[self.step.name].parse().unwrap())
        } else {
            NamespaceKey::Id(NamespaceId(self.step.name as u64 + 1))
        }
    }

    fn namespace_revision(&self) -> Option<Revision> {
        let namespace = match self.namespace_key() {
            NamespaceKey::Name(name) => self.state.namespace(&name),
            NamespaceKey::Id(id) => self.state.namespace_by_id(id),
        };
        self.revision(namespace.map(|namespace| namespace.mod_revision))
    }

    fn node_revision(&self) -> Option<Revision> {
        let NodeAddress { ns, host, port } = self.address();
        let departed = || self.state.departed_node(&ns, &host, port);
        let is_registration = matches!(self.step.kind, Kind::Register);
        let node = self.state.node(&ns, &host, port).or_else(|| departed().filter(|_| !is_registration));
        self.revision(node.map(|node| node.mod_revision))
    }

    fn revision(&self, current: Option<Revision>) -> Option<Revision> {
        match self.step.condition {
            RevisionCondition::None => None,
            RevisionCondition::Equal => Some(current.unwrap_or_default()),
            RevisionCondition::MustNotExist => Some(Revision(0)),
            RevisionCondition::Different => Some(Revision(current.unwrap_or_default().0 + 1)),
        }
    }

    /// Returns the picked nodes, some with an older epoch.
    fn picked(&self) -> Vec<NodeEpoch> {
        let nodes: Vec<_> = self.state.nodes().collect();
        let picked = self.step.picks.iter().filter_map(|(index, is_current)| {
            let node = nodes.get(*index)?;
            Some(NodeEpoch { id: node.id, epoch: if *is_current { node.epoch } else { node.epoch - 1 } })
        });
        picked.collect()
    }
}
