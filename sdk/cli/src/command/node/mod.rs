//! The command `node`.

mod list;

use std::collections::BTreeMap;
use std::time::Duration;

use kenger_sdk::{Client, NodeQuery};
use kenger_types::api::{
    NodeAddress, NodeDelete, NodeDeregister, NodeDrain, NodeRegister, NodeUpdate, NodeWeight,
};
use kenger_types::gateway::Delay;
use kenger_types::text::shell_word;
use kenger_types::{ErrorCode, Invalid, Metadata, NamespaceName, Node, NodeStatus, Revision, Wait, Weight};
use tokio::time::Instant;

use super::change::Change;
use super::{find_namespace, gateway};
use crate::args::{Address, DryRun, NodeCommand, NodeRegisterArgs, NodeUpdateArgs, OrDefault};
use crate::confirm::confirm;
use crate::error::CommandError;
use crate::output::Output;

pub(super) async fn run(client: &Client, command: NodeCommand, output: Output) -> Result<(), CommandError> {
    let change = |dry_run: DryRun| Change::new(client, dry_run, output);
    match command {
        NodeCommand::List(args) => list::run(client, args, output).await,
        NodeCommand::Register(args) => register(client, args, output).await,
        NodeCommand::Deregister { ns, address: Address { host, port }, condition, dry_run } => {
            let body =
                NodeDeregister { if_revision: condition.if_revision, ..NodeDeregister::new(ns, host, port) };
            if let Err(error) = change(dry_run).make(async |client| client.deregister(&body).await).await {
                return Err(explained(client, &body.ns, error).await);
            }
            removed(&NodeAddress { ns: body.ns, host: body.host, port }, "deregistered", output)
        }
        NodeCommand::Weight { ns, address, weight, condition, wait, dry_run } => {
            set_weight(&change(dry_run), ns.clone(), address, weight, condition.if_revision, output).await?;
            gateway::confirm(client, wait, &ns, output).await
        }
        NodeCommand::Drain { ns, address, undo, dry_run } => {
            drain(&change(dry_run), ns, address, !undo, output).await
        }
        NodeCommand::Update(args) => {
            let (ns, wait) = (args.ns.clone(), args.wait);
            update(&change(args.dry_run), args, output).await?;
            gateway::confirm(client, wait, &ns, output).await
        }
        NodeCommand::Delete { ns, address, condition, wait, yes, dry_run } => {
            delete(&change(dry_run), ns.clone(), address, condition.if_revision, yes, output).await?;
            gateway::confirm(client, wait, &ns, output).await
        }
    }
}

async fn register(client: &Client, args: NodeRegisterArgs, output: Output) -> Result<(), CommandError> {
    let Address { host, port } = args.address;
    let body = NodeRegister {
        weight: args.weight,
        health_path: args.health_path,
        metadata: metadata(args.metadata.concat())?,
        ttl_seconds: args.ttl,
        zone: args.zone,
        if_revision: args.condition.if_revision,
        ..NodeRegister::new(args.ns, host, port)
    };
    let node = match args.is_static {
        true => client.register_static(&body).await?,
        false => client.register(&body).await?,
    };
    output.done(&node, || {
        let kept = match node.weight == node.registered_weight {
            true => String::new(),
            false => format!(", set by an operator instead of {}", node.registered_weight),
        };
        let (address, ns) = (node.host.authority(node.port), &node.ns);
        let held = if node.held { "; standby: the split has no share for its version" } else { "" };
        let kind = if node.is_static { "static, " } else { "" };
        format!(
            "{address} registered in {ns:?} ({kind}weight {}{kept}, revision {}){held}",
            node.weight, node.mod_revision
        )
    })
}

