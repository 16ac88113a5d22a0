//! The outcomes of requests, as rollouts compare them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One of the two versions in a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Arm {
    /// The new version.
    Canary,
    /// The old version.
    Stable,
}

/// How a request to a node ended. Each request has one outcome, whatever its duration, or is [dismissed](Counter::Dismissed).
///
/// The classes do not depend on HTTP status codes: another protocol, such as gRPC, maps its final status to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Outcome {
    /// A complete response with 2xx or 304, or a protocol upgrade.
    Success,
    /// A response with another 3xx status.
    Redirect,
    /// A 4xx response.
    ClientError,
    /// A 5xx response.
    ServerError,
    /// The connection failed or timed out before the response head.
    NoResponse,
    /// The client left before the response head.
    Abandoned,
    /// The node closed the connection within the response body, or sent an invalid one.
    BrokenBody,
    /// The response body timed out.
    StalledBody,
    /// The client left within the response body. This is the normal end of an endless stream.
    Interrupted,
}

impl Outcome {
    /// Returns the outcome of a complete response with this HTTP status.
    pub const fn of_status(status: u16) -> Self {
        match status {
            ..300 | 304 => Self::Success,
            300..400 => Self::Redirect,
            400..500 => Self::ClientError,
            500.. => Self::ServerError,
        }
    }

    /// Returns the outcome of a request from the status of its response, if any, and from how the `transfer` ended: `Success` if it
    /// is complete, `Abandoned` if the client left at any time, or the kind of failure.
    ///
    /// The Python SDK has the same rule; `sdk/contract/discovery/outcomes.json` tests it, the Rust SDK and the gateway.
    pub fn of_request(status: Option<u16>, transfer: Self) -> Self {
        match (status.map(Self::of_status), transfer) {
            (Some(Self::Success), Self::Abandoned) => Self::Interrupted,
            (Some(class @ (Self::ClientError | Self::ServerError)), _)
            | (Some(class), Self::Success | Self::Abandoned) => class,
            (_, failure) => failure,
        }
    }
}

/// The response header by which an application reports a failure that its status hides.
pub const OUTCOME_HEADER: &str = "kenger-outcome";

/// Returns whether a value of [`OUTCOME_HEADER`] makes the response an [`Outcome::ServerError`]. Other values mean nothing.
pub fn is_marked_failed(value: &[u8]) -> bool {
    value.trim_ascii().eq_ignore_ascii_case(b"failure")
}

/// Number of latency bounds, see [`latency_bound_us`].
pub const LATENCY_BOUNDS: u8 = 30;

/// Returns a latency bound in microseconds. The first is 8 ms, and each further one √2 times the previous one.
#[inline]
pub const fn latency_bound_us(index: u8) -> u64 {
    let index = if index < LATENCY_BOUNDS { index } else { LATENCY_BOUNDS };
    (if index.is_multiple_of(2) { 8_000 } else { 11_314 }) << (index / 2)
}

/// One of the counters in [`Counts`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Counter {
    /// Requests that have begun.
    Requests,
    /// Requests with a response head below 400, including streams that are still open.
    Accepted,
    /// Server errors of the canary whose retry on the stable version did not fail.
    FailedOnCanaryOnly,
    /// Server errors of the canary whose retry on the stable version failed too.
    FailedOnBoth,
    /// Requests with this outcome.
    Ended(Outcome),
    /// Requests, including those in flight, in which the node was silent for longer than the [bound](latency_bound_us)
    /// with this index: before the response head, or between two parts of the body. A request leaves this
    /// counter again if it ends with an error status or is dismissed.
    SlowerThan(u8),
    /// Requests that have ended without saying anything about their version, and so have no outcome.
    Dismissed,
    /// Writes that were redirected to their own path or to the page of their form, like a failed login.
    SentBack,
    /// Direct calls that have succeeded only in that they raised no error: their caller has named no status.
    Unconfirmed,
}

impl Counter {
    /// Number of counters.
    pub const COUNT: usize = Self::Unconfirmed.index() + 1;
    const FIRST_LATENCY: usize = 13;

    /// Returns the position in the JSON array, which never changes.
    #[inline]
    pub const fn index(self) -> usize {
        match self {
            Self::Requests => 0,
            Self::Accepted => 1,
            Self::FailedOnCanaryOnly => 2,
            Self::FailedOnBoth => 3,
            Self::Ended(outcome) => 4 + outcome as usize,
            Self::SlowerThan(bound) => Self::FIRST_LATENCY + bound as usize,
            Self::Dismissed => Self::FIRST_LATENCY + LATENCY_BOUNDS as usize,
            Self::SentBack => Self::Dismissed.index() + 1,
            Self::Unconfirmed => Self::SentBack.index() + 1,
        }
    }
}

/// The counters of a set of requests. In JSON, an array by [`Counter::index`] without trailing zeros.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "Vec<u64>", into = "Vec<u64>")]
pub struct Counts([u64; Counter::COUNT]);

impl Counts {
    /// No requests.
    pub const ZERO: Self = Self([0; Counter::COUNT]);

    /// Takes the value of each counter from a function of its [index](Counter::index).
    #[inline]
    pub fn from_fn(value: impl FnMut(usize) -> u64) -> Self {
        Self(std::array::from_fn(value))
    }

    /// Returns a counter.
    #[inline]
    pub fn get(&self, counter: Counter) -> u64 {
        self.0.get(counter.index()).copied().unwrap_or(0)
    }

    /// Adds to a counter.
    #[inline]
    pub fn increase(&mut self, counter: Counter, count: u64) {
        if let Some(sum) = self.0.get_mut(counter.index()) {
            *sum = sum.saturating_add(count);
        }
    }

    /// Adds other requests.
    #[inline]
    pub fn add(&mut self, other: &Self) {
        for (sum, count) in self.0.iter_mut().zip(&other.0) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// Returns the increase since an earlier count.
    #[inline]
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        Self::from_fn(|index| self.0[index].saturating_sub(earlier.0[index]))
    }

    /// Returns true if all counters are 0.
    #[inline]
    pub fn is_zero(&self) -> bool {
        *self == Self::ZERO
    }
}

impl Default for Counts {
    #[inline]
    fn default() -> Self {
        Self::ZERO
    }
}

/// Ignores the counters of later releases.
impl From<Vec<u64>> for Counts {
    fn from(values: Vec<u64>) -> Self {
        Self::from_fn(|index| values.get(index).copied().unwrap_or(0))
    }
}

impl From<Counts> for Vec<u64> {
    fn from(counts: Counts) -> Self {
        let length = counts.0.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
        counts.0[..length].to_vec()
    }
}
