//! What a split, a step of a rollout or the withdrawal of a node does to the requests of a namespace.
//!
//! Nothing here predicts shares. Those depend on the settings of each gateway, and on how the nodes fail.

use std::collections::{BTreeSet, HashSet};

use kenger_state::{Command, NamespaceRecord, NodeRecord, Output, State};
use kenger_types::feed::Change;
use kenger_types::review::Hazard;
use kenger_types::rollout::RolloutState;
use kenger_types::{NodeId, NodeStatus, Reason, ServiceVersion, Share, Weight, reason};

use super::{Preview, summary};

/// A split gives all requests to versions without nodes, although others are online.
pub(super) fn hazard(preview: &Preview) -> Option<Hazard> {
    if !Preview::can_object(&preview.command) {
        return None;
    }

    let namespace = splits(preview).next()?.after;
    let online = preview.after.version_weights(namespace.id);
    if online.is_empty() || online.keys().any(|version| share(namespace, version) > Share::NONE) {
        return None;
    }

    let reason =
        reason::split_without_nodes(&namespace.name, summary(online.keys().map(ServiceVersion::label)));
    let listed = namespace.split.iter().flat_map(|split| split.shares.iter());
    let subjects = listed.map(|(version, share)| format!("{}/{version}={share}", namespace.name));
    Some(Hazard::new(reason, &Vec::from_iter(subjects), reason::start_node_first()))
}

pub(super) fn moves_requests(preview: &Preview) -> bool {
    withdrawn_node(preview).is_some() || splits(preview).next().is_some()
}

pub(super) fn remarks(preview: &Preview, failing: &HashSet<NodeId>) -> Vec<Reason> {
    let state = &preview.after;
    let mut remarks = Vec::new();

    if let Some(node) = withdrawn_node(preview)
        && let Some(namespace) = state.namespace_by_id(node.ns_id)
    {
        let own = namespace.split.as_ref().and_then(|split| split.shares.position(node.version().as_str()));
        remarks.extend(unserved(state, namespace, failing, |position| Some(position) == own));
    }

    for change in splits(preview) {
        remarks.extend(unserved(state, change.after, failing, |_| true));
        remarks.extend(change.failed_versions(state));
        remarks.extend(change.other_versions(state, &preview.command));
        remarks.extend(change.idle_rules(state, failing, &preview.command));
    }
    remarks
}

/// Returns the node that the command has removed, or left without requests.
fn withdrawn_node(preview: &Preview) -> Option<&NodeRecord> {
    match &preview.output {
        Output::NodeDeleted(node) => preview.before.node_by_id(node.id).map(|node| &**node),
        Output::Node(node) if node.weight() == Weight::ZERO => Some(node),
        _ => None,
    }
}

/// Returns the namespaces whose split the command sets, even if to the same value.
fn splits(preview: &Preview) -> impl Iterator<Item = SplitChange<'_>> {
    let named = match (&preview.command, &preview.output) {
        (Command::SetSplit { .. } | Command::ClearSplit { .. }, Output::Namespace(named)) => Some(named.id),
        _ => None,
    };
    let changed = preview.applied.changes.iter().filter_map(|change| match change {
        Change::NamespacePut { namespace } => Some(namespace.id),
        _ => None,
    });

    BTreeSet::from_iter(changed.chain(named)).into_iter().filter_map(move |id| {
        let before = preview.before.namespace_by_id(id)?;
        let after = preview.after.namespace_by_id(id)?;
        (named.is_some() || before.split != after.split).then_some(SplitChange { before, after })
    })
}

/// Says that no node serves the namespace, or else which of the shares at the `concerned` positions have none.
fn unserved(
    state: &State,
    namespace: &NamespaceRecord,
    failing: &HashSet<NodeId>,
    concerned: impl Fn(usize) -> bool,
) -> Vec<Reason> {
    let serving = serving_versions(state, namespace, failing);
    let standings = state.standings(namespace);
    if !serving.iter().any(|version| standings.of(version).may_serve()) {
        return vec![reason::no_node_serves(&namespace.name)];
    }

    let Some(split) = &namespace.split else { return Vec::new() };
    let served = BTreeSet::from_iter(serving.iter().filter_map(|version| split.shares.position(version)));
    let empty = split.shares.iter().enumerate().filter(|(position, (_, share))| {
        *share > Share::NONE && concerned(*position) && !served.contains(position)
    });
    let remark = |(_, (version, share)): (_, (&ServiceVersion, _))| {
        reason::share_without_nodes(&namespace.name, version.label(), share)
    };
    empty.map(remark).collect()
}

