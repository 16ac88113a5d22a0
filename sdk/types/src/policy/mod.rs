//! The policy of a namespace: protocol, load balancing, health check, timeouts and rollout defaults. Since release 0.4.
//!
//! Every field is optional. A field of [`HealthPolicy`] or [`TimeoutPolicy`] overrides the corresponding setting of every
//! gateway. A field of [`RolloutPolicy`] applies to rollouts that are started without it.

mod release;
mod replay;
mod upstream;
mod values;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::replay::ReplayPattern;
pub use self::upstream::{
    Affinity, BalanceMethod, BalancePolicy, CaBundle, GrpcService, Protocol, UpstreamPolicy,
};
pub use self::values::{HostHeader, Period, StatusSet};
use crate::api::rollout_request::{checks, seconds};
use crate::resource::{Descriptor, FieldError, Kind, Quota, Scope, Visibility};
use crate::rollout::Steps;
use crate::rollout_options::{AllowedChange, MetricQuery, PageText, RolloutOptions};
use crate::{HealthPath, Invalid};

/// The method that a [gRPC health check](HealthPolicy::grpc) calls.
pub const GRPC_HEALTH_PATH: &str = "/grpc.health.v1.Health/Check";

/// The lower bound limits the load that the administrator of one namespace can put on shared gateways.
const CHECK_INTERVALS: RangeInclusive<Period> = Period::from_millis(100)..=Period::MAX;
/// The upper bound limits how long a check occupies one of a gateway's slots.
const CHECK_TIMEOUTS: RangeInclusive<Period> = Period::from_millis(1)..=Period::from_millis(60_000);
const CHECK_THRESHOLDS: RangeInclusive<u32> = 1..=100;
const TIMEOUTS: RangeInclusive<Period> = Period::from_millis(1)..=Period::MAX;

/// The policy of a namespace. The resource has the name of the namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Policy {
    /// How gateways connect to nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub upstream: UpstreamPolicy,
    /// How gateways choose a node.
    #[serde(skip_serializing_if = "is_default")]
    pub balance: BalancePolicy,
    /// How gateways determine the health of nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub health: HealthPolicy,
    /// How long gateways wait for nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub timeouts: TimeoutPolicy,
    /// Defaults for new rollouts.
    #[serde(skip_serializing_if = "is_default")]
    pub rollout: RolloutPolicy,
}

/// Overrides the health settings of gateways. The path is a property of the namespace or the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct HealthPolicy {
    /// The `Host` header of checks, instead of the node's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<HostHeader>,
    /// The only statuses that pass a check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statuses: Option<StatusSet>,
    /// Checks call `grpc.health.v1.Health/Check` for this service instead of requesting a path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc: Option<GrpcService>,
    /// The interval between the checks of a node: at least 100 ms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<Period>,
    /// The timeout of a check: at most one minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Period>,
    /// Consecutive successful checks that mark a node healthy: 1 to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rise: Option<u32>,
    /// Consecutive failed checks that mark a node unhealthy: 1 to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fall: Option<u32>,
    /// The percentage of healthy weight below which unhealthy nodes also receive requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub panic_percent: Option<u16>,
    /// Only gateways act on their checks: no node is marked as unhealthy for lookups. Since release 0.14.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateways_only: Option<bool>,
}

/// Overrides the timeouts of gateways. None of them can be zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TimeoutPolicy {
    /// For connecting to a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect: Option<Period>,
    /// For an exchange with a node that makes no progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response: Option<Period>,
    /// For an idle WebSocket or other tunnel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tunnel_idle: Option<Period>,
    /// While no node is ready, requests wait for one instead of failing or going to a draining node. Counts from the start of
    /// the gap. Since release 0.5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<Period>,
}

