//! The routing table of one namespace. It is immutable; the router replaces it after each change.

use std::iter;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use derive_more::Deref;
use kenger_types::policy::Policy;
use kenger_types::{Revision, ServiceVersion, Share};

use super::failover::Selection;
use super::group::{Backend, Balancing, Group, backends};
use super::hold_queue::HoldQueue;
use super::selection::{Candidate, NoNodeReason, Presence, Role, SelectionRule, Serving};
use crate::head::RequestHead;
use crate::routing::nodes::affinity::{Session, SessionAffinity};
use crate::routing::nodes::endpoint::{Endpoint, Reachability};
use crate::routing::versions::active_rollout::ActiveRollout;
use crate::routing::versions::choice::{Choice, Chooser, RoutingSplit};
use crate::routing::versions::history::{ReplayRule, StableHistory};
use crate::routing::versions::release::{Mark, Side};
use crate::routing::versions::skew::{HomePage, SkewProtection, VersionPin};
use crate::routing::versions::version_traffic::{VersionCounters, VersionSlot};

/// The current table of one namespace, and the counters of its requests.
pub(crate) type SharedTable = Arc<CurrentTable>;

/// Readers load the table without a lock.
#[derive(Debug, Deref)]
pub(crate) struct CurrentTable {
    #[deref]
    table: ArcSwap<Table>,
    pub(crate) traffic: VersionCounters,
    pub(crate) home: Arc<HomePage>,
    pub(crate) history: StableHistory,
    pub(crate) hold_queue: HoldQueue,
}

impl CurrentTable {
    pub(in crate::routing) fn new(table: Table, workers: usize) -> Self {
        Self {
            table: ArcSwap::from_pointee(table),
            traffic: VersionCounters::new(workers),
            home: Arc::default(),
            history: StableHistory::new(),
            hold_queue: HoldQueue::default(),
        }
    }
}

/// The nodes of a version that a rule of the split names.
#[derive(Debug)]
struct DemandedVersion {
    version: ServiceVersion,
    rule: SelectionRule,
    group: Group,
}

/// The endpoints that serve the requests of a namespace.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) revision: Revision,
    pub(crate) serving: Serving,
    /// No node of a version with a share can serve, so that held nodes do.
    pub(crate) ignores_split: bool,
    /// The number of nodes that outlier detection has ejected.
    pub(crate) ejected: usize,
    pub(crate) policy: Arc<Policy>,
    pub(crate) replay: Option<ReplayRule>,
    /// That of the policy, unless the namespace has been without a ready node for longer.
    pub(crate) hold_timeout: Option<Duration>,
    pub(crate) rollout: Option<ActiveRollout>,
    /// Present if one version has all requests, and no rollout is active.
    pub(crate) sole_version: Option<VersionSlot>,
    pub(in crate::routing) skew: Option<SkewProtection>,
    affinity: Option<SessionAffinity>,
    selection: Selection,
    /// One group for each version with a share, or only one if there is no split. Empty if no node can serve.
    groups: Box<[Group]>,
    /// Divides the places of requests among the groups: each element has the first place after it, and the group.
    places: Box<[(u16, usize)]>,
    chooser: Option<Arc<Chooser>>,
    demanded: Box<[DemandedVersion]>,
    /// The nodes for [`Table::pick_side`].
    sides: Box<[Group]>,
    /// Draining, ejected and doubted nodes, and nodes with a worse health. A request that failed on all endpoints is sent to them: a node may have
    /// recovered a moment ago, and a draining node may still serve.
    reserve: Box<[Backend]>,
    /// Held nodes that are a fallback. They get a request if all others refuse connections.
    held: Box<[Backend]>,
}

