//! Decides from the votes of gateways which nodes lookups must avoid. Reads no clock: callers pass the time.
//!
//! A node is unhealthy while it fails its checks at every gateway that votes on it. Each version is judged separately, and keeps all
//! its nodes if too few would be left: then the checks are more likely to be wrong than the nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use kenger_state::{Command, NodeEpoch, NodeRecord, Schema, State};
use kenger_types::gateway::HealthVotes;
use kenger_types::metadata::UNHEALTHY_KEY;
use kenger_types::policy::Policy;
use kenger_types::{NamespaceName, NodeId, NodeStatus, Revision};
use tokio::time::Instant;

/// Maximum number of nodes that one command marks, and of those whose mark it removes.
const COMMAND_NODES_MAX: usize = 1_000;

/// A node that is marked again within [`FLAP_WINDOW`] of its last mark keeps the new one for at least this time. This bounds the
/// writes that a flapping node causes.
const FLAP_HOLD: Duration = Duration::from_secs(10);
const FLAP_WINDOW: Duration = Duration::from_secs(60);

/// The votes in the current report of one gateway.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ballot<'a> {
    /// The revision that the gateway routed by.
    pub(super) revision: Revision,
    /// The namespaces that it checks. Its votes on others do not count, because its token may not be valid for them.
    pub(super) namespaces: &'a BTreeSet<NamespaceName>,
    pub(super) votes: &'a BTreeMap<NamespaceName, HealthVotes>,
}

/// The votes of one gateway in one namespace; `None` if all nodes pass.
type Voter<'a> = (Revision, Option<&'a HealthVotes>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// At some gateway.
    Passes,
    Fails,
}

/// The marks that a leader has set recently.
#[derive(Debug, Default)]
pub(super) struct Verdicts {
    recent: HashMap<NodeId, RecentMark>,
}

#[derive(Debug)]
struct RecentMark {
    at: Instant,
    is_repeated: bool,
}

