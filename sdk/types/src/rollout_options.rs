//! Options of a rollout in addition to its [`RolloutSettings`](crate::rollout::RolloutSettings). Since release 0.4.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{HealthPath, Invalid, parse};

/// How gateways treat the traffic of a rollout, and which differences between the versions are intended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RolloutOptions {
    /// Paths to which gateways send synthetic GET requests, on both versions. At most [`RolloutOptions::CHECKS_MAX`].
    pub checks: Vec<HealthPath>,
    /// Differences that neither block the rollout nor roll it back.
    pub allow: BTreeSet<AllowedChange>,
    /// Do not retry on the stable version a GET or HEAD request that the canary fails with 5xx.
    pub no_retry: bool,
    /// Do not set the cookie that keeps a page and its assets on one version.
    pub no_cookie: bool,
}

impl RolloutOptions {
    /// Maximum number of synthetic checks.
    pub const CHECKS_MAX: usize = 8;

    /// Returns the flags of `kengerctl rollout start` that select these options, without shell quoting.
    pub fn flags(&self) -> Vec<String> {
        let mut flags: Vec<_> = self.checks.iter().map(|path| format!("--check={path}")).collect();
        flags.extend(self.allow.iter().map(|change| format!("--allow={change}")));
        flags.extend(self.no_retry.then(|| "--no-retry".to_owned()));
        flags.extend(self.no_cookie.then(|| "--no-cookie".to_owned()));
        flags
    }
}

/// An intended difference between the canary and the stable version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum AllowedChange {
    /// More redirects.
    #[serde(rename = "redirects", alias = "3xx")]
    Redirects,
    /// More 4xx responses.
    #[serde(rename = "4xx")]
    ClientErrors,
    /// Slower responses.
    #[serde(rename = "latency")]
    Latency,
}

impl FromStr for AllowedChange {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let keywords = [
            ("redirects", Self::Redirects),
            ("3xx", Self::Redirects),
            ("4xx", Self::ClientErrors),
            ("latency", Self::Latency),
        ];
        parse::keyword(text, &keywords)
    }
}

impl fmt::Display for AllowedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Redirects => "redirects",
            Self::ClientErrors => "4xx",
            Self::Latency => "latency",
        })
    }
}
