//! Parses the commands of a scenario file: `@TIME COMMAND ARGUMENT…`. Positional arguments come first, then
//! `name=value`. The value `null` stands for a given `None`. The word `admin` makes an admin the actor.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::str::FromStr;

use kenger_state::{
    AddressClaim, ClientActor, Command, ConfigWrite, Declared, NamespaceKey, NodeEpoch, NodePatch, NodeSpec,
    Proposal, RolloutAction, RolloutReason, Schema, SeenRollout,
};
use kenger_types::api::NodeAddress;
use kenger_types::config::{ConfigValue, ValueType};
use kenger_types::resource::Quota;
use kenger_types::rollout::{Replacement, RolloutSettings, RolloutState};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::{ConfigId, Metadata, NamespaceId, NodeId, Revision, Share, Shares};

struct Arguments<'a> {
    line: &'a str,
    positional: Vec<&'a str>,
    named: BTreeMap<&'a str, &'a str>,
}

impl<'a> Arguments<'a> {
    fn position(&self, index: usize) -> &'a str {
        self.positional.get(index).unwrap_or_else(|| panic!("{:?} lacks an argument", self.line))
    }

    /// Returns `None` if the argument is absent.
    fn named<T: FromStr<Err: Debug>>(&mut self, name: &str) -> Option<T> {
        self.named.remove(name).map(parsed)
    }

    /// Returns `None` if the argument is absent, and `Some(None)` for `null`.
    fn nullable<T: FromStr<Err: Debug>>(&mut self, name: &str) -> Option<Option<T>> {
        self.named.remove(name).map(|text| (text != "null").then(|| parsed(text)))
    }

    fn metadata(&mut self) -> Option<Metadata> {
        let text = self.named.remove("meta")?;
        let pairs: BTreeMap<_, _> = text.split(',').filter(|pair| !pair.is_empty()).map(pair).collect();
        Some(pairs.try_into().unwrap())
    }

    /// Reads `shares=v1:95,v2:5`.
    fn shares(&mut self) -> Shares {
        let text = self.named.remove("shares").expect("set-split needs shares=");
        let shares = text.split(',').map(pair).map(|(version, share)| (parsed(&version), parsed(&share)));
        shares.collect::<BTreeMap<_, _>>().try_into().unwrap()
    }

    /// Reads `web v2 from=v1 with=orders:v7`.
    fn replacements(&mut self) -> Vec<Replacement> {
        let first = Replacement {
            ns: parsed(self.position(0)),
            to: parsed(self.position(1)),
            from: self.named("from"),
        };
        let others = self.named.remove("with").unwrap_or_default();
        let others = others.split(',').filter(|other| !other.is_empty()).map(pair);
        let others = others.map(|(ns, to)| Replacement { ns: parsed(&ns), to: parsed(&to), from: None });
        std::iter::once(first).chain(others).collect()
    }

    /// Reads `int=5`: the name is the type, and the value is text.
    fn config_value(&mut self) -> ConfigValue {
        let types = [ValueType::Str, ValueType::Int, ValueType::Float, ValueType::Bool];
        let given = types.into_iter().find_map(|it| Some((it, self.named.remove(&*it.to_string())?)));
        let (value_type, text) = given.expect("a value is TYPE=TEXT");
        ConfigValue::new(value_type, &text.into()).unwrap()
    }

    fn epochs(&mut self, name: &str) -> Vec<NodeEpoch> {
        let text = self.named.remove(name).unwrap_or_default();
        text.split(',')
            .filter(|node| !node.is_empty())
            .map(|node| {
                let (id, epoch) = node.split_once('@').expect("a node in an expiry is ID@EPOCH");
                NodeEpoch { id: parsed(id), epoch: parsed(epoch) }
            })
            .collect()
    }
}

fn parsed<T: FromStr<Err: Debug>>(text: &str) -> T {
    text.parse().unwrap_or_else(|error| panic!("{text:?}: {error:?}"))
}

fn pair(text: &str) -> (String, String) {
    let (key, value) = text.split_once(':').expect("a pair of metadata is KEY:VALUE");
    (key.to_owned(), value.to_owned())
}

fn address(text: &str) -> NodeAddress {
    let (ns, rest) = text.split_once('/').expect("a node is NAMESPACE/HOST:PORT");
    let (host, port) = rest.rsplit_once(':').expect("a node is NAMESPACE/HOST:PORT");
    let host = host.trim_start_matches('[').trim_end_matches(']');
    NodeAddress { ns: parsed(ns), host: parsed(host), port: parsed(port) }
}