async fn set_weight(
    change: &Change<'_>,
    ns: NamespaceName,
    address: Address,
    weight: OrDefault<Weight>,
    if_revision: Option<Revision>,
    output: Output,
) -> Result<(), CommandError> {
    let client = change.client;
    let Address { host, port } = address;
    let body = NodeWeight { if_revision, ..NodeWeight::new(ns, host, port, weight.value()) };
    let node = match change.make(async |client| client.set_weight(&body).await).await {
        Err(error) => return Err(explained(client, &body.ns, error).await),
        Ok(node) => node,
    };
    let share = share(client, &node).await.unwrap_or_default();
    output.done(&node, || {
        let whose = match weight {
            OrDefault::Value(weight) if weight == Weight::ZERO || weight != node.registered_weight => {
                format!("registered {}", node.registered_weight)
            }
            OrDefault::Value(_) | OrDefault::Default => "as registered by its service".to_owned(),
        };
        let (address, ns) = (node.host.authority(node.port), &node.ns);
        let (weight, state) = match node.draining_weight {
            Some(weight) => (weight, ", but is draining; `kengerctl node drain --undo` lets it serve"),
            None => (node.weight, share.as_str()),
        };
        format!("{address} in {ns:?} has weight {weight} ({whose}, revision {}){state}", node.mod_revision)
    })
}

/// Describes what a weight means beside the others, which Nacos and Consul clients register on another scale.
async fn share(client: &Client, node: &Node) -> Option<String> {
    let query = NodeQuery { ns: Some(node.ns.clone()), ..NodeQuery::default() };
    let namespaces = client.namespaces(query.consistency).await.ok()?.data;
    let split = namespaces.into_iter().find(|namespace| namespace.name == node.ns)?.split;
    let group = |node: &Node| split.as_ref()?.shares.position(node.metadata.version().unwrap_or_default());
    let mut peers = client.nodes(&query).await.ok()?.data;
    peers.retain(|peer| peer.status == NodeStatus::Online && !peer.held && group(peer) == group(node));

    let own = peers.iter().find(|peer| peer.id == node.id)?.weight.get();
    let total: f64 = peers.iter().map(|peer| f64::from(peer.weight.get())).sum();
    let percent = 100.0 * f64::from(own) / total.max(1.0);
    let whose = if split.is_some() { "its version's" } else { "the" };
    Some(format!(", and gets {percent:.1}% of {whose} traffic ({own} of {total})"))
}

/// The registry is asked again after this time, so that the user sees what the command waits for.
const DRAIN_STEP: Duration = Duration::from_secs(3);

async fn drain(
    change: &Change<'_>,
    ns: NamespaceName,
    Address { host, port }: Address,
    draining: bool,
    output: Output,
) -> Result<(), CommandError> {
    let client = change.client;
    let limit = client.timeout();
    let deadline = Instant::now() + limit;

    // The remarks come before the wait.
    let body = NodeDrain { draining, ..NodeDrain::new(ns.clone(), host.clone(), port, None) };
    let address = host.authority(port);
    let start = async |client: &Client| client.drain(&body).await;
    let started = match change.send(start).await {
        Err(error) => return Err(explained(client, &ns, error).await),
        Ok(progress) => progress,
    };
    if !draining {
        change.conclude()?;
        return output.done(&started, || format!("{address} in {ns:?} gets requests again"));
    }
    match change.conclude() {
        Err(CommandError::DryRun) if started.last_node => return Err(still_serves(&address, &ns)),
        concluded => concluded?,
    }

    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let wait = Some(Wait::at_most(left.min(DRAIN_STEP)));
        let progress = client.drain(&NodeDrain { wait, ..body.clone() }).await?;
        if progress.drained && progress.last_node {
            return Err(still_serves(&address, &ns));
        }
        if progress.drained {
            return output.done(&progress, || {
                format!("{address} in {ns:?} gets no more requests: you may stop it now")
            });
        }
        if left <= DRAIN_STEP {
            let what =
                format!("{address} in {ns:?} is draining, but after {limit:.0?} gateways may still use it");
            return Err(gateway::unconfirmed(client, &what, &progress.waiting_for).await);
        }
        for Delay { gateway, reason } in &progress.waiting_for {
            output.remark(&format!("waiting for {gateway}: {reason}"));
        }
    }
}