/// Returns the versions that have a node which can take requests.
fn serving_versions<'a>(
    state: &'a State,
    namespace: &NamespaceRecord,
    failing: &HashSet<NodeId>,
) -> BTreeSet<&'a str> {
    let able = state.nodes_of(namespace.id).filter(|node| {
        node.status == NodeStatus::Online
            && node.weight() > Weight::ZERO
            && !node.declared.is_not_serving
            && !failing.contains(&node.id)
    });
    able.map(|node| node.metadata.version().unwrap_or_default()).collect()
}

/// Without a split, each version may get any part of the requests.
fn share(namespace: &NamespaceRecord, version: &ServiceVersion) -> Share {
    namespace.split.as_ref().map_or(Share::ALL, |split| split.shares.of(version.as_str()))
}

fn lists(namespace: &NamespaceRecord, version: &ServiceVersion) -> bool {
    namespace.split.as_ref().is_some_and(|split| split.shares.lists(version))
}

struct SplitChange<'a> {
    before: &'a NamespaceRecord,
    after: &'a NamespaceRecord,
}

impl SplitChange<'_> {
    /// Names the versions that get more requests, although their last rollout has failed.
    fn failed_versions(&self, state: &State) -> Vec<Reason> {
        let Self { before, after } = *self;
        let registered = BTreeSet::from_iter(state.nodes_of(after.id).map(|node| node.version()));
        let gaining = after.rollouts.iter().map(|rollout| &rollout.to).filter(|version| {
            share(after, version) > share(before, version)
                && (registered.contains(*version) || lists(after, version))
        });

        let remark = |version: &ServiceVersion| match after.failure_of(version.as_str())? {
            RolloutState::Aborted => Some(reason::serves_aborted(&after.name, version.label())),
            _ => Some(reason::serves_rolled_back(&after.name, version.label())),
        };
        BTreeSet::from_iter(gaining).into_iter().filter_map(remark).collect()
    }

    /// Names the online versions that gain or lose their share, although the request has not named them.
    fn other_versions(&self, state: &State, command: &Command) -> Option<Reason> {
        let Self { before, after } = *self;
        let online = state.version_weights(after.id);
        let only_in = |with, without| {
            online.keys().filter(move |it| share(with, it) > Share::NONE && share(without, it) == Share::NONE)
        };

        if let Command::StartRollout { .. } = command {
            let new = after.rollouts.last().map(|rollout| &rollout.to);
            let losing =
                Vec::from_iter(only_in(before, after).filter(|it| Some(*it) != new).map(|it| it.label()));
            return (!losing.is_empty()).then(|| reason::loses_share(&after.name, summary(losing)));
        }

        let is_undo = matches!(command, Command::Undo { .. });
        let gaining = only_in(after, before)
            .filter(|it| (is_undo || !lists(after, it)) && after.failure_of(it.as_str()).is_none());
        let gaining = Vec::from_iter(gaining.map(ServiceVersion::label));
        (!gaining.is_empty()).then(|| reason::leaves_standby(&after.name, summary(gaining)))
    }

    /// Names the versions without nodes that the rules of an operator's split lead to.
    fn idle_rules(&self, state: &State, failing: &HashSet<NodeId>, command: &Command) -> Vec<Reason> {
        let Some(split) = self.after.split.as_ref().filter(|_| Preview::can_object(command)) else {
            return Vec::new();
        };

        let serving = serving_versions(state, self.after, failing);
        let idle = split.rules.iter().map(|rule| &rule.version).filter(|it| !serving.contains(it.as_str()));
        BTreeSet::from_iter(idle)
            .into_iter()
            .map(|version| reason::rule_without_nodes(version.label()))
            .collect()
    }
}