fn node_id(text: &str) -> NodeId {
    parsed(text.strip_prefix('#').expect("a node id is #N"))
}

fn config_id(text: &str) -> ConfigId {
    parsed(text.strip_prefix('#').expect("the id of a configuration entry is #N"))
}

fn namespace_key(text: &str) -> NamespaceKey {
    match text.strip_prefix('#') {
        Some(id) => NamespaceKey::Id(NamespaceId(parsed(id))),
        None => NamespaceKey::Name(parsed(text)),
    }
}

/// Parses one command. Panics at a mistake in the file.
pub(crate) fn proposal(line: &str) -> Proposal {
    let mut words = line.split_whitespace();
    let time = words.next().and_then(|word| word.strip_prefix('@')).expect("a command begins with @TIME");
    let name = words.next().expect("a command has a name");
    let (named, positional) = words.partition::<Vec<_>, _>(|word| word.contains('='));
    let named = named.into_iter().filter_map(|word| word.split_once('=')).collect();
    let mut arguments = Arguments { line, positional, named };
    let command = command(name, &mut arguments);
    assert!(arguments.named.is_empty(), "{line:?} has unknown arguments: {:?}", arguments.named.keys());
    let proposal = Proposal::new(parsed(time), command);
    match arguments.positional.contains(&"admin") {
        true => proposal.by(ClientActor { is_admin: true, ..ClientActor::default() }.into()),
        false => proposal,
    }
}

fn declared(from: &mut Arguments<'_>) -> Declared {
    Declared {
        is_not_serving: from.positional.contains(&"not-serving"),
        opaque: from.named::<String>("opaque").map(Into::into),
    }
}

fn command(name: &str, from: &mut Arguments<'_>) -> Command {
    let if_revision: Option<Revision> = from.named("if");
    match name {
        "add-namespace" => Command::AddNamespace {
            name: parsed(from.position(0)),
            description: from.named("description").unwrap_or_default(),
            health_path: from.named("health").unwrap_or_default(),
        },
        "update-namespace" => Command::UpdateNamespace {
            key: namespace_key(from.position(0)),
            new_name: from.named("name"),
            description: from.named("description"),
            health_path: from.named("health"),
            if_revision,
        },
        "delete-namespace" => Command::DeleteNamespace { key: namespace_key(from.position(0)), if_revision },
        "register" => Command::Register {
            key: address(from.position(0)),
            node: NodeSpec {
                weight: from.named("weight").unwrap_or_default(),
                health_path: from.named("health"),
                metadata: from.metadata().unwrap_or_default(),
                ttl_seconds: from.named("ttl"),
                zone: from.named("zone"),
                is_static: from.positional.contains(&"static"),
                declared: declared(from),
                claim: match from.positional.contains(&"scoped") {
                    true => AddressClaim::Remote,
                    false => AddressClaim::Trusted,
                },
            },
            create_namespace: !from.positional.contains(&"no-create"),
            if_revision,
        },
        "deregister" => Command::Deregister { key: address(from.position(0)), if_revision },
        "set-weight" => Command::SetWeight {
            key: address(from.position(0)),
            weight: from.nullable("weight").expect("set-weight needs weight="),
            if_revision,
        },
        "update-node" => Command::UpdateNode {
            id: node_id(from.position(0)),
            patch: NodePatch {
                weight: from.nullable("weight"),
                health_path: from.nullable("health"),
                metadata: from.metadata(),
                ttl_seconds: from.nullable("ttl"),
            },
            if_revision,
        },
        "delete-node" => Command::DeleteNode { id: node_id(from.position(0)), if_revision },
        "displace" => Command::Displace { id: node_id(from.position(0)), if_revision: if_revision.unwrap() },
        "expire" => Command::Expire { offline: from.epochs("offline"), delete: from.epochs("delete") },
        "mark-health" => Command::MarkHealth {
            unhealthy: from.epochs("unhealthy"),
            healthy: from.positional.iter().map(|id| node_id(id)).collect(),
        },
        "upgrade" => Command::Upgrade {
            schema: from.named("schema").and_then(Schema::from_number).unwrap_or(Schema::NEWEST),
        },
        "drain" => Command::Drain {
            key: address(from.position(0)),
            is_draining: !from.positional.contains(&"off"),
            if_revision,
        },
        "declare" => {
            Command::Declare { key: address(from.position(0)), declared: declared(from), if_revision }
        }
        "add-config" => Command::AddConfig {
            key: parsed(from.position(0)),
            value: from.config_value(),
            description: from.named("description").unwrap_or_default(),
            is_secret: from.named("secret").unwrap_or(false),
        },
        "update-config" => Command::UpdateConfig {
            id: config_id(from.position(0)),
            value: from.config_value(),
            description: from.named("description"),
            is_secret: from.named("secret"),
            if_revision,
        },
        "delete-config" => Command::DeleteConfig { id: config_id(from.position(0)), if_revision },
        "write-config" => {
            Command::WriteConfig { writes: from.positional.iter().map(|text| config_write(text)).collect() }
        }
        "write-resources" => write_resources(from),
        "checkpoint" => Command::Checkpoint,
        "replace-cluster" => Command::ReplaceCluster { cluster_id: parsed(from.position(0)) },
        "return" => Command::Return { nodes: from.positional.iter().map(|id| node_id(id)).collect() },
        _ => release_command(name, from, if_revision),
    }
}