fn still_serves(address: &str, ns: &NamespaceName) -> CommandError {
    CommandError::Unconfirmed(format!(
        "while it is draining, {address} in {ns:?} still gets all requests, because no other node can serve: start another \
         one before you stop it, or end the draining with --undo. That holds only through gateways: Nacos, Consul and DNS \
         clients no longer find it"
    ))
}

async fn update(change: &Change<'_>, args: NodeUpdateArgs, output: Output) -> Result<(), CommandError> {
    let pairs = if args.no_meta || !args.metadata.is_empty() {
        Some(metadata(args.metadata.concat())?)
    } else {
        None
    };
    let node = find(change.client, args.ns, &args.address).await?;
    let body = NodeUpdate {
        weight: args.weight.map(OrDefault::value),
        health_path: args.health_path.map(OrDefault::value),
        metadata: pairs,
        ttl_seconds: args.ttl.map(OrDefault::value),
        if_revision: args.condition.if_revision,
        ..NodeUpdate::new(node.id)
    };
    let node = change.make(async |client| client.update_node(&body).await).await?;
    output.done(&node, || {
        let (address, ns) = (node.host.authority(node.port), &node.ns);
        format!("{address} in {ns:?} updated (revision {})", node.mod_revision)
    })
}

async fn delete(
    change: &Change<'_>,
    ns: NamespaceName,
    address: Address,
    if_revision: Option<Revision>,
    yes: bool,
    output: Output,
) -> Result<(), CommandError> {
    let node = match find(change.client, ns.clone(), &address).await {
        // The registry remembers nodes for a day after they have left the list.
        Err(CommandError::NotFound(_)) => None,
        found => Some(found?),
    };
    if node.as_ref().is_some_and(|node| node.status == NodeStatus::Online) {
        confirm(&format!("{address} in {ns:?} is online"), "delete it", yes)?;
    }
    let Address { host, port } = address;
    let body = match node {
        Some(node) => NodeDelete { id: Some(node.id), if_revision, ..NodeDelete::default() },
        None => NodeDelete {
            ns: Some(ns.clone()),
            host: Some(host.clone()),
            port: Some(port),
            if_revision,
            ..NodeDelete::default()
        },
    };
    change.make(async |client| client.delete_node(&body).await).await?;
    removed(&NodeAddress { ns, host, port }, "deleted", output)
}

fn removed(node: &NodeAddress, how: &str, output: Output) -> Result<(), CommandError> {
    let address = node.host.authority(node.port);
    output.done(node, || format!("{address} {how} from {:?}", node.ns))?;
    output.remark(&format!(
        "if its service still sends heartbeats, it registers again, and gets requests even if you had set its weight \
         to 0; stop it, or keep it out with `kengerctl node weight {} {} 0` while it is registered",
        node.ns,
        shell_word(&address)
    ));
    Ok(())
}

/// Replaces "no such node" by "no such namespace" if the namespace is missing.
async fn explained(client: &Client, ns: &NamespaceName, error: CommandError) -> CommandError {
    if matches!(&error, CommandError::Registry(error) if error.code() == Some(ErrorCode::NodeNotFound))
        && let Err(missing @ CommandError::NotFound(_)) = find_namespace(client, ns, false).await
    {
        return missing;
    }
    error
}

/// Finds a node by its address.
async fn find(client: &Client, ns: NamespaceName, address: &Address) -> Result<Node, CommandError> {
    let query = NodeQuery { ns: Some(ns.clone()), ..NodeQuery::default() };
    let nodes = client.nodes(&query).await?.data;
    let found = nodes.into_iter().find(|node| node.host == address.host && node.port == address.port);
    found.ok_or_else(|| CommandError::NotFound(format!("there is no node {address} in namespace {ns:?}")))
}

fn metadata(pairs: Vec<(String, String)>) -> Result<Metadata, CommandError> {
    let mut map = BTreeMap::new();
    for (key, value) in pairs {
        if map.insert(key.clone(), value).is_some() {
            return Err(CommandError::Usage(format!(
                "--meta has the key {key:?} twice; write a comma within a value as \\,"
            )));
        }
    }
    map.try_into().map_err(|Invalid(why)| CommandError::Usage(format!("--meta: {why}")))
}
