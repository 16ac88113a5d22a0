//! Concludes from the members' vitals who works, and who should lead.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kenger_types::MemberId;

use crate::config::Timing;
use crate::peer::{Lead, LinkFault, Vitals};

/// A member is at fault if it is this many times slower than others. A leader has more work than its followers, which must
/// not suffice.
pub(crate) const MUCH_SLOWER: u32 = 8;

/// The others need this long to replace their connections to a member that has restarted.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

pub(crate) type Members = BTreeSet<MemberId>;

/// What one member knows of all. It assumes no fault that nobody has reported.
pub(crate) struct View {
    pub(crate) timing: Timing,
    /// Including learners.
    pub(crate) members: Members,
    /// Two sets during a change of the membership, each of which needs a majority.
    pub(crate) voter_sets: Vec<Members>,
    /// Of the members that were heard lately.
    pub(crate) vitals: BTreeMap<MemberId, Vitals>,
}

impl View {
    pub(crate) fn voters(&self) -> Members {
        self.voter_sets.iter().flatten().copied().collect()
    }

    /// Returns how many of `members` a majority could do without, or `None` if they are none.
    pub(crate) fn surplus(&self, members: &Members) -> Option<usize> {
        let surplus =
            |voters: &Members| voters.intersection(members).count().checked_sub(voters.len() / 2 + 1);
        self.voter_sets.iter().map(surplus).min().flatten()
    }

    pub(crate) fn is_majority(&self, members: &Members) -> bool {
        self.surplus(members).is_some()
    }

    pub(crate) fn lead_of(&self, member: MemberId) -> Option<&Lead> {
        self.vitals.get(&member)?.lead.as_ref()
    }

    /// Returns how long a member has waited for its disk, if that is longer than a write may take, or a stall that a majority
    /// does not share.
    pub(crate) fn disk_stall(&self, member: MemberId) -> Option<Duration> {
        let wait = self.vitals.get(&member)?.disk_wait;
        if wait < self.timing.stall_limit() {
            return None;
        }

        let is_faster = |other: &Vitals| other.disk_wait.max(other.last_sync) < wait / MUCH_SLOWER;
        let faster = self.vitals.iter().filter(|(_, vitals)| is_faster(vitals)).map(|(id, _)| *id).collect();
        (wait >= self.timing.commit_timeout || self.is_majority(&faster)).then_some(wait)
    }

    pub(crate) fn fault(&self, from: MemberId, to: MemberId) -> Option<LinkFault> {
        let fault = *self.vitals.get(&from)?.links.get(&to)?;
        let has_restarted = self.vitals.get(&to).is_some_and(|vitals| vitals.uptime < RECONNECT_TIME);
        Some(if has_restarted { LinkFault::Untested } else { fault })
    }

    /// Returns whether `me`, whose view this is, has lately heard from another member over a link that works.
    pub(crate) fn hears(&self, me: MemberId, other: MemberId) -> bool {
        self.vitals.contains_key(&other) && !self.fault(me, other).is_some_and(LinkFault::breaks_link)
    }

    fn faults_between(&self, a: MemberId, b: MemberId) -> impl Iterator<Item = LinkFault> {
        self.fault(a, b).into_iter().chain(self.fault(b, a))
    }

    /// Returns the members with a working disk and no fault that `counts` in either direction of their link with `leader`.
    fn linked_with(&self, leader: MemberId, counts: impl Fn(LinkFault) -> bool) -> Members {
        let works = |member: &MemberId| {
            self.disk_stall(*member).is_none() && !self.faults_between(leader, *member).any(&counts)
        };
        self.members.iter().copied().filter(works).collect()
    }

    /// Returns the members that can store the entries of `leader`.
    pub(super) fn replicas_of(&self, leader: MemberId) -> Members {
        let mut replicas = self.linked_with(leader, |_| false);
        replicas.retain(|member| !self.fault(leader, *member).is_some_and(LinkFault::breaks_link));
        replicas
    }

    /// Returns the members that can replicate from `leader`, and forward requests to it.
    pub(crate) fn served_by(&self, leader: MemberId) -> Members {
        self.linked_with(leader, LinkFault::breaks_link)
    }

