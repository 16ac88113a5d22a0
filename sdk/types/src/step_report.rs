//! What a gateway reports about the current step of a rollout. All counts are cumulative.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::outcome::{Counts, Outcome};
use crate::{HealthPath, Reason, Revision};

/// The requests of one gateway in one rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StepReport {
    /// The id of the rollout.
    pub rollout: Revision,
    /// The step.
    pub step: u8,
    /// Seconds since the step took effect on the gateway.
    pub seconds: u32,
    /// Client requests by cohort. Cohorts without requests are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cohorts: Vec<CohortCounts>,
    /// Client requests of all steps by path pattern, at most [`StepReport::PATHS_MAX`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<PathCounts>,
    /// Synthetic checks of all steps by path.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<PathCounts>,
    /// How the versions compare on each URL that the checks have requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pages: Vec<PageReport>,
    /// The pages that the checks have not yet loaded, or on which the versions differ.
    #[serde(default)]
    pub unvisited: u32,
    /// The most-read pages that no check covers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchecked: Vec<UncheckedPage>,
    /// The checks have URLs of visitors to replay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_replays: bool,
    /// The health of the canary's nodes.
    #[serde(default)]
    pub canary_health: VersionHealth,
    /// The health of the stable version's nodes.
    #[serde(default)]
    pub stable_health: VersionHealth,
    /// Why the gateway has stopped the canary while it could not reach the registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<String>,
    /// The same with a code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coded_stopped: Option<Reason>,
}

impl StepReport {
    /// Maximum number of path patterns.
    pub const PATHS_MAX: usize = 128;

    /// Returns a report without requests.
    pub fn new(rollout: Revision, step: u8, seconds: u32) -> Self {
        Self {
            rollout,
            step,
            seconds,
            cohorts: Vec::new(),
            paths: Vec::new(),
            checks: Vec::new(),
            pages: Vec::new(),
            unvisited: 0,
            unchecked: Vec::new(),
            has_replays: false,
            canary_health: VersionHealth::default(),
            stable_health: VersionHealth::default(),
            stopped: None,
            coded_stopped: None,
        }
    }

    /// Says why the gateway has stopped the canary.
    pub fn set_stopped(&mut self, reason: Reason) {
        self.stopped = Some(reason.to_string());
        self.coded_stopped = Some(reason);
    }
}

/// A page that visitors read, and that an operator could name as a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UncheckedPage {
    /// As a node receives it.
    pub path: HealthPath,
    /// A sample of the recent requests for its pattern.
    pub reads: u32,
}

impl UncheckedPage {
    /// Maximum number in a report, and in a suggestion.
    pub const COUNT_MAX: usize = 5;

    /// Describes a page with this many sampled requests.
    pub const fn new(path: HealthPath, reads: u32) -> Self {
        Self { path, reads }
    }
}

/// How the versions compare on one URL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PageReport {
    /// For example `GET /orders/*`. Several URLs may share it.
    pub pattern: String,
    /// The result.
    pub state: PageState,
    /// What each version has responded, if they differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub difference: Option<Reason>,
}

/// The result of requesting a URL from both versions, from the best to the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PageState {
    /// The canary serves it.
    Served,
    /// Neither version serves it, for example because it needs a login.
    Untested,
    /// It was not requested yet, or a difference is not yet confirmed.
    #[default]
    Pending,
    /// The canary redirects, is much slower, or serves something else.
    Changed,
    /// Only the canary responds with 4xx.
    Rejected,
    /// Only the canary fails.
    Failed,
}

/// The requests of a cohort: sticky clients that move to the canary at about the same share. Cohort 0 has the requests
/// that got their version independently of all others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct CohortCounts {
    /// The number of the cohort.
    pub cohort: u8,
    /// Requests to the canary that began in this step.
    #[serde(skip_serializing_if = "Counts::is_zero")]
    pub canary: Counts,
    /// Requests to the stable version that began in this step.
    #[serde(skip_serializing_if = "Counts::is_zero")]
    pub stable: Counts,
    /// Requests to the stable version that began in earlier steps.
    #[serde(skip_serializing_if = "Counts::is_zero")]
    pub baseline: Counts,
    /// The requests of all cohorts in the steps that `baseline` has requests from.
    pub baseline_of: u64,
}

/// The requests with one method and path pattern.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PathCounts {
    /// For example `GET /orders/*`.
    pub pattern: String,
    /// Requests to the canary.
    pub canary: Counts,
    /// Requests to the stable version.
    pub stable: Counts,
    /// A sample of the requests to the stable version before the rollout.
    #[serde(skip_serializing_if = "Counts::is_zero")]
    pub history: Counts,
    /// The first few distinct HTTP status codes of the canary.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub canary_statuses: Vec<u16>,
    /// The same for the stable version, including its history.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stable_statuses: Vec<u16>,
    /// One for each outcome of the canary except success.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<OutcomeDetail>,
}

/// Describes the canary's requests with one path pattern and outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OutcomeDetail {
    /// The outcome.
    pub outcome: Outcome,
    /// The first few distinct HTTP status codes.
    #[serde(default)]
    pub statuses: Vec<u16>,
    /// The addresses of the first few distinct nodes.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// The first few distinct cohorts.
    #[serde(default)]
    pub cohorts: Vec<u8>,
    /// Why one of them has failed although its status does not say so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<Reason>,
}

impl OutcomeDetail {
    /// Returns a detail with empty lists.
    pub const fn new(outcome: Outcome) -> Self {
        Self { outcome, statuses: Vec::new(), nodes: Vec::new(), cohorts: Vec::new(), fault: None }
    }
}

/// The health of a version's nodes as one gateway sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct VersionHealth {
    /// Nodes that have passed a health check and are healthy. If checks are off, nodes that are not known to be unreachable.
    pub healthy: u32,
    /// The problem of one other node, such as `192.0.2.7:8080: 503 from /api/status`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The same with a code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coded_problem: Option<Reason>,
}

impl VersionHealth {
    /// Describes a version with this many healthy nodes.
    pub const fn new(healthy: u32, problem: Option<String>) -> Self {
        Self { healthy, problem, coded_problem: None }
    }

    /// Names the problem of a node that is not healthy.
    pub fn set_problem(&mut self, problem: Reason) {
        self.problem = Some(problem.to_string());
        self.coded_problem = Some(problem);
    }
}
