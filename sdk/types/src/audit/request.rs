//! Requests and responses of the audit endpoints.

use std::str::FromStr;
use std::time::Duration;

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::entry::{AuditChange, AuditEntry};
use crate::route::Restrictions;
use crate::schema::describe;
use crate::{Invalid, Revision, Timestamp, parse};

pub(crate) mod paths {
    /// `GET`: lists entries of the audit log, newest first.
    pub const AUDIT_LIST: &str = "/api/audit/list";
    /// `POST`: restores the values from before a revision.
    pub const AUDIT_UNDO: &str = "/api/audit/undo";
}

/// Number of entries on a page if the request has no limit.
pub const PAGE_DEFAULT_ENTRIES: usize = 100;

/// Maximum number of entries on a page.
pub const PAGE_MAX_ENTRIES: usize = 1_000;

/// The start of a time range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Display)]
#[serde(try_from = "String")]
#[non_exhaustive]
pub enum Since {
    /// This long ago by the member's clock, so the client's clock does not matter.
    #[display("{}ms", _0.as_millis())]
    Ago(Duration),
    /// A point in time.
    Time(Timestamp),
}

describe!(Since, "A duration such as `1h`, or a date or time in UTC (RFC 3339).", { "type": "string" });

impl Since {
    /// Returns the first moment of the range.
    pub fn start(self, now: Timestamp) -> Timestamp {
        match self {
            Since::Ago(age) => {
                let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
                Timestamp::from_unix_ms(now.unix_ms().saturating_sub(age_ms))
            }
            Since::Time(time) => time,
        }
    }
}

impl FromStr for Since {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let text = parse::trim(text);
        if !text.contains('-') {
            return parse::duration(text).map(Since::Ago);
        }

        let time = text.parse().or_else(|_| format!("{text}T00:00:00Z").parse());
        time.map(Since::Time).map_err(|_| {
            Invalid(format!(
                "{text:?} must be a duration like 1h, or in UTC like 2026-01-02 or 2026-01-02T03:04:05Z"
            ))
        })
    }
}

impl TryFrom<String> for Since {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        text.parse()
    }
}

/// A page of the audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AuditPage {
    /// Newest first.
    pub entries: Vec<AuditEntry>,
    /// The parameter `before` for the next page, unless this is the last one.
    pub next: Option<u64>,
}

/// Asks to restore the values from before a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Undo {
    /// The revision of an audit entry.
    pub revision: Revision,
    /// Confirms that paths may be served without these restrictions of their routes.
    #[serde(default, skip_serializing_if = "Restrictions::is_empty")]
    pub allow_open: Restrictions,
}

impl Undo {
    /// Asks to undo `revision`.
    pub const fn new(revision: Revision) -> Self {
        Self { revision, allow_open: Restrictions { passwords: false, allow_from: false } }
    }
}

/// The result of an undo.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Undone {
    /// The revision that the undo made. Undoing it restores the original change.
    pub revision: Revision,
    /// The original changes, reversed.
    pub changes: Vec<AuditChange>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_is_a_duration_a_date_or_a_time() {
        let now = "2026-03-31T12:00:00Z".parse().unwrap();
        for (text, start) in [
            (" 1h", "2026-03-31T11:00:00.000Z"),
            ("30d", "2026-03-01T12:00:00.000Z"),
            ("2026-01-02", "2026-01-02T00:00:00.000Z"),
            ("2026-01-02T03:04:05Z", "2026-01-02T03:04:05.000Z"),
        ] {
            let since: Since = text.parse().unwrap();
            assert_eq!(since.start(now).to_string(), start);
            assert_eq!(since.to_string().parse(), Ok(since));
        }
        for text in ["", "-1h", "yesterday", "2026-13-01"] {
            assert!(text.parse::<Since>().is_err(), "{text}");
        }
    }
}
