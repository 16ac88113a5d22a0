//! Holds the leases of one session. Reads no clock, takes no lock and never waits.
//!
//! A lease takes about 90 bytes. A scan of 100,000 leases takes a millisecond. It is made only when the
//! earliest deadline of the last scan has come, which is about once in a time to live while all nodes send
//! heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use kenger_state::{Command, LeaseEffect, NodeEpoch, State};
use kenger_types::{NodeId, NodeStatus, TtlSeconds};
use tokio::time::Instant;

use super::clock::LeaseTime;
use crate::config::LeaseTimes;
use crate::outcome::NodeAges;

/// The leases of all nodes in the state. Follows the state by its [`LeaseEffect`]s.
#[derive(Debug)]
pub(super) struct LeaseTable {
    leases: BTreeMap<NodeId, Lease>,
    /// Nodes whose expiry was proposed, until any effect on them is observed.
    proposed: BTreeSet<NodeId>,
    /// A lower bound of all deadlines.
    earliest: LeaseTime,
    times: LeaseTimes,
    created: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    epoch: u64,
    ttl_seconds: Option<NonZeroU32>,
    /// The lease never ends. Heartbeats are acknowledged all the same.
    is_static: bool,
    is_online: bool,
    /// An `Expire` of the node was proposed, and no effect on it was observed since.
    is_proposed: bool,
    /// The time to live counts from here.
    renewed: LeaseTime,
    /// The last heartbeat or registration in this session. It decides nothing about the lease.
    heard: Option<Offset>,
    /// The last registration or return in this session.
    registered: Option<Offset>,
}

/// An instant in half its size: nanoseconds since an origin, counted from 1.
#[derive(Debug, Clone, Copy)]
struct Offset(NonZeroU64);

impl Offset {
    fn between(origin: Instant, instant: Instant) -> Self {
        let nanos = u64::try_from((instant - origin).as_nanos()).unwrap_or(u64::MAX);
        Self(NonZeroU64::MIN.saturating_add(nanos))
    }

    fn after(self, origin: Instant) -> Instant {
        origin + Duration::from_nanos(self.0.get() - 1)
    }
}

fn seconds(ttl: Option<TtlSeconds>) -> Option<NonZeroU32> {
    NonZeroU32::new(ttl?.get())
}

/// A proposed expiry of one node, whose outcome is open.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProposedExpiry {
    seen: NodeEpoch,
    /// An online node goes offline, an offline one is deleted.
    was_online: bool,
}

/// The state of a node's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Liveness {
    /// Online, with its own time to live or the default.
    Alive { ttl: Duration },
    /// Offline or about to expire. Only a `Return` command brings the node back.
    MustReturn,
    /// There is no such node.
    Unknown,
}

/// Counts of a leader's leases, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaseStats {
    /// Online nodes.
    pub online: usize,
    /// Offline nodes.
    pub offline: usize,
    /// Online and offline nodes whose expiry was proposed, with an open outcome.
    pub expiring: usize,
    /// Time that was not counted since this member began to lead, because it was stopped or had no quorum.
    pub given_back: Duration,
}

impl LeaseTable {
    /// Gives every node of the state a full time to live from `at` on, also to offline nodes.
    pub(super) fn full(state: &State, at: LeaseTime, now: Instant, times: LeaseTimes) -> Self {
        let lease = |node: &kenger_state::NodeRecord| Lease {
            epoch: node.epoch,
            ttl_seconds: seconds(node.ttl_seconds),
            is_static: node.is_static,
            is_online: node.status == NodeStatus::Online,
            is_proposed: false,
            renewed: at,
            heard: None,
            registered: None,
        };
        let leases: BTreeMap<_, _> = state.nodes().map(|node| (node.id, lease(node))).collect();
        let earliest = leases.values().map(|lease| lease.deadline(&times)).min().unwrap_or(LeaseTime::NEVER);
        Self { leases, proposed: BTreeSet::new(), earliest, times, created: now }
    }

    /// Records a heartbeat. Renews the lease only if the node is online and no expiry of it was proposed.
    pub(super) fn renew(&mut self, id: NodeId, at: LeaseTime, now: Instant) -> Liveness {
        let liveness = self.liveness(id);
        if let (Liveness::Alive { .. }, Some(lease)) = (liveness, self.leases.get_mut(&id)) {
            lease.renewed = lease.renewed.max(at);
            lease.heard = Some(Offset::between(self.created, now));
        }
        liveness
    }

    pub(super) fn liveness(&self, id: NodeId) -> Liveness {
        match self.leases.get(&id) {
            None => Liveness::Unknown,
            Some(lease)
                if lease.is_online && (!lease.is_proposed || mutant::is(Mutant::RenewWhileExpiring)) =>
            {
                Liveness::Alive { ttl: lease.ttl(&self.times) }
            }
            Some(_) => Liveness::MustReturn,
        }
    }

    /// Follows an effect of an applied command.
    pub(super) fn observe(&mut self, effect: LeaseEffect, at: LeaseTime, now: Instant) {
        match effect {
            LeaseEffect::Renewed { id, epoch, ttl, is_static } => self.put(
                id,
                Lease {
                    epoch,
                    ttl_seconds: seconds(ttl),
                    is_static,
                    is_online: true,
                    is_proposed: false,
                    renewed: at,
                    heard: Some(Offset::between(self.created, now)),
                    registered: Some(Offset::between(self.created, now)),
                },
            ),
            LeaseEffect::Offline { id, epoch } => {
                if let Some(lease) = self.leases.get(&id).copied() {
                    self.put(id, Lease { epoch, is_online: false, is_proposed: false, ..lease });
                }
            }
            LeaseEffect::TtlChanged { id, ttl } => {
                if let Some(lease) = self.leases.get_mut(&id) {
                    lease.ttl_seconds = seconds(ttl);
                    self.earliest = self.earliest.min(lease.deadline(&self.times));
                }
            }
            LeaseEffect::Removed { id } => {
                self.leases.remove(&id);
                self.proposed.remove(&id);
            }
        }
    }

