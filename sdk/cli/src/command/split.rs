//! The command `split`.

use std::collections::{BTreeMap, BTreeSet};

use kenger_sdk::{Client, Consistency, NodeQuery};
use kenger_types::api::{SplitClear, SplitSet};
use kenger_types::split::{OTHER_VERSIONS, SplitRule};
use kenger_types::{
    Namespace, NamespaceName, Node, NodeStatus, ServiceVersion, Share, Shares, Split, secret,
};
use serde::Serialize;

use super::change::Change;
use super::{consistency, expect_namespace, gateway, remark_staleness};
use crate::args::{SplitCommand, SplitSetArgs, StickyKey, VersionShare};
use crate::error::CommandError;
use crate::output::{HIDDEN, Output, Table};

pub(super) async fn run(client: &Client, command: SplitCommand, output: Output) -> Result<(), CommandError> {
    match command {
        SplitCommand::Set(args) => set(client, args, output).await,
        SplitCommand::Show { ns, stale } => show(client, ns, stale.stale, output).await,
        SplitCommand::Clear { ns, condition, wait, change } => {
            let body = SplitClear { if_revision: condition.if_revision, ..SplitClear::new(ns) };
            let cleared = Change::new(client, change, output)
                .make(async |client| client.clear_split(&body).await)
                .await?;
            output.done(&output.conceal(secret::of_splits, &cleared), || {
                let revision = cleared.mod_revision;
                let name = &cleared.name;
                match cleared.split {
                    Some(_) => format!(
                        "{name:?} has automatic rollouts, so its stable version gets all requests (revision {revision})"
                    ),
                    None => format!("all nodes of {name:?} get requests by their weights (revision {revision})"),
                }
            })?;
            gateway::confirm(client, wait, &body.ns, output).await
        }
    }
}

async fn set(client: &Client, args: SplitSetArgs, output: Output) -> Result<(), CommandError> {
    let SplitSetArgs { ns, shares, sticky, rules, no_rules, condition, wait, change } = args;
    let body = SplitSet {
        sticky: sticky.map(|StickyKey(key)| key),
        rules: (no_rules || !rules.is_empty()).then_some(rules),
        if_revision: condition.if_revision,
        ..SplitSet::new(ns, complete(shares.concat())?)
    };
    let changed =
        Change::new(client, change, output).make(async |client| client.set_split(&body).await).await?;
    let state = SplitState::fetch(client, changed, Consistency::Linearizable).await?;
    output.done(&output.conceal(secret::of_splits, &state), || state.text(output).trim_end().to_owned())?;
    gateway::confirm(client, wait, &body.ns, output).await
}

/// Gives the version without a share the rest.
fn complete(given: Vec<VersionShare>) -> Result<Shares, CommandError> {
    let usage = |error: &dyn std::fmt::Display| CommandError::Usage(error.to_string());
    let (mut shares, mut rest, mut versions) = (BTreeMap::new(), None, BTreeSet::new());
    for VersionShare { version, share } in given {
        if !versions.insert(version.clone()) {
            return Err(usage(&format_args!("the version {version:?} is given twice")));
        }
        match share {
            Some(share) => {
                shares.insert(version, share);
            }
            None if rest.is_none() => rest = Some(version),
            None => {
                return Err(usage(
                    &"only one version can get the rest; give the others a share, such as v2=5%",
                ));
            }
        }
    }
    let shares = match rest {
        Some(rest) => Shares::with_rest(shares, rest),
        None => shares.try_into(),
    };
    shares.map_err(|error| usage(&error))
}

