//! Requests about rollouts.

use serde::{Deserialize, Deserializer, Serialize};

use crate::parse::SecondsVisitor;
use crate::rollout::{Evidence, Replacement, Rollout, RolloutSettings, Steps};
use crate::{NamespaceName, Revision, ServiceVersion};

/// Body of `rollout/start`: gives a new version more and more of the traffic of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RolloutStart {
    /// The name of the namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// The new version. It may have no nodes yet.
    pub to: ServiceVersion,
    /// The old version. Needed only if the namespace has nodes of several versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<ServiceVersion>,
    /// Other services of the same release: a request gets either only their new versions or only the old ones, and if one
    /// of them fails, all are rolled back. At most 15.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub with: Vec<Replacement>,
    /// The shares of the new version. Default: 1, 5, 25, 50 and 100 percent.
    #[serde(default)]
    pub steps: Steps,
    /// See [`RolloutSettings::step_seconds`]; also for the next fields.
    #[serde(default, deserialize_with = "seconds", skip_serializing_if = "Option::is_none")]
    pub step_seconds: Option<u32>,
    /// See [`RolloutSettings::bake_seconds`].
    #[serde(default, deserialize_with = "seconds", skip_serializing_if = "Option::is_none")]
    pub bake_seconds: Option<u32>,
    /// See [`RolloutSettings::warm_up_seconds`].
    #[serde(default, deserialize_with = "seconds", skip_serializing_if = "Option::is_none")]
    pub warm_up_seconds: Option<u32>,
    /// See [`RolloutSettings::manual`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub manual: bool,
    /// See [`RolloutSettings::quiet_ok`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quiet_ok: bool,
    /// See [`RolloutSettings::hold_new`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hold_new: bool,
    /// Start it although this version was rolled back or aborted before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub again: bool,
    /// Abort the present rollout of the namespace, if there is one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace: bool,
    /// If set, the request is refused unless the namespace's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl RolloutStart {
    /// Rolls out a version with the default steps and rules.
    pub fn new(ns: NamespaceName, to: ServiceVersion) -> Self {
        Self {
            ns,
            to,
            from: None,
            with: Vec::new(),
            steps: Steps::default(),
            step_seconds: None,
            bake_seconds: None,
            warm_up_seconds: None,
            manual: false,
            quiet_ok: false,
            hold_new: false,
            again: false,
            replace: false,
            if_revision: None,
        }
    }

    /// Returns the rules, with defaults for the fields that are absent.
    pub fn settings(&self) -> RolloutSettings {
        let default = RolloutSettings::default();
        RolloutSettings {
            step_seconds: self.step_seconds.unwrap_or(default.step_seconds),
            bake_seconds: self.bake_seconds.unwrap_or(default.bake_seconds),
            warm_up_seconds: self.warm_up_seconds.unwrap_or(default.warm_up_seconds),
            manual: self.manual,
            quiet_ok: self.quiet_ok,
            hold_new: self.hold_new,
        }
    }
}

fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
    from.deserialize_any(SecondsVisitor)
}

/// Body of `rollout/pause`, `resume`, `promote` and `abort`. If the rollout belongs to a release of several services, the request
/// concerns all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RolloutSelect {
    /// The name of the namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// Only for `promote`: skip all steps but the last.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub full: bool,
}

/// The rollouts of a namespace in the answer of `rollout/list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceRollouts {
    /// The name of the namespace.
    pub ns: NamespaceName,
    /// The last ten, the latest first. Only the first one can be active.
    pub rollouts: Vec<Rollout>,
    /// The present figures of the active rollout, if gateways report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub now: Option<RolloutNow>,
}

/// The figures of an active rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
}
