//! The values of a policy. Each is read as people write it, and written in one canonical form.

use std::fmt;
use std::net::Ipv6Addr;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::parse::unquoted;
use crate::schema::describe;
use crate::{Host, Invalid, parse};

/// The value of a `Host` header: a host with an optional port (RFC 9110, section 7.2).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct HostHeader(String);

describe!(HostHeader, "A host with an optional port.", { "type": "string", "minLength": 1 });

impl HostHeader {
    /// Returns the value as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for HostHeader {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let text = parse::trim(text);
        let header = match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().ok().map(|address| format!("[{address}]")),
            None if text.contains(':') => {
                parse::host_port(text).ok().map(|(host, port)| host.authority(port))
            }
            None => text.parse::<Host>().ok().map(String::from),
        };
        header.map(Self).ok_or_else(|| {
            Invalid(format!("{text:?} is not a Host header such as shop.example or shop.example:8443"))
        })
    }
}

impl TryFrom<String> for HostHeader {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        text.parse()
    }
}

/// A non-empty set of final HTTP statuses, such as `200`, `2xx` or `200-204,401`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub struct StatusSet(Vec<RangeInclusive<u16>>);

describe!(StatusSet, "HTTP statuses from 200 to 599, such as `2xx` or `200-204,401`.", {
    "type": ["string", "integer", "array"],
    "items": { "type": ["string", "integer"] }
});

impl StatusSet {
    /// Returns whether the status is in the set.
    pub fn contains(&self, status: u16) -> bool {
        self.0.iter().any(|range| range.contains(&status))
    }
}

impl FromStr for StatusSet {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let mut ranges = parse::items(text).map(status_range).collect::<Result<Vec<_>, _>>()?;
        ranges.sort_by_key(|range| *range.start());

        let mut merged: Vec<RangeInclusive<u16>> = Vec::new();
        for range in ranges {
            match merged.last_mut().filter(|last| *range.start() <= last.end() + 1) {
                Some(last) => *last = *last.start()..=*last.end().max(range.end()),
                None => merged.push(range),
            }
        }
        Ok(Self(merged))
    }
}

fn status_range(text: &str) -> Result<RangeInclusive<u16>, Invalid> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let bound = |text: &str, digits: &str| parse::integer(&text.to_ascii_lowercase().replace("xx", digits));

    match (bound(first, "00"), bound(last, "99")) {
        (Some(first @ 200..), Some(last @ ..=599)) if first <= last => Ok(first..=last),
        _ => Err(Invalid(format!(
            "{text:?} is not a status from 200 to 599, or a range such as 200-204 or 2xx"
        ))),
    }
}

impl TryFrom<Value> for StatusSet {
    type Error = Invalid;

    fn try_from(value: Value) -> Result<Self, Invalid> {
        match value {
            Value::Array(items) => items.into_iter().map(unquoted).collect::<Vec<_>>().join(",").parse(),
            scalar => unquoted(scalar).parse(),
        }
    }
}

impl From<StatusSet> for String {
    fn from(statuses: StatusSet) -> String {
        let text = |range: RangeInclusive<u16>| match range.into_inner() {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        statuses.0.into_iter().map(text).collect::<Vec<_>>().join(",")
    }
}

/// A duration in whole milliseconds, at most one day: `"1m30s"`, or a number of seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub struct Period(u32);

describe!(Period, "A duration of at most one day, such as `1m30s`, or a number of seconds.", {
    "type": ["string", "number"]
});

impl Period {
    /// One day.
    pub const MAX: Self = Self(86_400_000);

    pub(super) const fn from_millis(millis: u32) -> Self {
        Self(millis)
    }

    /// Returns the value as a duration.
    pub fn get(self) -> Duration {
        Duration::from_millis(self.0.into())
    }
}

impl FromStr for Period {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let duration = parse::duration(text)?;
        let period = u32::try_from(duration.as_millis()).ok().map(Self);
        period
            .filter(|period| *period <= Self::MAX && period.get() == duration)
            .ok_or_else(|| Invalid(format!("{text:?} must be at most one day, in whole milliseconds")))
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&humantime::format_duration(self.get()).to_string().replace(' ', ""))
    }
}

parse::json_scalar!(Period);
