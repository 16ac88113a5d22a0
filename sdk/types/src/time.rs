//! Points in time: RFC 3339 in UTC, to the millisecond. And the time that a request may wait.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use derive_more::Display;
use serde::{Deserialize, Serialize, Serializer};

use crate::limits::WAIT_MAX_MS;
use crate::schema::describe;
use crate::{Invalid, parse};

/// A time of the registry's wall clock, in JSON `"2026-01-02T03:04:05.678Z"`.
///
/// For display only: a wall clock may jump, so the registry does not use it to decide whether a node is
/// online.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct Timestamp(u64);

describe!(Timestamp, "A time in UTC, to the millisecond.", { "type": "string", "format": "date-time" });

/// 9999-12-31T23:59:59.999Z, the latest time that RFC 3339 can express.
const LATEST_MS: u64 = 253_402_300_799_999;

impl Timestamp {
    /// Converts milliseconds since 1970-01-01T00:00:00Z. Times after the year 9999 become the end of that
    /// year.
    pub fn from_unix_ms(ms: u64) -> Self {
        Self(ms.min(LATEST_MS))
    }

    /// Milliseconds since 1970-01-01T00:00:00Z.
    pub fn unix_ms(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(self.0)).fmt(f)
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl FromStr for Timestamp {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let invalid = || Invalid(format!("{text:?} is not a time like 2026-01-02T03:04:05.678Z"));
        let time = humantime::parse_rfc3339(text).map_err(|_| invalid())?;
        let since = time.duration_since(UNIX_EPOCH).map_err(|_| invalid())?;
        u64::try_from(since.as_millis()).map(Self::from_unix_ms).map_err(|_| invalid())
    }
}

parse::json_string!(Timestamp);

/// The time that a request asks a member to wait for an event: `500ms`, `30s` or `2m`, at most five minutes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
#[display("{}ms", _0.as_millis())]
pub struct Wait(Duration);

describe!(Wait, "A duration such as `500ms`, `30s` or `2m`, at most five minutes.", {
    "type": "string",
    "minLength": 1,
});

impl Wait {
    /// The longest time.
    pub const MAX: Self = Self(Duration::from_millis(WAIT_MAX_MS));

    /// Returns this time, or the longest possible one.
    pub fn at_most(time: Duration) -> Self {
        Self(time.min(Self::MAX.0))
    }

    /// Returns the time as a duration.
    pub const fn get(self) -> Duration {
        self.0
    }
}

impl FromStr for Wait {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let time = parse::duration(text).ok().filter(|time| *time <= Self::MAX.0);
        let max = Self::MAX.0.as_secs();
        time.map(Self)
            .ok_or_else(|| Invalid(format!("{text:?} is not a duration of at most {max} s, like 30s")))
    }
}

parse::json_string!(Wait);