    /// Returns how many voters `leader` would serve, and how many of these could also reconnect. `None` if it cannot lead.
    fn rank(&self, leader: MemberId, trusts_untested: bool) -> Option<(usize, usize)> {
        let counts = |fault| fault != LinkFault::Untested || !trusts_untested;
        let served = self.linked_with(leader, |fault| counts(fault) && fault != LinkFault::NoNewConnections);
        let flawless = self.linked_with(leader, counts);

        let voters = self.voters();
        let can_lead = served.contains(&leader) && self.is_majority(&served);
        can_lead.then(|| (served.intersection(&voters).count(), flawless.intersection(&voters).count()))
    }

    /// Returns the other voters that are known to be able to lead.
    pub(crate) fn candidates(&self, leader: MemberId) -> Members {
        let is_able =
            |id: &MemberId| *id != leader && self.vitals.contains_key(id) && self.rank(*id, false).is_some();
        self.voters().into_iter().filter(is_able).collect()
    }

    /// Returns the best candidates, if they would serve more voters than `leader`. Doubts count for `leader`, and the order is
    /// strict, so the same faults never move leadership back.
    pub(crate) fn better_than(&self, leader: MemberId) -> Members {
        let mut candidates = self.candidates(leader);
        let best = candidates.iter().filter_map(|id| self.rank(*id, false)).max();
        let is_better = best > self.rank(leader, true);
        candidates.retain(|id| is_better && self.rank(*id, false) == best);
        candidates
    }

    /// Orders `voters` by how well they would lead, and leaves out those that are known to be unable. Equal ones keep their order.
    pub(crate) fn successors(&self, mut voters: Vec<MemberId>) -> Vec<MemberId> {
        voters.retain(|id| self.rank(*id, true).is_some());
        voters.sort_by_key(|id| Reverse((self.rank(*id, false), self.rank(*id, true))));
        voters
    }

    /// Returns the best of the ordered `successors` if they are known to be able to lead.
    pub(crate) fn best_of(&self, successors: &[MemberId]) -> impl Iterator<Item = MemberId> {
        let best = successors.first().and_then(|id| self.rank(*id, false));
        let is_best = move |id: &MemberId| best.is_some() && self.rank(*id, false) == best;
        successors.iter().copied().filter(move |id| is_best(id) && self.vitals.contains_key(id))
    }

    /// Returns the voters that `leader` has trouble with, and that all of `rivals` claim to serve.
    pub(crate) fn disputed(&self, leader: MemberId, rivals: &Members) -> Members {
        let mut disputed = &self.voters() - &self.linked_with(leader, |fault| fault != LinkFault::Untested);
        disputed.retain(|member| rivals.iter().all(|rival| self.served_by(*rival).contains(member)));
        disputed
    }

    /// Returns few of `members` that explain all faults between them that `count`, the one with the most faults first.
    pub(crate) fn culprits(&self, members: &Members, counts: impl Fn(LinkFault) -> bool) -> Vec<MemberId> {
        let mut rest = members.clone();
        let mut culprits = Vec::new();
        loop {
            let faults_of = |member: &MemberId| {
                let to =
                    rest.iter().filter(|other| self.fault(**other, *member).is_some_and(&counts)).count();
                let from =
                    rest.iter().filter(|other| self.fault(*member, **other).is_some_and(&counts)).count();
                (to + from, to, *member)
            };
            let Some((1.., _, culprit)) = rest.iter().map(faults_of).max() else { return culprits };
            rest.remove(&culprit);
            culprits.push(culprit);
        }
    }

    /// Returns those of `running` whose disks work, and which all reach each other. Any majority of them can continue alone.
    pub(crate) fn sound(&self, running: &Members) -> Members {
        let mut sound = running & &self.voters();
        sound.retain(|member| self.disk_stall(*member).is_none());
        &sound - &self.culprits(&sound, LinkFault::breaks_link).into_iter().collect()
    }
}

#[cfg(test)]
mod tests;
