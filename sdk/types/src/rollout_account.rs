//! One account of a rollout: what a member tells about it, and what `kengerctl` and the dashboard show.
//!
//! A [`Rollout`] has the plan. The account has what is in effect, and claims nothing that cannot be known.

use std::collections::BTreeMap;

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::api::{RolloutDetails, RolloutNow};
use crate::reason::{self, Reason, code};
use crate::rollout::{Evidence, Rollout, RolloutState};
use crate::{NamespaceName, Share};

#[cfg(test)]
mod tests;

/// The state of a namespace's last rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RolloutAccount {
    /// The state in one sentence, without the rollout's `reason`. It is the same for all services of a release.
    pub summary: Reason,
    /// The share of the new version that is in effect. Absent if it is unknown, and after the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<Share>,
    /// All steps.
    pub steps: Vec<Step>,
    /// The services of the release whose new version has no available node, while the first step has not begun.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting_for: Vec<NamespaceName>,
    /// The paths that block the release until they work or are accepted, by service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub paths_to_accept: BTreeMap<NamespaceName, Vec<String>>,
    /// The requests of the current step, or else of the last decision. Absent if nothing has measured them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<Evidence>,
}

/// A step of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RolloutStep")]
#[non_exhaustive]
pub struct Step {
    /// The planned share of the new version.
    pub share: Share,
    /// What has become of the step.
    pub status: StepStatus,
    /// How long it has lasted, if it has ended and the audit log still has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
}

/// What has become of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Display)]
#[serde(rename_all = "snake_case")]
#[display(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StepStatus {
    /// The leader has judged it, and ended it.
    Passed,
    /// An operator has ended it.
    Promoted,
    /// `promote --full` has left it out.
    Skipped,
    /// The rollout is blocked in it, or was when an operator ended it.
    Blocked,
    /// The rollout is running or paused in it.
    Current,
    /// The rollout was rolled back or aborted in it.
    Stopped,
    /// The rollout has not reached it.
    Pending,
    /// It is over, and nothing more is known.
    #[serde(other)]
    Ended,
}

/// What is known about one service of a release.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct ServiceState<'a> {
    pub ns: &'a NamespaceName,
    pub rollout: &'a Rollout,
    pub details: &'a RolloutDetails,
    pub now: Option<&'a RolloutNow>,
    /// `None` for a client, which has only the verdict to tell whether a version has nodes.
    pub nodes: Option<Nodes>,
}

/// The nodes of a service's two versions.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct Nodes {
    /// The version has an online node with a weight.
    pub has_canary: bool,
    pub has_stable: bool,
    /// A sticky key or session affinity keeps API clients where they are.
    pub are_sticky: bool,
}

/// A change from one step to a later one, or to the end of a rollout.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct StepChange {
    pub at_ms: u64,
    pub from_step: u8,
    pub to_step: u8,
    pub was_blocked: bool,
    pub is_by_leader: bool,
}

impl ServiceState<'_> {
    fn verdict_has(&self, codes: &[&str]) -> bool {
        self.details.verdict_reason().is_some_and(|verdict| codes.iter().any(|code| verdict.has(code)))
    }

    fn lacks_canary(&self) -> bool {
        self.nodes.is_some_and(|nodes| !nodes.has_canary)
            || self.verdict_has(&[code::no_node_online, code::no_node_healthy])
    }

    /// A version without a node leaves its requests to the other one. Gateways may also still use its silent nodes.
    fn may_miss_share(&self) -> bool {
        let lacks_stable = self.nodes.is_some_and(|nodes| !nodes.has_stable)
            || self.verdict_has(&[code::nothing_to_compare, code::no_way_back, code::unopposed]);
        let lacks_requests = self.lacks_canary() || self.verdict_has(&[code::no_requests]);
        lacks_stable || (self.rollout.step > 0 && lacks_requests) || self.is_diverted()
    }

    /// Only gateways move visitors back.
    fn is_diverted(&self) -> bool {
        !self.details.options.diverted.is_empty() && self.now.is_none_or(|now| now.reporting > 0)
    }

    fn moves_all_clients(&self) -> bool {
        self.nodes.is_some_and(|nodes| !nodes.are_sticky) && self.now.is_some_and(|now| now.direct_calls == 0)
    }

    fn evidence(&self) -> Option<Evidence> {
        let now = self.now.filter(|_| self.rollout.state.is_active());
        let evidence = now.map_or(self.rollout.evidence, |now| now.evidence);
        let has_requests = evidence.canary.requests > 0 || evidence.stable.requests > 0;
        (has_requests || now.is_some_and(|now| now.reporting > 0)).then_some(evidence)
    }
}

