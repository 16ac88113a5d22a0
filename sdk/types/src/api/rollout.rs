//! Requests about rollouts.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::reason::{self, Reason};
use crate::rollout::{Evidence, Rollout, RolloutState};
use crate::rollout_account::RolloutAccount;
use crate::rollout_options::RolloutOptions;
use crate::{NamespaceName, Revision};

pub(crate) mod paths {
    /// `GET`: the [rollouts](super::NamespaceRollouts) of all namespaces, or of those in `ns`.
    pub const ROLLOUT_LIST: &str = "/api/upstream/rollout/list";
    /// `POST` [`RolloutRequest`](crate::api::RolloutRequest), returns the [rollout](crate::rollout::Rollout).
    pub const ROLLOUT_START: &str = "/api/upstream/rollout/start";
    /// `POST` [`RolloutSelect`](super::RolloutSelect), answers with the [rollout](crate::rollout::Rollout).
    pub const ROLLOUT_PAUSE: &str = "/api/upstream/rollout/pause";
    /// As [`ROLLOUT_PAUSE`].
    pub const ROLLOUT_RESUME: &str = "/api/upstream/rollout/resume";
    /// `POST` [`RolloutPromote`](super::RolloutPromote), responds with the [rollout](crate::rollout::Rollout).
    pub const ROLLOUT_PROMOTE: &str = "/api/upstream/rollout/promote";
    /// As [`ROLLOUT_PAUSE`].
    pub const ROLLOUT_ABORT: &str = "/api/upstream/rollout/abort";
    /// `POST` [`RolloutAccept`](super::RolloutAccept), responds with [`AcceptedPaths`](super::AcceptedPaths).
    pub const ROLLOUT_ACCEPT: &str = "/api/upstream/rollout/accept";
}

/// Body of `rollout/pause`, `resume`, `promote` and `abort`. If the rollout belongs to a release of several services, the request
/// concerns all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RolloutSelect {
    /// The name of the namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// Only for `promote`: skip all steps but the last.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub full: bool,
    /// If set, the request is rejected unless the active rollout has this id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Revision>,
}

impl RolloutSelect {
    /// Selects the active rollout, if it has this id, or whichever it is.
    pub const fn new(ns: NamespaceName, rollout: Option<Revision>) -> Self {
        Self { ns, full: false, rollout }
    }
}

/// Body of `rollout/promote`. With `from_step`, the request is idempotent, so a retry cannot skip a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RolloutPromote {
    /// The name of the namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// Skip all steps but the last.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub full: bool,
    /// If set, the request is rejected unless the last rollout of the namespace has this id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Revision>,
    /// The step to end. If the rollout is beyond it, the request succeeds without a change. Default: the current step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_step: Option<u8>,
}

impl RolloutPromote {
    /// Ends the step that `rollout` is in, and no other.
    pub fn new(ns: NamespaceName, rollout: &Rollout) -> Self {
        Self { ns, full: false, rollout: Some(rollout.id), from_step: Some(rollout.step) }
    }

    /// Returns whether `rollout` is where this request would take it, or further.
    pub fn is_fulfilled(&self, rollout: &Rollout) -> bool {
        let Some(from_step) = self.from_step else { return false };
        if self.rollout.is_some_and(|id| id != rollout.id) {
            return false;
        }

        match rollout.state {
            RolloutState::Done => from_step <= rollout.step,
            state => state.is_active() && from_step < rollout.step && (!self.full || rollout.is_last_step()),
        }
    }
}

/// Body of `rollout/accept`: declares that the changes of some paths of one namespace are intended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RolloutAccept {
    /// The name of the namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// Names such as `POST /orders/*`, or examples of changed paths such as `/orders/17`. Without a method: the only one
    /// that has changed, or else GET. Default: the rollout's current `changed_paths`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// If set, the request is rejected unless the active rollout has this id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Revision>,
}

impl RolloutAccept {
    /// Accepts these paths, or without any, all that have changed.
    pub fn new(ns: NamespaceName, paths: Vec<String>) -> Self {
        Self { ns, paths, rollout: None }
    }
}

/// Response of `rollout/accept`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AcceptedPaths {
    /// All accepted paths of the rollout, also those of earlier requests.
    pub accepted: BTreeSet<String>,
    /// The paths that still hold the rollout.
    pub changed_paths: Vec<String>,
}

/// The fields that [extend](crate::Extended) responses about the last rollout of a namespace. A [`Rollout`]
/// itself is stored by position, and cannot gain them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RolloutDetails {
    /// The options of the rollout.
    pub options: RolloutOptions,
    /// How the canary compares with the stable version, in words. It may quote paths that clients have requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<String>,
    /// The verdict with its code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coded_verdict: Option<Reason>,
    /// The reasons of the listed rollouts with their codes, by rollout id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub coded_reasons: BTreeMap<Revision, Reason>,
    /// The paths that hold the rollout until they work or are accepted, such as `GET /old/*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed_paths: Vec<String>,
    /// The estimated time until `done`, including the wait for responses. Absent without an estimate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds_left: Option<u32>,
    /// Names the most-read pages that no check covers, in the argument `command`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suggestion: Option<Reason>,
    /// With the last rollout, an operator returns to an earlier version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rollback: bool,
    /// The state of the last rollout, as it is in effect. Only in `rollout/list`, since release 0.14.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<RolloutAccount>,
}

impl RolloutDetails {
    /// An empty verdict counts as none.
    pub fn new(options: RolloutOptions, verdict: Option<String>) -> Self {
        Self { options, verdict: verdict.filter(|verdict| !verdict.is_empty()), ..Self::default() }
    }

    /// Sets the verdict's text and its code.
    pub fn set_verdict(&mut self, verdict: Reason) {
        self.verdict = Some(verdict.to_string());
        self.coded_verdict = Some(verdict);
    }

    /// Returns the verdict.
    pub fn verdict_reason(&self) -> Option<Reason> {
        Some(reason::resolve(self.verdict.as_ref()?, self.coded_verdict.as_ref()))
    }

    /// Returns the reason of a listed rollout. `None` if it has none.
    pub fn reason(&self, rollout: &Rollout) -> Option<Reason> {
        let coded = self.coded_reasons.get(&rollout.id);
        (!rollout.reason.is_empty()).then(|| reason::resolve(&rollout.reason, coded))
    }
}

/// The rollouts of a namespace in the answer of `rollout/list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NamespaceRollouts {
    /// The name of the namespace.
    pub ns: NamespaceName,
    /// The last ten, the latest first. Only the first one can be active.
    pub rollouts: Vec<Rollout>,
    /// The current metrics of the active rollout, if gateways or callers report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub now: Option<RolloutNow>,
}

impl NamespaceRollouts {
    /// Returns the rollouts without current stats.
    pub fn new(ns: NamespaceName, rollouts: Vec<Rollout>) -> Self {
        Self { ns, rollouts, now: None }
    }
}

/// The figures of an active rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RolloutNow {
    /// The step.
    pub step: u8,
    /// The figures of the present step.
    pub evidence: Evidence,
    /// Seconds since the step came into force on the gateways.
    pub step_seconds: u32,
    /// Gateways that report about the namespace.
    pub reporting: u32,
    /// Gateways that have fallen silent or cannot report.
    pub silent: u32,
    /// The requests in `evidence` that direct callers have reported.
    #[serde(default)]
    pub direct_calls: u64,
}
