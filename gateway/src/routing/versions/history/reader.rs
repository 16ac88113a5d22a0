//! How most visitors ask for a page, so that a check of its path gets the same response.

use serde::{Deserialize, Serialize};

use super::visit::Visit;

/// The name under which clients reach a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) host: String,
    pub(crate) is_https: bool,
}

impl Origin {
    pub(super) fn of(visit: &Visit<'_>) -> Option<Self> {
        let is_https = visit.header("x-forwarded-proto") == Some("https");
        Some(Self { host: visit.header("host")?.to_owned(), is_https })
    }

    /// False for IP addresses, which the health checks of load balancers use.
    pub(super) fn is_name(&self) -> bool {
        !self.host.starts_with('[') && self.host.contains(char::is_alphabetic)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reader {
    pub(crate) origin: Option<Origin>,
    pub(crate) wants_html: bool,
    /// The `Origin` of a call by another site.
    pub(crate) caller: Option<String>,
}

impl Reader {
    pub(super) fn of(visit: &Visit<'_>) -> Self {
        Self {
            origin: Origin::of(visit).filter(Origin::is_name),
            wants_html: visit.header("accept").is_some_and(|types| types.starts_with("text/html")),
            caller: visit.header("origin").map(str::to_owned),
        }
    }
}

/// Adds a vote, so that `leader` is the value of the majority if there is one (Boyer-Moore).
pub(super) fn vote<T: PartialEq>(leader: &mut T, lead: &mut u8, value: T) {
    if *lead == 0 || *leader == value {
        *leader = value;
        *lead = lead.saturating_add(1);
    } else {
        *lead -= 1;
    }
}
