//! Rollouts: a new version of a service gets more and more of the traffic of a namespace, and loses all of it if it fails.
//!
//! A rollout moves the [split](crate::split) of its namespace. The leader of the registry compares the new version with the old
//! one, and decides each step.

use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, json_schema};
use serde::{Deserialize, Serialize};

use crate::limits::ROLLOUT_MAX_STEPS;
use crate::schema::describe;
use crate::{Invalid, NamespaceName, Revision, ServiceVersion, Share, Timestamp, parse};

/// The last step needs this many successful responses of the new version. If none of them failed, the failure rate is below 1%.
pub const ANSWERS_MIN: u64 = 300;

/// The [author](Rollout::by) of the rollouts that the leader starts automatically.
pub const AUTO_ROLLOUT_AUTHOR: &str = "the auto-rollout policy";

/// The shares that the new version gets one after the other: ascending, and the last one is 100%.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<Share>")]
pub struct Steps(Vec<Share>);

describe!(Steps, "The ascending shares of the new version. The last one is 100.", |generator| json_schema!({
    "type": "array",
    "items": generator.subschema_for::<Share>(),
    "minItems": 1,
    "maxItems": ROLLOUT_MAX_STEPS,
    "uniqueItems": true,
}));

impl Steps {
    /// Returns the share of a step, which are counted from 1.
    pub fn share(&self, step: u8) -> Option<Share> {
        self.0.get(usize::from(step).checked_sub(1)?).copied()
    }

    /// Returns the number of steps.
    pub fn count(&self) -> u8 {
        u8::try_from(self.0.len()).unwrap_or(u8::MAX)
    }

    /// Returns all shares.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Share> {
        self.0.iter().copied()
    }
}

impl TryFrom<Vec<Share>> for Steps {
    type Error = Invalid;

    fn try_from(shares: Vec<Share>) -> Result<Self, Invalid> {
        let is_ascending = shares.windows(2).all(|two| two[0] < two[1]);
        let has_ends =
            shares.first().is_some_and(|first| *first > Share::NONE) && shares.last() == Some(&Share::ALL);
        if !is_ascending || !has_ends {
            return Err(Invalid(
                "the steps must be ascending shares that end with 100%, such as 1,5,25,50,100".to_owned(),
            ));
        }
        if shares.len() > ROLLOUT_MAX_STEPS {
            let count = shares.len();
            return Err(Invalid(format!(
                "a rollout must have at most {ROLLOUT_MAX_STEPS} steps, not {count}"
            )));
        }
        Ok(Self(shares))
    }
}

/// Reads `1,5,25%,100`.
impl FromStr for Steps {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        parse::list::<Share>(text)?.try_into()
    }
}

/// Shares of 1%, 5%, 25%, 50% and 100%.
impl Default for Steps {
    fn default() -> Self {
        Self([1, 5, 25, 50, 100].map(Share::percent).to_vec())
    }
}

/// The state of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    /// No node of the new version is online yet.
    Waiting,
    /// The new version has the share of the present step.
    Running,
    /// The rollout cannot continue for a reason that may pass. The share stays, and failures still bring it back.
    Blocked,
    /// A person has stopped it for now. The share stays, and failures still bring it back.
    Paused,
    /// The new version has replaced the old one.
    Done,
    /// The new version was worse and gets no requests.
    RolledBack,
    /// A person has ended it. The new version gets no requests.
    Aborted,
}

impl RolloutState {
    /// Returns true until the rollout has ended.
    pub const fn is_active(self) -> bool {
        match self {
            RolloutState::Waiting | RolloutState::Running | RolloutState::Blocked | RolloutState::Paused => {
                true
            }
            RolloutState::Done | RolloutState::RolledBack | RolloutState::Aborted => false,
        }
    }
}

impl fmt::Display for RolloutState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            RolloutState::Waiting => "waiting",
            RolloutState::Running => "running",
            RolloutState::Blocked => "blocked",
            RolloutState::Paused => "paused",
            RolloutState::Done => "done",
            RolloutState::RolledBack => "rolled back",
            RolloutState::Aborted => "aborted",
        })
    }
}

/// The rules of a rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RolloutSettings {
    /// Shortest time of each step but the last.
    pub step_seconds: u32,
    /// Time for which the new version serves almost everything while the old one still gets some requests to compare with.
    pub bake_seconds: u32,
    /// Response times count from this time after the beginning of a step, because new processes are slow at first.
    pub warm_up_seconds: u32,
    /// A person decides about each step (`promote`). Failures still bring the new version back.
    pub manual: bool,
    /// Steps without traffic end, too, if no request failed.
    pub quiet_ok: bool,
    /// After the end, further new versions wait for a rollout of their own. By default they get requests by their weights.
    pub hold_new: bool,
}

impl Default for RolloutSettings {
    fn default() -> Self {
        Self {
            step_seconds: 60,
            bake_seconds: 600,
            warm_up_seconds: 20,
            manual: false,
            quiet_ok: false,
            hold_new: false,
        }
    }
}

/// The requests to one version in a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tally {
    /// All requests that the split has given to the version.
    pub requests: u64,
    /// Requests with a status of 500 or more, or without a complete answer in time.
    pub failed: u64,
    /// Answers with a status of 400 to 499.
    pub refused: u64,
}

/// The figures that a decision was made from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Evidence {
    /// The new version.
    pub canary: Tally,
    /// The old version.
    pub stable: Tally,
    /// Evidence that the new version is worse, in hundredths of a point: it fails more often. At 400, it is rolled back.
    pub failed: u32,
    /// The same: it refuses more requests.
    pub refused: u32,
    /// The same: it responds more slowly.
    pub slow: u32,
}

/// A version of a service that shall replace another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// The namespace of the service.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// The new version. It may have no nodes yet.
    pub to: ServiceVersion,
    /// The old version. Needed only if the namespace has nodes of several versions.
    #[serde(default)]
    pub from: Option<ServiceVersion>,
}

/// A rollout of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rollout {
    /// The revision that started it. Rollouts with the same id are one release of several services.
    pub id: Revision,
    /// The other namespaces of the release. Their rollouts have the same steps and states at the same revisions.
    pub with: Vec<NamespaceName>,
    /// The old version.
    pub from: ServiceVersion,
    /// The new version.
    pub to: ServiceVersion,
    /// The planned shares of the new version.
    pub steps: Steps,
    /// Its rules.
    pub settings: RolloutSettings,
    /// The name of the token that started it.
    pub by: String,
    /// Its state.
    pub state: RolloutState,
    /// The present step, from 1 on. 0: the new version has no node yet.
    pub step: u8,
    /// The present share of the new version. In the last step, the old version keeps some requests to compare with.
    pub share: Share,
    /// The reason for the state, for people; may be empty.
    pub reason: String,
    /// The figures of the last decision.
    pub evidence: Evidence,
    /// The time of the start.
    pub started_at: Timestamp,
    /// The time at which state, step or share last changed.
    pub changed_at: Timestamp,
}

impl Rollout {
    /// Returns true in the last step.
    pub fn is_last_step(&self) -> bool {
        self.step >= self.steps.count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_ascend_to_100_percent() {
        assert_eq!("1,5, 25%,50,100".parse(), Ok(Steps::default()));
        let steps: Steps = "0.5,100".parse().unwrap();
        assert_eq!((steps.share(0), steps.share(2), steps.share(3)), (None, Some(Share::ALL), None));
        for wrong in ["", "5,1,100", "0,100", "5,50", "5,5,100", "5,100,100"] {
            assert!(wrong.parse::<Steps>().is_err(), "{wrong}");
        }
    }
}
