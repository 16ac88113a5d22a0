//! The rate limit and the timeout of a route. Each is read as people write it, and written in one canonical form.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::policy::Period;
use crate::{Invalid, parse};

/// Of a rate or a burst.
pub(super) const REQUESTS_MAX: u32 = 1_000_000;

/// Requests per second, minute or hour: `50/s`, `600/min`, or `10r/s` as in nginx.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub struct Rate {
    requests: u32,
    period_seconds: u32,
}

impl Rate {
    /// Returns the number of requests per period, at least 1.
    pub fn requests(self) -> u32 {
        self.requests
    }

    /// Returns a second, a minute or an hour.
    pub fn period(self) -> Duration {
        Duration::from_secs(self.period_seconds.into())
    }

    /// Returns the time per request, at least a microsecond.
    pub fn interval(self) -> Duration {
        self.period() / self.requests
    }
}

impl FromStr for Rate {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let invalid = || {
            Invalid(format!(
                "{text:?} is not a rate of 1 to {REQUESTS_MAX} requests such as 50/s, 600/m or 1000/h"
            ))
        };
        let lower = text.to_ascii_lowercase();
        let (requests, unit) = lower.split_once('/').ok_or_else(invalid)?;

        let period_seconds = match parse::trim(unit) {
            "s" | "1s" | "sec" | "second" => 1,
            "m" | "1m" | "min" | "minute" => 60,
            "h" | "1h" | "hr" | "hour" => 3_600,
            _ => return Err(invalid()),
        };
        let requests = ["r", "req"].iter().find_map(|word| requests.strip_suffix(word)).unwrap_or(requests);
        match parse::integer(requests) {
            Some(requests @ 1..=REQUESTS_MAX) => Ok(Self { requests, period_seconds }),
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = match self.period_seconds {
            1 => 's',
            60 => 'm',
            _ => 'h',
        };
        write!(f, "{}/{unit}", self.requests)
    }
}

/// How long an exchange with a node may make no progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub enum Timeout {
    /// Indefinitely, for quiet streams.
    Off,
    /// This long.
    After(Period),
}

impl FromStr for Timeout {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        if parse::is_keyword(text, "off") {
            return Ok(Self::Off);
        }

        let period: Period =
            text.parse().map_err(|error| Invalid(format!("{error}; \"off\" disables the timeout")))?;
        if period.get().is_zero() {
            return Err(Invalid("a timeout must not be 0; \"off\" disables it".to_owned()));
        }
        Ok(Self::After(period))
    }
}

impl fmt::Display for Timeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.pad("off"),
            Self::After(period) => period.fmt(f),
        }
    }
}

parse::json_scalar!(Rate, Timeout);