/// Whether rollouts start automatically, and defaults for the fields of the same names in a request that starts one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct RolloutPolicy {
    /// A new version gets no requests when it registers, and the leader starts its rollout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto: Option<bool>,
    /// The shares of the new version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub steps: Option<Steps>,
    /// The minimum duration of each step but the last.
    #[serde(deserialize_with = "seconds", skip_serializing_if = "Option::is_none")]
    pub step_seconds: Option<u32>,
    /// The minimum duration of the last step.
    #[serde(deserialize_with = "seconds", skip_serializing_if = "Option::is_none")]
    pub bake_seconds: Option<u32>,
    /// Latency is ignored for this long at the beginning of a step.
    #[serde(deserialize_with = "seconds", skip_serializing_if = "Option::is_none")]
    pub warm_up_seconds: Option<u32>,
    /// Step 1 begins automatically, and only `promote` ends a step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manual: Option<bool>,
    /// Steps also end without traffic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quiet_ok: Option<bool>,
    /// Afterwards, further versions get no requests before their rollout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold_new: Option<bool>,
    /// The paths of synthetic checks.
    #[schemars(length(max = RolloutOptions::CHECKS_MAX))]
    #[serde(deserialize_with = "checks", skip_serializing_if = "Option::is_none")]
    pub checks: Option<Vec<HealthPath>>,
    /// Intended differences between the versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow: Option<BTreeSet<AllowedChange>>,
    /// Requests that the canary fails are not retried on the stable version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_retry: Option<bool>,
    /// No cookie keeps a page and its assets on one version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_cookie: Option<bool>,
    /// Gateways remember the URLs of visitors that match these patterns, and replay them in checks. Since release 0.7.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = ReplayPattern::COUNT_MAX))]
    pub replay: Option<Vec<ReplayPattern>>,
    /// Nothing is remembered or replayed, whatever `replay` or the nodes allow. Since release 0.6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_replay: Option<bool>,
    /// Texts without which a check fails. Since release 0.5.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = RolloutOptions::TEXTS_MAX))]
    pub require_text: Option<Vec<PageText>>,
    /// Texts with which a check fails. Since release 0.5.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = RolloutOptions::TEXTS_MAX))]
    pub forbid_text: Option<Vec<PageText>>,
    /// Prometheus queries whose thresholds the new version must meet. Since release 0.5.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = RolloutOptions::QUERIES_MAX))]
    pub queries: Option<Vec<MetricQuery>>,
}

impl Policy {
    /// Returns the defaults for new rollouts. Automatic ones need a synthetic check, because a site may have no traffic. Replays
    /// need one too.
    pub fn rollout_defaults(&self) -> RolloutPolicy {
        let mut defaults = self.rollout.clone();
        let replays = defaults.replay_patterns().is_some_and(|patterns| !patterns.is_empty());
        if (defaults.is_auto() || replays) && defaults.checks.is_none() {
            let path = if self.health.grpc.is_some() { GRPC_HEALTH_PATH } else { "/" };
            defaults.checks = Some(path.parse().into_iter().collect());
        }
        defaults
    }
}

impl RolloutPolicy {
    /// Returns whether new versions are rolled out automatically.
    pub fn is_auto(&self) -> bool {
        self.auto == Some(true)
    }

    /// Returns what checks may replay, or `None` if the metadata of the nodes decides.
    pub fn replay_patterns(&self) -> Option<&[ReplayPattern]> {
        if self.no_replay == Some(true) { Some(&[]) } else { self.replay.as_deref() }
    }
}

impl Kind for Policy {
    const NAME: &str = "policy";
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Namespace, Visibility::Public, Quota { count: 10_000, bytes: 8 << 20 });

    fn parse_spec(spec: &serde_json::Value) -> Result<Self, FieldError> {
        serde_path_to_error::deserialize(spec)
    }

    fn validate(&self) -> Result<(), Invalid> {
        let Self { health, timeouts, .. } = self;
        check_range("health.interval", health.interval, CHECK_INTERVALS)?;
        check_range("health.timeout", health.timeout, CHECK_TIMEOUTS)?;
        check_range("health.rise", health.rise, CHECK_THRESHOLDS)?;
        check_range("health.fall", health.fall, CHECK_THRESHOLDS)?;
        check_range("health.panic_percent", health.panic_percent, 0..=100)?;
        check_range("timeouts.connect", timeouts.connect, TIMEOUTS)?;
        check_range("timeouts.response", timeouts.response, TIMEOUTS)?;
        check_range("timeouts.tunnel_idle", timeouts.tunnel_idle, TIMEOUTS)?;
        check_range("timeouts.hold", timeouts.hold, TIMEOUTS)?;

        let rollout = self.rollout_defaults();
        ReplayPattern::check_count(rollout.replay.as_deref().unwrap_or_default())?;
        RolloutOptions::with_vetoes(
            rollout.checks.as_deref(),
            rollout.require_text.as_deref(),
            rollout.forbid_text.as_deref(),
            rollout.queries.as_deref(),
        )
        .validate()?;
        check_protocol(self)
    }
}

/// Rejects fields that would silently have no effect with the protocol.
fn check_protocol(Policy { upstream, balance, health, .. }: &Policy) -> Result<(), Invalid> {
    let protocol = upstream.protocol.unwrap_or_default();
    let (field, needed) = if upstream.ca.is_some() && !protocol.is_tls() {
        ("upstream.ca", "https or h2")
    } else if upstream.server_name.is_some() && !protocol.is_tls() {
        ("upstream.server_name", "https or h2")
    } else if health.grpc.is_some() && !protocol.is_http2() {
        ("health.grpc", "h2c or h2")
    } else if balance.affinity == Some(Affinity::Cookie) && protocol == Protocol::Tcp {
        ("balance.affinity by cookie", "http, https, h2c or h2")
    } else {
        return Ok(());
    };
    Err(Invalid(format!("{field} needs the protocol {needed}, not {protocol}; change one of them")))
}

