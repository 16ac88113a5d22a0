//! The request that starts a rollout.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::parse::SecondsVisitor;
use crate::rollout::{Replacement, RolloutSettings, Steps};
use crate::rollout_options::{AllowedChange, MetricQuery, PageText, RolloutOptions};
use crate::{HealthPath, NamespaceName, Revision, ServiceVersion};

/// Body of `rollout/start`: gives a new version more and more of the traffic of a namespace.
///
/// An absent field takes its value from the namespace's policy, or else has its built-in default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RolloutRequest {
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
    #[schemars(length(max = crate::limits::ROLLOUT_MAX_SERVICES - 1))]
    pub with: Vec<Replacement>,
    /// The shares of the new version. By default they [follow the traffic](crate::rollout_plan::steps_within).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<Steps>,
    /// See [`RolloutSettings::step_seconds`].
    #[serde(default, deserialize_with = "seconds", skip_serializing_if = "Option::is_none")]
    pub step_seconds: Option<u32>,
    /// See [`RolloutSettings::bake_seconds`].
    #[serde(default, deserialize_with = "seconds", skip_serializing_if = "Option::is_none")]
    pub bake_seconds: Option<u32>,
    /// See [`RolloutSettings::warm_up_seconds`].
    #[serde(default, deserialize_with = "seconds", skip_serializing_if = "Option::is_none")]
    pub warm_up_seconds: Option<u32>,
    /// See [`RolloutSettings::manual`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manual: Option<bool>,
    /// See [`RolloutSettings::quiet_ok`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiet_ok: Option<bool>,
    /// See [`RolloutSettings::hold_new`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_new: Option<bool>,
    /// See [`RolloutOptions::checks`].
    #[serde(default, deserialize_with = "checks", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = RolloutOptions::CHECKS_MAX))]
    pub checks: Option<Vec<HealthPath>>,
    /// See [`RolloutOptions::allow`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow: Option<BTreeSet<AllowedChange>>,
    /// See [`RolloutOptions::no_retry`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_retry: Option<bool>,
    /// See [`RolloutOptions::no_cookie`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_cookie: Option<bool>,
    /// Texts without which a check fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = RolloutOptions::TEXTS_MAX))]
    pub require_text: Option<Vec<PageText>>,
    /// Texts with which a check fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = RolloutOptions::TEXTS_MAX))]
    pub forbid_text: Option<Vec<PageText>>,
    /// Prometheus queries whose thresholds the new version must meet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = RolloutOptions::QUERIES_MAX))]
    pub queries: Option<Vec<MetricQuery>>,
    /// Start it although this version was rolled back or aborted before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub again: bool,
    /// Abort the current rollout of the namespace, if there is one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace: bool,
    /// If set, the request is rejected unless the namespace's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl RolloutRequest {
    /// Rolls out a version with the default steps and rules.
    pub fn new(ns: NamespaceName, to: ServiceVersion) -> Self {
        Self {
            ns,
            to,
            from: None,
            with: Vec::new(),
            steps: None,
            step_seconds: None,
            bake_seconds: None,
            warm_up_seconds: None,
            manual: None,
            quiet_ok: None,
            hold_new: None,
            checks: None,
            allow: None,
            no_retry: None,
            no_cookie: None,
            require_text: None,
            forbid_text: None,
            queries: None,
            again: false,
            replace: false,
            if_revision: None,
        }
    }

    /// Returns all services of the release, that of `ns` first.
    pub fn services(&self) -> Vec<Replacement> {
        let first = Replacement { ns: self.ns.clone(), to: self.to.clone(), from: self.from.clone() };
        std::iter::once(first).chain(self.with.iter().cloned()).collect()
    }

    /// Returns the rules, with defaults for the fields that are absent.
    pub fn settings(&self) -> RolloutSettings {
        let default = RolloutSettings::default();
        RolloutSettings {
            step_seconds: self.step_seconds.unwrap_or(default.step_seconds),
            bake_seconds: self.bake_seconds.unwrap_or(default.bake_seconds),
            warm_up_seconds: self.warm_up_seconds.unwrap_or(default.warm_up_seconds),
            manual: self.manual.unwrap_or_default(),
            quiet_ok: self.quiet_ok.unwrap_or_default(),
            hold_new: self.hold_new.unwrap_or_default(),
        }
    }

    /// Returns the options, which apply to all services of the release.
    pub fn options(&self) -> RolloutOptions {
        RolloutOptions {
            allow: self.allow.clone().unwrap_or_default(),
            no_retry: self.no_retry.unwrap_or_default(),
            no_cookie: self.no_cookie.unwrap_or_default(),
            ..RolloutOptions::with_vetoes(
                self.checks.as_deref(),
                self.require_text.as_deref(),
                self.forbid_text.as_deref(),
                self.queries.as_deref(),
            )
        }
    }
}

pub(crate) fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
    from.deserialize_any(SecondsVisitor)
}

/// Reads the paths of synthetic checks, and drops duplicates.
pub(crate) fn checks<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<HealthPath>>, D::Error> {
    let Some(mut paths) = Option::<Vec<HealthPath>>::deserialize(from)? else { return Ok(None) };
    let mut seen = BTreeSet::new();
    paths.retain(|path| seen.insert(path.clone()));

    if paths.len() > RolloutOptions::CHECKS_MAX {
        let message =
            format!("a rollout must have at most {} checks, not {}", RolloutOptions::CHECKS_MAX, paths.len());
        return Err(D::Error::custom(message));
    }
    Ok(Some(paths))
}