impl Verdicts {
    /// Returns the next command that makes the marks in the state agree with the votes, or `None` if they agree.
    pub(super) fn next(&mut self, state: &State, ballots: &[Ballot<'_>], now: Instant) -> Option<Command> {
        if state.schema() < Schema::V10 {
            return None;
        }
        self.recent.retain(|_, mark| now - mark.at < FLAP_WINDOW);

        let votes = ballots.iter().flat_map(|ballot| ballot.votes);
        let accused = votes.filter(|(_, votes)| !votes.failing.is_empty()).map(|(name, _)| name);
        let marked = state.namespaces_with_unhealthy_nodes().map(|namespace| &namespace.name);
        let names: BTreeSet<_> = accused.chain(marked).collect();

        let (mut unhealthy, mut healthy) = (Vec::new(), Vec::new());
        for namespace in names.into_iter().filter_map(|name| state.namespace(name)) {
            let voters = voters(state, &namespace.name, ballots);
            let nodes = || state.nodes_of(namespace.id).map(|node| &**node);
            let wanted = self.unhealthy_among(nodes(), &voters, now);
            for node in nodes() {
                match (node.is_unhealthy, wanted.contains(&node.id)) {
                    (false, true) if has_failed_since_change(node, &voters) => {
                        unhealthy.push(NodeEpoch { id: node.id, epoch: node.epoch });
                    }
                    (true, false) => healthy.push(node.id),
                    _ => {}
                }
            }
        }

        // Marks are removed first, so that no version is without nodes between two commands.
        unhealthy.truncate(if healthy.len() > COMMAND_NODES_MAX { 0 } else { COMMAND_NODES_MAX });
        healthy.truncate(COMMAND_NODES_MAX);
        for NodeEpoch { id, .. } in &unhealthy {
            let is_repeated = self.recent.contains_key(id);
            self.recent.insert(*id, RecentMark { at: now, is_repeated });
        }
        (!unhealthy.is_empty() || !healthy.is_empty()).then_some(Command::MarkHealth { unhealthy, healthy })
    }

    /// Returns the nodes of a namespace that must have the mark.
    fn unhealthy_among<'a>(
        &self,
        nodes: impl Iterator<Item = &'a NodeRecord>,
        voters: &[Voter<'_>],
        now: Instant,
    ) -> BTreeSet<NodeId> {
        if voters.is_empty() {
            return BTreeSet::new();
        }
        let mut versions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        // A node that no gateway has reached may be dead, so it can replace no other.
        let offered = nodes.filter(|node| node.status == NodeStatus::Online && node.weight().get() > 0);
        for node in offered.filter(|node| verdict(node, voters).is_some()) {
            versions.entry(node.metadata.version()).or_default().push(node);
        }
        let thresholds = voters.iter().filter_map(|(_, votes)| Some((*votes)?.panic_percent));
        let panic_percent = thresholds.max().unwrap_or_default();

        let fails = |node: &NodeRecord| verdict(node, voters) == Some(Verdict::Fails);
        let judge = |version: &[&NodeRecord]| {
            dispensable(version, |node| fails(node) || self.holds(node, now), panic_percent)
                .or_else(|| dispensable(version, fails, panic_percent))
        };
        versions.values().filter_map(|version| judge(version)).flatten().collect()
    }

    /// Returns whether a node keeps its mark although it passes.
    fn holds(&self, node: &NodeRecord, now: Instant) -> bool {
        let is_flapping = |mark: &RecentMark| mark.is_repeated && now - mark.at < FLAP_HOLD;
        node.is_unhealthy && self.recent.get(&node.id).is_some_and(is_flapping)
    }
}

fn voters<'a>(state: &State, name: &NamespaceName, ballots: &[Ballot<'a>]) -> Vec<Voter<'a>> {
    let policy = state.resource::<Policy>(name.as_str());
    if policy.is_some_and(|policy| policy.value.health.gateways_only == Some(true)) {
        return Vec::new();
    }
    let checking = ballots.iter().filter(|ballot| ballot.namespaces.contains(name));
    checking.map(|ballot| (ballot.revision, ballot.votes.get(name))).collect()
}

/// Returns `None` if no gateway votes on the node.
fn verdict(node: &NodeRecord, voters: &[Voter<'_>]) -> Option<Verdict> {
    let mut fails = false;
    for (_, votes) in voters {
        match votes {
            Some(votes) if votes.abstaining.contains(&node.id) => {}
            Some(votes) if votes.failing.contains(&node.id) => fails = true,
            _ => return Some(Verdict::Passes),
        }
    }
    fails.then_some(Verdict::Fails)
}

/// A failure from before the node's last change may be that of an earlier registration, so it sets no mark.
fn has_failed_since_change(node: &NodeRecord, voters: &[Voter<'_>]) -> bool {
    voters.iter().any(|(revision, votes)| {
        *revision >= node.mod_revision && votes.is_some_and(|votes| votes.failing.contains(&node.id))
    })
}

/// Returns the failing nodes of a version, unless the others cannot do without them. As in a gateway, the panic threshold does not
/// doubt a node that reports its own failure.
fn dispensable(
    version: &[&NodeRecord],
    fails: impl Fn(&NodeRecord) -> bool,
    panic_percent: u16,
) -> Option<Vec<NodeId>> {
    let weight = |node: &&NodeRecord| u64::from(node.weight().get());
    let (failing, passing): (Vec<&NodeRecord>, Vec<_>) = version.iter().partition(|node| fails(node));
    let healthy: u64 = passing.iter().map(weight).sum();
    let doubted = failing.iter().filter(|node| node.metadata.get(UNHEALTHY_KEY) != Some("true"));
    let total = healthy + doubted.map(weight).sum::<u64>();

    let is_enough = healthy > 0 && healthy * 100 >= total * u64::from(panic_percent);
    is_enough.then(|| failing.iter().map(|node| node.id).collect())
}

#[cfg(test)]
mod tests;