fn check_range<T: PartialOrd + Display>(
    field: &str,
    value: Option<T>,
    range: RangeInclusive<T>,
) -> Result<(), Invalid> {
    match value.filter(|value| !range.contains(value)) {
        Some(value) => {
            Err(Invalid(format!("{field} must be from {} to {}, not {value}", range.start(), range.end())))
        }
        None => Ok(()),
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn normalize(section: &str, field: &str, value: &Value) -> Result<Value, String> {
        let policy =
            Policy::deserialize(json!({section: {field: value}})).map_err(|error| error.to_string())?;
        policy.validate()?;
        Ok(json!(policy))
    }

    #[test]
    fn each_value_has_one_stored_form() {
        for (section, field, given, stored) in [
            ("health", "host", json!(" Shop.Example\r\n"), json!("shop.example")),
            ("health", "host", json!("shop.example:8443"), json!("shop.example:8443")),
            ("health", "host", json!("[::1]"), json!("[::1]")),
            ("upstream", "protocol", json!("H2C"), json!("h2c")),
            ("balance", "method", json!("least-requests"), json!("least_requests")),
            ("health", "statuses", json!(204), json!("204")),
            ("health", "statuses", json!([401, "2XX", 204]), json!("200-299,401")),
            ("health", "statuses", json!("302，200 - 204, 301,"), json!("200-204,301-302")),
            ("health", "interval", json!(0.5), json!("500ms")),
            ("timeouts", "response", json!(90), json!("1m30s")),
            ("timeouts", "tunnel_idle", json!("24h"), json!("1day")),
            ("rollout", "step_seconds", json!("5m"), json!(300)),
            ("rollout", "checks", json!(["/", "/"]), json!(["/"])),
            ("rollout", "manual", json!(false), json!(false)),
        ] {
            let expected = Ok(json!({section: {field: stored}}));
            assert_eq!(normalize(section, field, &given), expected);
            assert_eq!(normalize(section, field, &stored), expected);
            assert_eq!(normalize(section, field, &Value::Null), Ok(json!({})));
        }
    }

    #[test]
    fn automatic_rollouts_have_a_check_unless_the_policy_names_its_own() {
        for (policy, checks) in [
            (json!({"rollout": {"auto": false}}), Value::Null),
            (json!({"rollout": {"auto": true}}), json!(["/"])),
            (json!({"rollout": {"replay": ["all"]}}), json!(["/"])),
            (json!({"rollout": {"replay": ["all"], "no_replay": true}}), Value::Null),
            (json!({"rollout": {"auto": true, "checks": []}}), json!([])),
            (json!({"rollout": {"auto": true}, "health": {"grpc": ""}}), json!([GRPC_HEALTH_PATH])),
        ] {
            assert_eq!(json!(Policy::deserialize(policy).unwrap().rollout_defaults().checks), checks);
        }
    }

    #[test]
    fn invalid_values_are_rejected_with_the_rule() {
        for (section, field, value, rule) in [
            ("health", "host", json!("a\r\nX-Admin: 1"), "not a Host header"),
            ("health", "host", json!("https://shop.example"), "not a Host header"),
            ("health", "host", json!(""), "not a Host header"),
            ("health", "statuses", json!([]), "200 to 599"),
            ("health", "statuses", json!("299-200"), "200 to 599"),
            ("health", "statuses", json!("1xx"), "200 to 599"),
            ("health", "interval", json!("99ms"), "health.interval must be from 100ms"),
            ("health", "timeout", json!("61s"), "to 1m, not 1m1s"),
            ("health", "grpc", json!(""), "needs the protocol h2c or h2, not http"),
            ("upstream", "protocol", json!("grpc"), "not one of http, https, h2c"),
            ("upstream", "server_name", json!("a.example"), "needs the protocol https or h2"),
            ("upstream", "ca", json!("ca.pem"), "found no certificate"),
            ("upstream", "ca", json!("-----BEGIN CERTIFICATE-----\nMII"), "certificate 1 is truncated"),
            ("rollout", "queries", json!(vec!["a < 1"; 5]), "at most 4 queries"),
            ("rollout", "forbid_text", (0..9).map(|page| format!("/{page} a")).collect(), "at most 8 checks"),
            ("rollout", "checks", json!(["cart"]), "a path starts with /"),
            ("health", "fall", json!(0), "from 1 to 100"),
            ("health", "intervall", json!("1s"), "unknown field"),
            ("timeouts", "response", json!(0), "from 1ms"),
            ("timeouts", "response", json!(-1), "not a duration"),
            ("timeouts", "connect", json!("1500us"), "whole milliseconds"),
            ("timeouts", "connect", json!("25h"), "at most one day"),
        ] {
            let error = normalize(section, field, &value).unwrap_err();
            assert!(error.contains(rule), "{value}: {error}");
        }
    }
}
