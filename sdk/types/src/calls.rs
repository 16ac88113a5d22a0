//! What direct callers tell the registry: how they use a view, and during a rollout, how their calls have ended.

use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::outcome::{Arm, LATENCY_BOUNDS, Outcome, latency_bound_us};
use crate::{NamespaceName, ProcessId, Revision};

pub(crate) mod paths {
    /// `POST` [`CallReport`](super::CallReport), responds with [`CallReceipt`](super::CallReceipt).
    pub const ROLLOUT_CALLS: &str = "/api/upstream/rollout/calls";
}

/// The calls that one process has ended since its previous report, and those that it has in flight.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CallReport {
    /// The namespace that was called.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// The id of its active rollout. A report about any other has no effect.
    pub rollout: Revision,
    /// The sender.
    pub process: ProcessId,
    /// Increases with each report of the process. A report counts only if this is higher than before.
    pub seq: u64,
    /// At most [`CallReport::GROUPS_MAX`].
    pub calls: Vec<CallGroup>,
}

impl CallReport {
    /// Maximum number of groups in a report.
    pub const GROUPS_MAX: usize = 256;
}

/// The response to a [`CallReport`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallReceipt {
    /// The time until the next report. It grows with the number of reporting processes.
    pub interval_seconds: u8,
}

impl CallReceipt {
    /// The reports per second that a rollout aims at. Each costs a member about 0.15 ms of CPU time.
    const RATE: usize = 400;
    /// The leader takes 8 seconds of silence for the end of a process.
    const INTERVAL_MAX_SECONDS: usize = 3;

    /// Returns the receipt for one of this many processes.
    pub fn among(processes: usize) -> Self {
        Self { interval_seconds: processes.div_ceil(Self::RATE).clamp(1, Self::INTERVAL_MAX_SECONDS) as u8 }
    }
}

/// Calls that are alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CallGroup {
    /// The step of the rollout in which they began.
    pub step: u8,
    /// The version of their node.
    pub version: Arm,
    /// Their HTTP method.
    pub method: Method,
    /// Absent while they are in flight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
    /// Their HTTP status, once they have one. A success without one is no evidence that a version works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The number of latency bounds that they have reached. The first is 8 ms, and each further one √2 times the previous one.
    pub latency: u8,
    /// Their node has refused the connection, or was unreachable while others responded. So it has not seen them, and the caller
    /// can turn to another node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rerouted: bool,
    /// The number of calls.
    pub count: u32,
}

impl CallGroup {
    /// Returns the [`CallGroup::latency`] of a call that has taken this long.
    pub fn latency_of(duration: Duration) -> u8 {
        let is_ahead = |bound: &u8| duration < Duration::from_micros(latency_bound_us(*bound));
        (0..LATENCY_BOUNDS).find(is_ahead).unwrap_or(LATENCY_BOUNDS)
    }
}

/// The methods that a rollout compares separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[expect(missing_docs, reason = "the methods of RFC 9110")]
pub enum Method {
    Get,
    Head,
    Post,
    Put,
    Patch,
    Delete,
    Options,
    /// Any other, or another protocol.
    Other,
}

impl Method {
    /// Returns the method with this name, in any letter case.
    pub fn named(name: &str) -> Self {
        let known = [Self::Get, Self::Head, Self::Post, Self::Put, Self::Patch, Self::Delete, Self::Options];
        known.into_iter().find(|method| method.as_str().eq_ignore_ascii_case(name)).unwrap_or(Self::Other)
    }

    /// Returns the name in upper case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Head => "HEAD",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
            Self::Options => "OPTIONS",
            Self::Other => "OTHER",
        }
    }
}

/// What a program has done with a view so far. The view names it in the header [`VIEW`](crate::api::header::VIEW) of its feed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ViewUse {
    /// It has picked nodes for calls that it does not count.
    pub picks: bool,
    /// It has made calls that it counts.
    pub calls: bool,
}

impl ViewUse {
    /// The header's value for a watch that is no view.
    pub const NO_VIEW: &str = "none";

    /// Reads the header. Returns `None` for [`ViewUse::NO_VIEW`], and ignores unknown words.
    pub fn parse(text: &str) -> Option<Self> {
        let has = |word| text.split(',').any(|given| given.trim() == word);
        (!has(Self::NO_VIEW)).then(|| Self { picks: has("picks"), calls: has("calls") })
    }
}

impl fmt::Display for ViewUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.picks, self.calls) {
            (false, false) => "idle",
            (true, false) => "picks",
            (false, true) => "calls",
            (true, true) => "calls,picks",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_processes_report_less_often() {
        let intervals = [0, 400, 401, 1_000, 20_000].map(|count| CallReceipt::among(count).interval_seconds);
        assert_eq!(intervals, [1, 1, 2, 3, 3]);
    }
}