async fn show(
    client: &Client,
    ns: Option<NamespaceName>,
    stale: bool,
    output: Output,
) -> Result<(), CommandError> {
    let answer = client.namespaces(consistency(stale)).await?;
    remark_staleness(&answer, stale, output);
    if let Some(name) = &ns {
        expect_namespace(name, &answer.data)?;
    }
    let mut shown = Vec::new();
    for namespace in answer.data.into_iter().filter(|namespace| namespace.split.is_some()) {
        if ns.as_ref().is_none_or(|name| namespace.name == *name) {
            shown.push(SplitState::fetch(client, namespace, consistency(stale)).await?);
        }
    }
    let if_empty =
        ns.map_or("no namespace has a split".to_owned(), |ns| format!("the namespace {ns:?} has no split"));
    let data = Vec::from_iter(shown.iter().map(|state| output.conceal(secret::of_splits, state)));
    output.list(&data, &if_empty, || {
        shown.iter().map(|state| state.text(output)).collect::<Vec<_>>().join("\n")
    })
}

/// The split of a namespace with the nodes of each version.
#[derive(Serialize)]
struct SplitState {
    ns: NamespaceName,
    #[serde(flatten)]
    split: Split,
    versions: Vec<VersionState>,
}

#[derive(Serialize)]
struct VersionState {
    version: ServiceVersion,
    /// `None`: it has a part of the share of `*`.
    share: Option<Share>,
    nodes: usize,
    online: usize,
}

impl SplitState {
    async fn fetch(
        client: &Client,
        namespace: Namespace,
        consistency: Consistency,
    ) -> Result<Self, CommandError> {
        let query = NodeQuery { ns: Some(namespace.name.clone()), consistency, ..NodeQuery::default() };
        let nodes = client.nodes(&query).await?.data;
        let Some(split) = namespace.split.as_deref().cloned() else {
            return Err(CommandError::Other(format!(
                "the split of {:?} was removed meanwhile",
                namespace.name
            )));
        };
        Ok(Self { ns: namespace.name, versions: versions(&split.shares, &nodes)?, split })
    }

    fn text(&self, output: Output) -> String {
        let mut table = Table::new(&["NAMESPACE", "VERSION", ">SHARE", ">NODES", ">ONLINE"]);
        for VersionState { version, share, nodes, online } in &self.versions {
            let version = version.label();
            let share = match share {
                Some(Share::NONE) => "standby".to_owned(),
                Some(share) => share.to_string(),
                None => OTHER_VERSIONS.to_owned(),
            };
            let (nodes, online) = (nodes.to_string(), online.to_string());
            table.row([self.ns.to_string(), version.to_owned(), share, nodes, online]);
        }
        let sticky = self.split.sticky.iter().map(|key| format!("sticky: {key}\n"));
        let rules = self.split.rules.iter().map(|SplitRule { key, value, version }| {
            format!(
                "rule: {key}={}={version}\n",
                if output.shows_secrets() { value.as_str() } else { HIDDEN }
            )
        });
        table.render() + &sticky.chain(rules).collect::<String>()
    }
}

/// Returns the listed versions, and those of all other nodes.
fn versions(shares: &Shares, nodes: &[Node]) -> Result<Vec<VersionState>, CommandError> {
    let mut versions: BTreeMap<ServiceVersion, VersionState> = BTreeMap::new();
    let listed = shares.iter().map(|(version, share)| (version.clone(), Some(share), None));
    let present = nodes.iter().map(|node| {
        let version = node.metadata.version().unwrap_or_default();
        version.parse::<ServiceVersion>().map(|version| {
            let share = if node.held { Some(Share::NONE) } else { None };
            (version, share, Some(node.status))
        })
    });
    for entry in listed.map(Ok).chain(present) {
        let (version, share, status) = entry.map_err(|error| CommandError::Other(error.to_string()))?;
        let state =
            versions.entry(version.clone()).or_insert(VersionState { version, share, nodes: 0, online: 0 });
        state.nodes += usize::from(status.is_some());
        state.online += usize::from(status == Some(NodeStatus::Online));
    }
    // All versions that are not listed belong to it.
    let others = versions.values().filter(|state| state.share.is_none());
    let (nodes, online) = others.fold((0, 0), |(nodes, online), it| (nodes + it.nodes, online + it.online));
    if let Some(state) = versions.values_mut().find(|state| state.version.as_str() == OTHER_VERSIONS) {
        (state.nodes, state.online) = (nodes, online);
    }
    Ok(versions.into_values().collect())
}