impl RolloutAccount {
    /// `release` has the services that the reader may see, including `own`. `changes` are those that are still known.
    #[doc(hidden)]
    pub fn new(own: &ServiceState<'_>, release: &[ServiceState<'_>], changes: &[StepChange]) -> Self {
        let rollout = own.rollout;
        let mut account = Self {
            summary: headline(rollout),
            share: None,
            steps: (1..)
                .zip(rollout.steps.iter())
                .map(|(number, share)| step(own, number, share, changes))
                .collect(),
            waiting_for: Vec::new(),
            paths_to_accept: BTreeMap::new(),
            evidence: own.evidence(),
        };
        if !rollout.state.is_active() {
            return account;
        }

        let changed = release.iter().filter(|service| !service.details.changed_paths.is_empty());
        account.paths_to_accept =
            changed.map(|service| (service.ns.clone(), service.details.changed_paths.clone())).collect();

        // The services follow each other's choice of version, and one that the reader does not see may be the cause of a block.
        let is_partial = release.len() <= rollout.with.len();
        let is_uncertain = release.iter().any(ServiceState::may_miss_share)
            || (is_partial && rollout.state != RolloutState::Running && rollout.step > 0);
        account.share = (!is_uncertain).then_some(rollout.share);

        let Rollout { step, steps, share, with, .. } = rollout;
        let [new, old] = versions(rollout);
        if *step == 0 {
            account.wait_for(rollout, release);
        } else if !is_uncertain {
            account.summary = reason::rollout_share(state(rollout), *step, steps.count(), new, share);
        } else if !is_partial && release.iter().all(ServiceState::is_diverted) {
            account.summary = reason::rollout_diverted(state(rollout), *step, steps.count(), old);
            account.share = (with.is_empty() && own.moves_all_clients()).then_some(Share::NONE);
        } else {
            account.summary = reason::rollout_share_uncertain(state(rollout), *step, steps.count(), share);
        }
        account
    }

    fn wait_for(&mut self, rollout: &Rollout, release: &[ServiceState<'_>]) {
        let mut missing: Vec<_> = release.iter().filter(|service| service.lacks_canary()).collect();
        missing.sort_by_key(|service| service.ns);
        self.waiting_for = missing.iter().map(|service| service.ns.clone()).collect();

        if rollout.state == RolloutState::Waiting && !rollout.with.is_empty() && !missing.is_empty() {
            let names =
                missing.iter().map(|service| format!("{} ({})", service.rollout.to.label(), service.ns));
            self.summary = reason::rollout_waiting(reason::verbatim(names.collect::<Vec<_>>().join(", ")));
        }
    }
}

/// Describes the state of a rollout as far as its record alone tells it, and so without a share.
pub fn headline(rollout: &Rollout) -> Reason {
    let [new, old] = versions(rollout);
    match rollout.state {
        RolloutState::Waiting => reason::rollout_waiting(new),
        RolloutState::Done => reason::rollout_done(new, old),
        RolloutState::RolledBack => reason::rollout_rolled_back(old),
        RolloutState::Aborted => reason::rollout_aborted(old),
        _ if rollout.step == 0 => reason::rollout_before_steps(state(rollout)),
        _ => reason::rollout_step(state(rollout), rollout.step, rollout.steps.count()),
    }
}

/// Names the new and the old version.
fn versions(rollout: &Rollout) -> [Reason; 2] {
    match rollout.with.is_empty() {
        true => [&rollout.to, &rollout.from].map(|version| reason::verbatim(version.label())),
        false => [reason::each_new_version(), reason::old_versions()],
    }
}

/// Names the state of a rollout that is neither waiting nor over.
fn state(rollout: &Rollout) -> Reason {
    match rollout.state {
        RolloutState::Blocked => reason::state_blocked(),
        RolloutState::Paused => reason::state_paused(),
        _ => reason::state_running(),
    }
}

fn step(own: &ServiceState<'_>, number: u8, share: Share, changes: &[StepChange]) -> Step {
    let rollout = own.rollout;
    let begin = changes.iter().find(|change| change.from_step < number && change.to_step == number);
    let end = changes.iter().find(|change| change.from_step == number);
    let is_skipped = changes.iter().any(|change| change.from_step < number && number < change.to_step);

    let status = match (rollout.state, end) {
        _ if number > rollout.step => StepStatus::Pending,
        (RolloutState::Blocked, _) if number == rollout.step => StepStatus::Blocked,
        (RolloutState::RolledBack | RolloutState::Aborted, _) if number == rollout.step => {
            StepStatus::Stopped
        }
        (state, _) if number == rollout.step && state.is_active() => StepStatus::Current,
        _ if is_skipped => StepStatus::Skipped,
        (_, Some(end)) if end.was_blocked => StepStatus::Blocked,
        (_, Some(end)) if !end.is_by_leader => StepStatus::Promoted,
        // Without a stable version, the leader ends steps unjudged.
        (_, Some(_)) if !own.verdict_has(&[code::unopposed]) => StepStatus::Passed,
        _ => StepStatus::Ended,
    };
    let seconds = begin.zip(end).map(|(begin, end)| end.at_ms.saturating_sub(begin.at_ms) / 1_000);
    Step { share, status, seconds }
}
