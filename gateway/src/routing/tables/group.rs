//! Picks a node among those that share some requests: by affinity, by load, or at random by weight.

use std::sync::Arc;

use kenger_types::policy::BalanceMethod;

use super::selection::{Candidate, Health, Role};
use super::weighted_index::WeightedIndex;
use crate::routing::nodes::affinity::{NodeKey, Session, SessionAffinity, rendezvous};
use crate::routing::nodes::endpoint::Endpoint;
use crate::routing::versions::release::Side;
use crate::routing::versions::version_traffic::VersionSlot;

/// Random picks that may return an unreachable endpoint before the remaining endpoints are searched in order.
const PICKS_BEFORE_SEARCH: usize = 4;

/// The load balancing settings of a namespace.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Balancing {
    pub(in crate::routing) method: BalanceMethod,
    pub(in crate::routing) affinity: Option<SessionAffinity>,
}

/// An endpoint in a table.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) endpoint: Arc<Endpoint>,
    /// The counters for the version of the node.
    pub(crate) version: VersionSlot,
    /// Empty if the node has no version.
    pub(crate) version_name: Arc<str>,
    /// See [`Candidate::side`].
    pub(crate) side: Option<Side>,
    /// Without affinity, the default value.
    pub(crate) key: NodeKey,
    pub(super) role: Role,
    /// See [`Candidate::is_rejected`].
    pub(crate) is_rejected: bool,
    /// See [`Candidate::scaled_weight`].
    weight: u32,
    /// The same for [`Candidate::share_percent`].
    ramped_weight: u32,
}

pub(super) fn backends<'a>(
    candidates: impl Iterator<Item = &'a Candidate<'a>>,
    balancing: &Balancing,
) -> Box<[Backend]> {
    // Neighbours usually have the same version, and share its text.
    let mut name = Arc::<str>::default();
    let backend = |it: &Candidate<'_>| {
        if *name != *it.version {
            name = it.version.into();
        }
        Backend {
            endpoint: Arc::clone(it.endpoint),
            version: it.version_slot,
            version_name: Arc::clone(&name),
            side: it.side,
            key: balancing
                .affinity
                .as_ref()
                .map(|affinity| affinity.key(it.endpoint, it.is_replica))
                .unwrap_or_default(),
            role: it.role,
            is_rejected: it.is_rejected(),
            weight: it.scaled_weight(100),
            ramped_weight: it.scaled_weight(it.share_percent),
        }
    };
    candidates.map(backend).collect()
}

impl Backend {
    /// Compares the requests in flight of all workers, relative to the weights.
    fn is_less_loaded_than(&self, other: &Self) -> bool {
        self.endpoint.in_flight() * u64::from(other.ramped_weight)
            < other.endpoint.in_flight() * u64::from(self.ramped_weight)
    }
}

/// Endpoints that get requests by their weights.
#[derive(Debug)]
pub(super) struct Group {
    /// Sorted by key.
    pub(super) backends: Box<[Backend]>,
    by_weight: WeightedIndex,
    method: BalanceMethod,
    /// False if the group was built from unreachable endpoints only.
    skips_unreachable: bool,
}

impl Group {
    /// Returns `None` if there are no candidates. All must have a weight.
    pub(in crate::routing) fn new(candidates: &[&Candidate<'_>], balancing: &Balancing) -> Option<Self> {
        // An ejection never empties a group, which would shift the share of its version to the others.
        let are_all_ejected = candidates.iter().all(|candidate| candidate.is_ejected);
        let serving = || candidates.iter().filter(|candidate| are_all_ejected || !candidate.is_ejected);

        let mut backends = backends(serving().copied(), balancing);
        backends.sort_by_key(|backend| backend.key);
        let weights: Vec<_> = backends.iter().map(|backend| backend.ramped_weight).collect();
        Some(Self {
            backends,
            by_weight: WeightedIndex::new(&weights)?,
            method: balancing.method,
            skips_unreachable: serving().any(|candidate| candidate.health != Health::Unreachable),
        })
    }

    pub(in crate::routing) fn is_of(&self, side: Side) -> bool {
        self.backends.first().is_some_and(|backend| backend.side == Some(side))
    }

    /// May return `None` although a few endpoints are usable.
    pub(in crate::routing) fn pick(
        &self,
        random: &mut fastrand::Rng,
        session: Option<&Session>,
        tried: impl Fn(&Endpoint) -> bool,
    ) -> Option<&Backend> {
        let is_usable = |index: usize| {
            let endpoint = &self.backends[index].endpoint;
            !(self.skips_unreachable && endpoint.is_unreachable() || tried(endpoint))
        };

        let index = match session.filter(|session| !session.is_new()) {
            Some(session) => self.pick_for(session, is_usable)?,
            None => self.pick_by_method(random, is_usable)?,
        };
        self.backends.get(index)
    }

    /// Ignores slow start, whose progress differs between gateways.
    fn pick_for(&self, session: &Session, is_usable: impl Fn(usize) -> bool) -> Option<usize> {
        let named = session.node().and_then(|key| self.backends.binary_search_by_key(&key, |it| it.key).ok());
        named.filter(|index| is_usable(*index)).or_else(|| {
            let nodes = self.backends.iter().map(|backend| (backend.key, backend.weight));
            rendezvous::winner(session.seed(), nodes, is_usable)
        })
    }

    fn pick_by_method(&self, random: &mut fastrand::Rng, is_usable: impl Fn(usize) -> bool) -> Option<usize> {
        let first =
            (0..PICKS_BEFORE_SEARCH).map(|_| self.by_weight.pick(random)).find(|index| is_usable(*index))?;
        let count = self.backends.len();
        if self.method == BalanceMethod::Weighted || count == 1 {
            return Some(first);
        }

        // The power of two choices: if all gateways took the least loaded node, they would flood it. The first wins a tie, so that
        // idle nodes get requests by weight.
        let second = (first + random.usize(1..count)) % count;
        let is_better = is_usable(second) && self.backends[second].is_less_loaded_than(&self.backends[first]);
        Some(if is_better { second } else { first })
    }
}