impl Table {
    /// Returns a table without endpoints.
    pub(crate) fn unavailable(revision: Revision, why: NoNodeReason) -> Self {
        Self {
            revision,
            serving: Serving::Unavailable(why),
            ignores_split: false,
            ejected: 0,
            policy: Arc::default(),
            replay: None,
            hold_timeout: None,
            rollout: None,
            sole_version: None,
            skew: None,
            affinity: None,
            selection: Selection::Nothing,
            sides: Box::default(),
            groups: Box::default(),
            places: Box::default(),
            chooser: None,
            demanded: Box::default(),
            reserve: Box::default(),
            held: Box::default(),
        }
    }

    /// Lets the rules of the split reach withheld versions in a table without endpoints.
    pub(super) fn with_testers(
        self,
        panic_percent: u16,
        split: Option<&RoutingSplit>,
        balancing: &Balancing,
        candidates: &[Candidate<'_>],
    ) -> Self {
        let Some(split) = split else { return self };
        let withheld: Vec<_> = candidates.iter().filter(|candidate| candidate.is_withheld).copied().collect();
        Self {
            affinity: balancing.affinity,
            chooser: Some(Arc::clone(&split.chooser)),
            demanded: demanded(split, panic_percent, balancing, &withheld),
            ..self
        }
    }

    /// Builds a table from all nodes of a namespace.
    pub(crate) fn build(
        revision: Revision,
        panic_percent: u16,
        split: Option<&RoutingSplit>,
        balancing: &Balancing,
        candidates: &[Candidate<'_>],
    ) -> Self {
        let shares = split.map_or_else(|| vec![Share::ALL], RoutingSplit::shares);
        let selection = Selection::new(&shares, candidates, panic_percent);
        let selected: Vec<_> = candidates.iter().filter(|candidate| selection.selects(candidate)).collect();
        if selected.is_empty() {
            return Self::unavailable(revision, why_unavailable(candidates)).with_testers(
                panic_percent,
                split,
                balancing,
                candidates,
            );
        }
        let ignores_split = selected.iter().any(|candidate| candidate.is_held());
        let shares = if ignores_split { vec![Share::ALL] } else { shares };
        let mut by_position = vec![Vec::new(); shares.len()];
        for candidate in selected {
            let position = candidate.position.filter(|_| !ignores_split);
            by_position[position.unwrap_or(0)].push(candidate);
        }
        let mut groups: Vec<_> =
            by_position.iter().map(|candidates| Group::new(candidates, balancing)).collect();
        let places = places(&shares, &groups.iter().map(Option::is_some).collect::<Vec<_>>());
        let spare = |is_held: bool| {
            let spare = candidates.iter().filter(|candidate| {
                candidate.is_usable()
                    && !candidate.is_withheld
                    && (candidate.is_held() && candidate.role != Role::Stable) == is_held
                    && (candidate.is_ejected || !selection.selects(candidate))
            });
            backends(spare, balancing)
        };
        let sides = [Side::Old, Side::New]
            .map(|side| side_group(side, &selection, panic_percent, balancing, candidates));
        Self {
            revision,
            serving: if selection.is_in_panic() { Serving::Panic } else { Serving::Normal },
            ignores_split,
            ejected: candidates.iter().filter(|candidate| candidate.is_ejected).count(),
            policy: Arc::default(),
            replay: None,
            hold_timeout: None,
            rollout: None,
            sole_version: None,
            skew: None,
            affinity: balancing.affinity,
            groups: groups.drain(..).flatten().collect(),
            places,
            chooser: split.map(|split| Arc::clone(&split.chooser)),
            demanded: split
                .map_or_else(Box::default, |split| demanded(split, panic_percent, balancing, candidates)),
            reserve: spare(false),
            held: spare(true),
            sides: sides.into_iter().flatten().collect(),
            selection,
        }
    }

    /// Returns the endpoints that serve by weight, without those that only rules demand.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = &Arc<Endpoint>> {
        self.groups.iter().flat_map(|group| &group.backends).map(|backend| &backend.endpoint)
    }

    /// Returns whether the gateway may remember and replay a URL.
    pub(crate) fn replays(&self, target: &str) -> bool {
        self.replay.as_ref().is_some_and(|rule| rule.allows(target))
    }

    /// Returns all endpoints that regularly get requests. An endpoint may occur several times.
    pub(in crate::routing) fn connected_endpoints(&self) -> impl Iterator<Item = &Arc<Endpoint>> {
        let demanded = self.demanded.iter().flat_map(|demanded| &demanded.group.backends);
        let sides = self.sides.iter().flat_map(|group| &group.backends);
        self.endpoints().chain(demanded.chain(sides).map(|backend| &backend.endpoint))
    }

    /// Returns whether this node serves, or would if it were not ejected.
    pub(in crate::routing) fn selects(&self, candidate: &Candidate<'_>) -> bool {
        let is_demanded = |demanded: &DemandedVersion| {
            demanded.version.as_str() == candidate.version && demanded.rule.selects(candidate)
        };
        self.selection.selects(candidate) || self.demanded.iter().any(is_demanded)
    }

    /// Returns the session of a request, if the namespace has affinity.
    #[inline]
    pub(crate) fn session(&self, head: &RequestHead, random: &mut fastrand::Rng) -> Option<Session> {
        Some(self.affinity.as_ref()?.session(head, random))
    }

    /// Chooses the version of a request by its head for the node. A new session keeps that choice.
    pub(crate) fn choose(
        &self,
        head: &RequestHead,
        session: Option<&mut Session>,
        random: &mut fastrand::Rng,
    ) -> (Choice, Option<VersionPin>) {
        let mut choose = |session, skew| match &self.chooser {
            Some(chooser) => chooser.choose(head, session, skew, random),
            None => (Choice::Random, None),
        };
        match &self.skew {
            Some(skew) if skew.has_ended() => (choose(session, None).0, skew.remove_cookie(head)),
            skew => choose(session, skew.as_ref()),
        }
    }

    /// Returns the mark of a request to this backend, for gateways of other services that are released together with this one.
    /// `place` is present if the request was [drawn](Choice::is_drawn).
    pub(crate) fn mark(&self, backend: &Backend, place: Option<u16>) -> Option<Mark> {
        Some(self.chooser.as_ref()?.release.as_ref()?.mark(backend.side?, place))
    }

    /// Picks an endpoint. Skips endpoints for which `tried` is true, and unreachable endpoints if
    /// there is another. Returns `None` if all were tried, including the reserve.
    pub(crate) fn pick(
        &self,
        random: &mut fastrand::Rng,
        choice: &Choice,
        session: Option<&Session>,
        tried: impl Fn(&Endpoint) -> bool,
    ) -> Option<&Backend> {
        if let Some(group) = self.demanded_group(choice) {
            let picked = group.pick(random, session, &tried);
            return picked.or_else(|| find_other(&group.backends, &iter::empty(), random, &tried));
        }
        if self.wants_replaced_version(choice)
            && let Some(backend) = self.pick_side(random, Side::Old, session, &tried)
        {
            return Some(backend);
        }

        let group = self.group(random, choice)?;
        let others = self.groups.iter().filter(|other| !std::ptr::eq(*other, group));
        group
            .pick(random, session, &tried)
            .or_else(|| {
                find_other(&group.backends, &others.flat_map(|group| &group.backends), random, &tried)
            })
            .or_else(|| find_other(&self.reserve, &iter::empty(), random, &tried))
            .or_else(|| self.pick_held(&tried))
    }

    /// Returns the reachable nodes among which [`Table::pick`] chooses for a first attempt, of all versions with a share.
    pub(crate) fn serving_backends(&self, choice: &Choice) -> impl Iterator<Item = &Backend> {
        let replaced = self.sides.iter().find(|group| group.is_of(Side::Old));
        let only = self.demanded_group(choice).or(replaced.filter(|_| self.wants_replaced_version(choice)));
        let groups = only.map_or(&*self.groups, std::slice::from_ref);
        groups.iter().flat_map(|group| &group.backends).filter(|backend| !backend.endpoint.is_unreachable())
    }

    /// Returns whether a rule demands a version that can serve, even if no other can.
    pub(crate) fn serves_by_rule(&self, choice: &Choice) -> bool {
        self.demanded_group(choice).is_some()
    }

    fn demanded_group(&self, choice: &Choice) -> Option<&Group> {
        let Choice::Version(version) = choice else { return None };
        self.demanded.iter().find(|demanded| demanded.version == *version).map(|demanded| &demanded.group)
    }

    /// Without a share, the old version still serves its open pages, and the retries of a release.
    fn wants_replaced_version(&self, choice: &Choice) -> bool {
        choice.side() == Some(Side::Old)
            && self.chooser.as_ref().is_some_and(|chooser| chooser.is_fully_promoted())
    }

    /// Picks a reachable node of one version of the last rollout, even if that version has no share. The new version needs a
    /// share unless it is a healthy canary.
    pub(crate) fn pick_side(
        &self,
        random: &mut fastrand::Rng,
        side: Side,
        session: Option<&Session>,
        tried: impl Fn(&Endpoint) -> bool,
    ) -> Option<&Backend> {
        let group = self.sides.iter().find(|group| group.is_of(side))?;
        let picked = group
            .pick(random, session, &tried)
            .or_else(|| find_other(&group.backends, &iter::empty(), random, &tried));
        picked.filter(|backend| !backend.endpoint.is_unreachable())
    }

    /// Returns the nodes that [`Table::pick_side`] picks from.
    pub(crate) fn side_backends(&self, side: Side) -> impl Iterator<Item = &Backend> {
        let backends =
            self.sides.iter().filter(move |group| group.is_of(side)).flat_map(|group| &group.backends);
        backends.filter(|backend| !backend.endpoint.is_unreachable())
    }

    pub(in crate::routing) fn has_side(&self, side: Side) -> bool {
        self.sides.iter().any(|group| group.is_of(side))
    }

    /// Bridges the time from the death of the last node with a share to the next table.
    fn pick_held(&self, tried: impl Fn(&Endpoint) -> bool) -> Option<&Backend> {
        let is_down = self.endpoints().all(|endpoint| endpoint.reachability() == Reachability::Refusing)
            && self.reserve.iter().all(|backend| backend.endpoint.is_unreachable());
        if !is_down {
            return None;
        }

        // Waiting for the next node is better than a rejected version.
        let held = self.held.iter().filter(|backend| !backend.is_rejected || self.hold_timeout.is_none());
        let untried = held.filter(|backend| !tried(&backend.endpoint));
        untried.min_by_key(|backend| (backend.endpoint.is_unreachable(), backend.role))
    }

    /// Returns the group of a request. `None` if there are no groups.
    fn group(&self, random: &mut fastrand::Rng, choice: &Choice) -> Option<&Group> {
        if self.groups.len() <= 1 {
            return self.groups.first();
        }
        if let Some(side) = choice.side()
            && let Some(group) = self.groups.iter().find(|group| group.is_of(side))
        {
            return Some(group);
        }
        let place = choice.place().unwrap_or_else(|| random.u16(..Share::ALL.get()));
        let (_, group) = self.places.iter().find(|(end, _)| place < *end)?;
        self.groups.get(*group)
    }
}

/// Returns why none of the nodes serves.
fn why_unavailable(candidates: &[Candidate<'_>]) -> NoNodeReason {
    let is_online = |node: &Candidate<'_>| matches!(node.presence, Presence::Online | Presence::Doubted);
    if candidates.is_empty() {
        NoNodeReason::NoNodes
    } else if candidates.iter().any(|node| node.presence == Presence::Claimed && node.weight > 0) {
        NoNodeReason::AllClaimed
    } else if candidates.iter().any(|node| node.is_withheld && node.is_usable()) {
        NoNodeReason::OnlyStandby
    } else if candidates.iter().any(is_online) {
        NoNodeReason::AllWeightsZero
    } else {
        NoNodeReason::AllOffline
    }
}

/// Divides the places among the versions that have a group, by their shares. The places of a version without one are divided
/// among the others, so that no other user gets another version.
fn places(shares: &[Share], has_group: &[bool]) -> Box<[(u16, usize)]> {
    let present =
        || shares.iter().zip(has_group).filter(|(_, has_group)| **has_group).map(|(share, _)| share.get());
    let total: u32 = present().map(u32::from).sum();
    let (mut places, mut begin, mut group) = (Vec::new(), 0, 0);
    for (share, has_group) in shares.iter().zip(has_group) {
        if *has_group {
            places.push((begin + share.get(), group));
            group += 1;
        } else {
            let mut sum = 0;
            for (other, part) in present().enumerate() {
                sum += u32::from(part);
                let end = u32::from(share.get()) * sum / total;
                places.push((begin + u16::try_from(end).unwrap_or_default(), other));
            }
        }
        begin += share.get();
    }
    places.into()
}

/// Returns the nodes of one version of the last rollout: those that serve, or else those that could.
fn side_group(
    side: Side,
    selection: &Selection,
    panic_percent: u16,
    balancing: &Balancing,
    candidates: &[Candidate<'_>],
) -> Option<Group> {
    let nodes = || candidates.iter().filter(|candidate| candidate.side == Some(side));
    let serving: Vec<_> = nodes().filter(|candidate| selection.selects(candidate)).collect();
    if !serving.is_empty() {
        return Group::new(&serving, balancing);
    }

    // A draining node that does not serve is reported as drained, so it must get no request.
    let idle: Vec<_> = nodes().filter(|candidate| !candidate.is_draining).copied().collect();
    let rule = match (side, idle.first()?.role) {
        (Side::Old, _) => SelectionRule::new(&idle, panic_percent),
        (Side::New, Role::Canary) => SelectionRule::STRICTEST,
        (Side::New, _) => return None,
    };
    Group::new(&idle.iter().filter(|candidate| rule.selects(candidate)).collect::<Vec<_>>(), balancing)
}

/// Returns the nodes of each version that a rule of the split names and that can serve.
fn demanded(
    split: &RoutingSplit,
    panic_percent: u16,
    balancing: &Balancing,
    candidates: &[Candidate<'_>],
) -> Box<[DemandedVersion]> {
    let of = |version: &ServiceVersion| {
        let nodes = candidates.iter().filter(|candidate| candidate.version == version.as_str());
        let nodes: Vec<_> = nodes.copied().collect();
        let rule = SelectionRule::new(&nodes, panic_percent);
        let selected: Vec<_> = nodes.iter().filter(|candidate| rule.selects(candidate)).collect();
        Some(DemandedVersion { version: version.clone(), rule, group: Group::new(&selected, balancing)? })
    };
    split.demanded_versions().filter_map(of).collect()
}

/// Returns a backend that was not tried: one of the `first`, beginning the search at a random one, or else one of the `others`.
/// Returns an unreachable endpoint only if there is no other.
fn find_other<'a>(
    first: &'a [Backend],
    others: &(impl Iterator<Item = &'a Backend> + Clone),
    random: &mut fastrand::Rng,
    tried: impl Fn(&Endpoint) -> bool,
) -> Option<&'a Backend> {
    let (before, from) = first.split_at(random.usize(..first.len().max(1)));
    let untried =
        || from.iter().chain(before).chain(others.clone()).filter(|backend| !tried(&backend.endpoint));
    untried().find(|backend| !backend.endpoint.is_unreachable()).or_else(|| untried().next())
}

#[cfg(test)]
mod tests;
