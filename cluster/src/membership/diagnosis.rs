//! Turns what a member has learned about the others into a verdict, and into problems whose remedies work in that state.

use std::collections::BTreeMap;
use std::time::Duration;

use kenger_types::MemberId;
use kenger_types::cluster::{ClusterStatus, MemberStatus, Outage};
use kenger_types::problem::{Problem, Subject};
use kenger_types::reason::{self, Reason, code};

use super::first_start::FirstStart;
use crate::health::{Members, View};
use crate::peer::LinkFault;

/// The status of the cluster, with the problems of the cluster and of its members.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Diagnosis {
    pub status: ClusterStatus,
    pub problems: Vec<Problem>,
}

/// What a member has learned by asking all others.
pub(super) struct Survey {
    pub(super) status: ClusterStatus,
    pub(super) view: View,
    pub(super) leaderless_for: Duration,
    /// Why members have sent no report. Unlike the view, it is also known during an upgrade and before the first start.
    pub(super) faults: BTreeMap<MemberId, LinkFault>,
    pub(super) first_start: Option<FirstStart>,
}

impl Survey {
    /// Returns the members that respond to this one, or that are known to run although it cannot call them.
    fn running(&self) -> Members {
        let Self { status, view, .. } = self;
        let runs = |member: &&MemberStatus| {
            let is_cut_off = view.fault(status.member_id, member.id).is_some_and(LinkFault::breaks_link);
            let has_witness = view.vitals.keys().any(|witness| view.fault(*witness, member.id).is_none());
            member.is_reachable() || (is_cut_off && has_witness)
        };
        status.members.iter().filter(runs).map(|member| member.id).collect()
    }

    /// Returns false if something shows that a write through this member would fail.
    pub(super) fn expects_commit(&self) -> bool {
        let Self { status, view, .. } = self;
        let Some(leader) = status.leader_id.filter(|leader| !status.is_silent(*leader)) else { return false };
        let denies_it =
            view.vitals.contains_key(&leader) && !view.lead_of(leader).is_some_and(|lead| lead.commits);
        !denies_it && view.is_majority(&self.running())
    }

    /// `awaiting_snapshot` has the members that store no writes until they have a snapshot.
    pub(super) fn diagnose(mut self, commits: bool, awaiting_snapshot: &Members) -> Diagnosis {
        let running = self.running();
        let surplus =
            self.view.surplus(&(&self.view.sound(&running) - awaiting_snapshot)).filter(|_| commits);

        // Before the first start, members send no reports, but respond to probes.
        let first_start = self.first_start.as_ref().filter(|_| !commits);
        let blocked_start = first_start.and_then(FirstStart::problem);
        let is_waiting = |id| blocked_start.is_some() && first_start.is_some_and(|start| start.responds(id));

        let absent = self
            .status
            .members
            .iter()
            .filter(|member| !running.contains(&member.id) && !is_waiting(member.id));
        let mut faults: Vec<_> = absent.map(|member| self.absence(member, commits)).collect();
        faults.extend(running.iter().filter_map(|member| self.disk_problem(*member)));
        faults.extend(self.link_problems(&running));

        let unsound = &self.view.voters() - &self.view.sound(&running);
        let is_at_risk = |problem: &&mut Problem| {
            surplus == Some(0) && unsound.iter().any(|id| id.to_string() == problem.name)
        };
        for problem in faults.iter_mut().filter(is_at_risk) {
            problem.remedy = reason::quorum_at_risk(problem.remedy.clone());
        }

        // The status alone shows the warnings. Of outages and absences it knows less than the vitals.
        let mut warnings = self.status.problems();
        warnings.retain(|problem| {
            let is_explained = blocked_start.is_some() && problem.reason.code() == code::member_waits;
            problem.subject == Subject::Member && problem.reason.code() != code::member_down && !is_explained
        });
        let first = if commits {
            self.unfinished_change()
        } else {
            blocked_start.or_else(|| Some(self.outage(&running)))
        };

        // Followers still hear a leader that has lost its majority.
        let status = &mut self.status;
        status.leader_id = status.leader_id.filter(|_| commits || self.view.is_majority(&running));
        status.commits = Some(commits);
        status.failure_tolerance = Some(surplus.unwrap_or(0) as u64);
        Diagnosis { status: self.status, problems: first.into_iter().chain(faults).chain(warnings).collect() }
    }

