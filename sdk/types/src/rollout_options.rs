//! Options of a rollout in addition to its [`RolloutSettings`](crate::rollout::RolloutSettings). Since release 0.4.

mod query;
mod text;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::query::MetricQuery;
pub use self::text::{PageText, TextRule};
use crate::text::shell_word;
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
    /// Paths whose changes an operator has accepted, such as `GET /old/*`. Since release 0.5, as are the next fields.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub accepted: BTreeSet<String>,
    /// Texts that checks require or forbid. Their paths are in `checks`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub texts: Vec<TextRule>,
    /// Conditions on metrics, which the leader evaluates.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub queries: Vec<MetricQuery>,
    /// Paths that hold the rollout. While the leader lists any, the canary's clients move to the stable version. Since release 0.6.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub diverted: BTreeSet<String>,
}

impl RolloutOptions {
    /// Maximum number of synthetic checks.
    pub const CHECKS_MAX: usize = 8;
    /// Maximum number of required and forbidden texts together.
    pub const TEXTS_MAX: usize = 16;
    /// Maximum number of queries.
    pub const QUERIES_MAX: usize = 4;

    /// Returns the options for these vetoes. A text implies the check of its path, or else at least that of `/`.
    pub(crate) fn with_vetoes(
        checks: Option<&[HealthPath]>,
        required: Option<&[PageText]>,
        forbidden: Option<&[PageText]>,
        queries: Option<&[MetricQuery]>,
    ) -> Self {
        let mut texts: Vec<_> = required.into_iter().flatten().map(|text| text.rule(false)).collect();
        texts.extend(forbidden.into_iter().flatten().map(|text| text.rule(true)));

        let mut checks = checks.unwrap_or_default().to_vec();
        let mut seen: BTreeSet<_> = checks.iter().cloned().collect();
        checks.extend(
            texts.iter().filter_map(|rule| rule.path.clone()).filter(|path| seen.insert(path.clone())),
        );
        if checks.is_empty() && !texts.is_empty() {
            checks.extend("/".parse::<HealthPath>());
        }
        Self { checks, texts, queries: queries.unwrap_or_default().to_vec(), ..Self::default() }
    }

    /// Checks the lengths of the lists, and that a page can meet all text rules.
    ///
    /// # Errors
    /// A list is too long, or a required text contains a forbidden one.
    pub fn validate(&self) -> Result<(), Invalid> {
        for (what, count, max) in [
            ("required and forbidden texts", self.texts.len(), Self::TEXTS_MAX),
            ("checks, including the paths of texts", self.checks.len(), Self::CHECKS_MAX),
            ("queries", self.queries.len(), Self::QUERIES_MAX),
        ] {
            if count > max {
                return Err(Invalid(format!("a rollout must have at most {max} {what}, not {count}")));
            }
        }

        for required in &self.texts {
            if let Some(forbidden) = self.texts.iter().find(|rule| rule.forbids(required)) {
                return Err(Invalid(format!(
                    "no page can have the required text {:?} without the forbidden text {:?}; remove one of them",
                    required.text, forbidden.text
                )));
            }
        }
        Ok(())
    }

    /// Returns the flags of `kengerctl rollout start` that select these options, without shell quoting.
    pub fn flags(&self) -> Vec<String> {
        let mut flags: Vec<_> = self.checks.iter().map(|path| format!("--check={path}")).collect();
        flags.extend(self.allow.iter().map(|change| format!("--allow={change}")));
        flags.extend(self.no_retry.then(|| "--no-retry".to_owned()));
        flags.extend(self.no_cookie.then(|| "--no-cookie".to_owned()));
        flags.extend(self.texts.iter().map(TextRule::flag));
        flags.extend(self.queries.iter().map(|query| format!("--query={query}")));
        flags
    }

    /// Returns the [flags](Self::flags) as a shell reads them.
    pub fn quoted_flags(&self) -> String {
        self.flags().iter().map(|flag| shell_word(flag)).collect::<Vec<_>>().join(" ")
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