    fn put(&mut self, id: NodeId, lease: Lease) {
        self.earliest = self.earliest.min(lease.deadline(&self.times));
        self.proposed.remove(&id);
        self.leases.insert(id, lease);
    }

    /// Returns true if [`LeaseTable::expire`] may have nodes to propose.
    pub(super) fn is_due(&self, at: LeaseTime) -> bool {
        at >= self.earliest || !self.proposed.is_empty()
    }

    /// Returns true if the outcome of a proposed expiry is open.
    pub(super) fn has_open_expiries(&self) -> bool {
        !self.proposed.is_empty()
    }

    /// Returns the proposed expiries whose outcome is open.
    pub(super) fn proposed(&self) -> Vec<ProposedExpiry> {
        let leases = self.proposed.iter().filter_map(|id| Some((*id, self.leases.get(id)?)));
        leases
            .map(|(id, lease)| ProposedExpiry {
                seen: NodeEpoch { id, epoch: lease.epoch },
                was_online: lease.is_online,
            })
            .collect()
    }

    /// Marks nodes whose expiry was proposed from an earlier table and may still be committed, unless they
    /// have changed since.
    pub(super) fn mark_again(&mut self, proposed: &[ProposedExpiry]) {
        for ProposedExpiry { seen, was_online } in proposed {
            if let Some(lease) = self.leases.get_mut(&seen.id)
                && lease.epoch == seen.epoch
                && lease.is_online == *was_online
            {
                lease.is_proposed = true;
                self.proposed.insert(seen.id);
            }
        }
    }

    /// Returns the next expiry to propose, with at most `max` nodes: first earlier proposals with an open
    /// outcome, then nodes whose deadline has come. Marks all of them, so that their heartbeats wait for a
    /// `Return` from now on. The caller has no other expiry under way.
    pub(super) fn expire(&mut self, at: LeaseTime, max: usize) -> Option<Command> {
        self.mark_due(at, max);
        let (mut offline, mut delete) = (Vec::new(), Vec::new());
        for ProposedExpiry { seen, was_online } in self.proposed().into_iter().take(max) {
            if was_online { offline.push(seen) } else { delete.push(seen) }
        }
        (!offline.is_empty() || !delete.is_empty()).then_some(Command::Expire { offline, delete })
    }

    /// Marks nodes whose deadline has come, until `max` nodes are marked.
    fn mark_due(&mut self, at: LeaseTime, max: usize) {
        if at < self.earliest {
            return;
        }
        let mut earliest = LeaseTime::NEVER;
        for (id, lease) in self.leases.iter_mut().filter(|(_, lease)| !lease.is_proposed) {
            let deadline = lease.deadline(&self.times);
            if at < deadline {
                earliest = earliest.min(deadline);
            } else if self.proposed.len() < max {
                lease.is_proposed = true;
                self.proposed.insert(*id);
            } else {
                // The next scan finds the rest.
                earliest = deadline;
                break;
            }
        }
        self.earliest = earliest;
    }

    /// Returns the last heartbeat or registration of a node in this session.
    pub(super) fn last_heard(&self, id: NodeId) -> Option<Instant> {
        Some(self.leases.get(&id)?.heard?.after(self.created))
    }

    /// Returns `None` if there is no such node.
    pub(super) fn ages(&self, id: NodeId, now: Instant) -> Option<NodeAges> {
        let lease = self.leases.get(&id)?;
        let age = |offset: Offset| now.saturating_duration_since(offset.after(self.created));
        Some(NodeAges { id, heard: lease.heard.map(age), registered: lease.registered.map(age) })
    }

    /// Scans all leases. The caller sets `given_back`, which only the clock knows.
    pub(super) fn stats(&self) -> LeaseStats {
        let online = self.leases.values().filter(|lease| lease.is_online).count();
        LeaseStats {
            online,
            offline: self.leases.len() - online,
            expiring: self.proposed.len(),
            given_back: Duration::ZERO,
        }
    }
}

impl Lease {
    /// Returns the node's own time to live, or the default.
    fn ttl(&self, times: &LeaseTimes) -> Duration {
        self.ttl_seconds.map_or(times.ttl, |ttl| Duration::from_secs(ttl.get().into()))
    }

    /// Returns when the node must go offline, or be deleted if it is offline.
    fn deadline(&self, times: &LeaseTimes) -> LeaseTime {
        if self.is_static {
            return LeaseTime::NEVER;
        }
        if self.heard.is_none() && mutant::is(Mutant::NoGrace) {
            return LeaseTime::START;
        }
        let ttl = self.ttl(times);
        if self.is_online {
            self.renewed.after(ttl)
        } else {
            // A time to live above the default delays the deletion by the difference.
            self.renewed.after(times.delete_after).after(ttl.saturating_sub(times.ttl))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_restores_its_instant() {
        let origin = Instant::now();
        for elapsed in [Duration::ZERO, Duration::from_nanos(1), Duration::from_secs(3_650 * 86_400)] {
            assert_eq!(Offset::between(origin, origin + elapsed).after(origin), origin + elapsed);
        }
    }
}