/// Reads `KEY:TEXT` as a put, and `KEY` as a delete. Either may end with `@REVISION`.
fn config_write(text: &str) -> ConfigWrite {
    let (write, revision) =
        text.split_once('@').map_or((text, None), |(write, revision)| (write, Some(revision)));
    let write = match write.split_once(':') {
        Some((key, text)) => {
            ConfigWrite::put(&parsed(key), &ConfigValue::new(ValueType::Str, &text.into()).unwrap(), None)
        }
        None => ConfigWrite::delete(&parsed(write)),
    };
    ConfigWrite { if_revision: revision.map(|revision| Revision(parsed(revision))), ..write }
}

fn write_resources(from: &mut Arguments<'_>) -> Command {
    let quota =
        Quota { count: from.named("count").unwrap_or(10), bytes: from.named("bytes").unwrap_or(1_000) };
    Command::WriteResources {
        writes: from.positional.iter().map(|text| crate::resource::write(text, quota)).collect(),
        create_namespaces: from.named("create").unwrap_or(false),
    }
}

fn release_command(name: &str, from: &mut Arguments<'_>, if_revision: Option<Revision>) -> Command {
    match name {
        "set-split" => Command::SetSplit {
            key: namespace_key(from.position(0)),
            shares: from.shares(),
            sticky: from.nullable("sticky"),
            rules: from.named("rule").map(|rule| vec![rule]),
            if_revision,
        },
        "clear-split" => Command::ClearSplit { key: namespace_key(from.position(0)), if_revision },
        "hold-new-versions" => {
            Command::HoldNewVersions { key: namespace_key(from.position(0)), first: from.named("first") }
        }
        "start-rollout" => Command::StartRollout {
            services: from.replacements(),
            steps: from.named("steps").unwrap_or_default(),
            settings: RolloutSettings {
                hold_new: from.positional.contains(&"hold-new"),
                ..RolloutSettings::default()
            },
            by: "ci".to_owned(),
            again: from.positional.contains(&"again"),
            replace: from.positional.contains(&"replace"),
            options: rollout_options(from),
            is_rollback: from.positional.contains(&"rollback"),
            if_revision,
        },
        "steer-rollout" => {
            let rest = Share::default();
            Command::SteerRollout {
                key: namespace_key(from.position(0)),
                seen: from.named::<Revision>("seen").map(|id| SeenRollout {
                    id,
                    step: from.named("step").unwrap_or(0),
                    state: match from.positional.last() {
                        Some(&"blocked") => RolloutState::Blocked,
                        Some(&"waiting") => RolloutState::Waiting,
                        _ => RolloutState::Running,
                    },
                }),
                action: match from.position(1) {
                    "run" => RolloutAction::Run,
                    "advance" => RolloutAction::Advance { rest: from.named("rest").unwrap_or(rest) },
                    "last" => RolloutAction::AdvanceToLast { rest },
                    "block" => RolloutAction::Block,
                    "pause" => RolloutAction::Pause,
                    "roll-back" => RolloutAction::RollBack,
                    _ => RolloutAction::Abort,
                },
                reason: from.named::<String>("reason").map(text_only).unwrap_or_default(),
                evidence: Vec::new(),
            }
        }
        _ => panic!("there is no command {name:?}"),
    }
}

/// Returns a reason as a leader proposes it before schema V5.
pub(crate) fn text_only(text: impl std::fmt::Display) -> RolloutReason {
    RolloutReason::new(kenger_types::reason::verbatim(text), Schema::V4)
}

fn rollout_options(from: &mut Arguments<'_>) -> RolloutOptions {
    let mut options = RolloutOptions::default();
    options.checks = from.named("check").into_iter().collect();
    options.allow = from.named("allow").into_iter().collect();
    options
}