    fn outage(&self, running: &Members) -> Problem {
        let Self { status, view, .. } = self;
        let problem = |reason, remedy| Problem::new(Subject::Cluster, "", reason, remedy);
        let not_committing = problem(reason::not_committing(status.member_id.0), reason::repair_members());
        let has_joined = !view.members.is_empty() && status.outage() != Some(Outage::WaitsForOperator);
        if !has_joined {
            return status.outage_problem().unwrap_or(not_committing);
        }

        let sound = view.sound(running);
        if let [old, new] = &view.voter_sets[..]
            && !view.is_majority(&sound)
        {
            return problem(reason::change_blocked(list(old), list(new)), reason::regain_quorum());
        }
        if !view.is_majority(running) {
            let voters = status.members.iter().filter(|member| member.voter);
            let (present, absent): (Vec<_>, Vec<_>) = voters.partition(|member| member.is_reachable());
            let silent = list(absent.iter().map(|member| format!("{} ({})", member.id, member.api)));
            let all = present.len() + absent.len();
            return problem(
                reason::no_quorum(status.member_id.0, present.len() as u64, all as u64, silent),
                reason::regain_quorum(),
            );
        }

        // Another member's log may have a change of the membership after which these members are no majority.
        let is_overdue = self.leaderless_for > 2 * view.timing.commit_timeout;
        if is_overdue && running.len() < status.members.len() && view.is_majority(&sound) {
            return problem(reason::no_leader(status.member_id.0), reason::regain_quorum());
        }
        let election_helps = !is_overdue && view.is_majority(&sound) && sound.contains(&status.member_id);
        status.outage_problem().filter(|_| election_helps).unwrap_or(not_committing)
    }

    fn unfinished_change(&self) -> Option<Problem> {
        let [old, new] = &self.view.voter_sets[..] else { return None };
        let member = *old.symmetric_difference(new).next()?;
        let command = if new.contains(&member) { "promote" } else { "remove" };
        let remedy = reason::finish_change(format!("{command} {member}"));
        Some(Problem::new(Subject::Member, member, reason::change_unfinished(member.0), remedy))
    }

    /// `member replace` is a write, so it is advised only if the cluster `commits`.
    fn absence(&self, member: &MemberStatus, commits: bool) -> Problem {
        let MemberStatus { id, peer, api, .. } = member;
        let asked = self.status.member_id;
        let or_replace = |remedy| if commits { reason::or_replace_member(remedy, id.0) } else { remedy };
        let remedy = match self.faults.get(id) {
            Some(LinkFault::OtherSecret) => reason::share_secret(asked.0),
            Some(LinkFault::Foreign) => reason::free_address(peer),
            _ if self.view.members.is_empty() => reason::check_member(),
            Some(LinkFault::Rejected) => or_replace(reason::restore_identity(id.0, peer)),
            Some(LinkFault::Closed) => or_replace(reason::start_member(peer)),
            _ => or_replace(reason::wake_member(peer)),
        };

        // A rejection ends with advice that does not know whether there is a quorum.
        let cause = member.problem.as_deref().unwrap_or_default();
        let cause =
            cause.split_once("; ").filter(|(_, advice)| advice.contains('`')).map_or(cause, |(fact, _)| fact);
        Problem::new(Subject::Member, id, reason::member_down(id.0, api, cause), remedy)
    }

    fn disk_problem(&self, member: MemberId) -> Option<Problem> {
        let stalled = reason::disk_stalled(member.0, self.view.disk_stall(member)?.as_secs());
        Some(Problem::new(Subject::Member, member, stalled, reason::repair_disk()))
    }

    /// Lists each failing link once, under the member that has most of them.
    fn link_problems(&self, running: &Members) -> Vec<Problem> {
        let view = &self.view;
        let is_known = |fault| fault != LinkFault::Untested;
        // A member whose disk hangs cannot admit a restarted one, through no fault of the link.
        let mut rest = running.clone();
        rest.retain(|member| view.disk_stall(*member).is_none());

        let mut problems = Vec::new();
        for culprit in view.culprits(&rest, is_known) {
            rest.remove(&culprit);
            for is_inbound in [true, false] {
                let fault_with = |other: &MemberId| {
                    let fault =
                        if is_inbound { view.fault(*other, culprit) } else { view.fault(culprit, *other) };
                    fault.filter(|fault| is_known(*fault))
                };
                let Some(fault) = rest.iter().filter_map(fault_with).max() else { continue };
                let others = rest.iter().filter(|other| fault_with(other).is_some()).copied().collect();
                problems.push(self.link_problem(culprit, &others, is_inbound, fault));
            }
        }
        problems
    }

    fn link_problem(
        &self,
        member: MemberId,
        others: &Members,
        is_inbound: bool,
        fault: LinkFault,
    ) -> Problem {
        let (reason, callees) = if is_inbound {
            (reason::inbound_link_failing(member.0, list(others), describe(fault)), &Members::from([member]))
        } else {
            (reason::outbound_link_failing(member.0, list(others), describe(fault)), others)
        };
        let callees = self.status.members.iter().filter(|listed| callees.contains(&listed.id));
        let remedy = match others.first() {
            Some(other) if fault == LinkFault::OtherSecret => reason::share_secret(other.0),
            _ => reason::repair_link(list(callees.map(|callee| &callee.peer))),
        };
        Problem::new(Subject::Member, member, reason, remedy)
    }
}

fn describe(fault: LinkFault) -> Reason {
    match fault {
        LinkFault::NoNewConnections => reason::link_only_open(),
        LinkFault::Closed => reason::link_closed(),
        LinkFault::Untested | LinkFault::Silent => reason::link_silent(),
        LinkFault::Stalled => reason::link_stalled(),
        LinkFault::Foreign | LinkFault::Rejected => reason::link_foreign(),
        LinkFault::OtherSecret => reason::link_other_secret(),
    }
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
