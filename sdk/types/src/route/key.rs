//! The key of a route, which is also the name of its resource.

use std::fmt;
use std::str::FromStr;

use super::host::HostPattern;
use super::path::RoutePath;
use crate::limits::NAME_MAX_BYTES;
use crate::name::{ResourceName, read_name, text};
use crate::schema::string;
use crate::{Invalid, parse};

const DEFAULT_GROUP: &str = "default";

text!(
    /// A group of gateways that serve the same routes: 1 to 64 of the characters `A-Z a-z 0-9 . _ -`.
    GroupName,
    read_name,
    string(1, NAME_MAX_BYTES, "^[A-Za-z0-9._-]+$")
);

impl GroupName {
    /// Returns whether this is the group of gateways and routes that name none.
    pub fn is_default(&self) -> bool {
        self.as_str() == DEFAULT_GROUP
    }
}

impl Default for GroupName {
    fn default() -> Self {
        Self(DEFAULT_GROUP.into())
    }
}

/// The requests that a route applies to, written as `[GROUP@]HOST[=][/PATH]`. With `=`, the path is exact.
///
/// Parsing also accepts a scheme, a final `/` or `/*` after a prefix, and a path without a host, which means `*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct RouteKey {
    /// The gateways that serve the route.
    pub group: GroupName,
    /// The hosts.
    pub host: HostPattern,
    /// Unless it is exact or the root, it has no final slash.
    pub path: RoutePath,
    /// Paths below `path` do not match.
    pub exact: bool,
}

impl RouteKey {
    /// Parses a key whose group and exactness may also be given separately, as by flags.
    ///
    /// # Errors
    /// The text is invalid, or contradicts the other arguments.
    pub fn parse_with(text: &str, group: Option<&GroupName>, exact: bool) -> Result<Self, Invalid> {
        let text = parse::trim(text);
        let rest =
            ["https://", "http://"].iter().find_map(|scheme| strip_scheme(text, scheme)).unwrap_or(text);
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if authority.ends_with(':') && path.starts_with("//") {
            return Err(Invalid(format!("{text:?} has an unknown scheme; write only host and path")));
        }

        let (group, host) = match (authority.split_once('@'), group) {
            (Some((named, _)), Some(group)) if named != group.as_str() => {
                return Err(Invalid(format!("{text:?} is in the group {named:?}, not in {group:?}")));
            }
            (Some((named, host)), _) => {
                (named.parse().map_err(|error| Invalid(format!("the group {named:?}: {error}")))?, host)
            }
            (None, group) => (group.cloned().unwrap_or_default(), authority),
        };

        let (host, exact) = host.strip_suffix('=').map_or((host, exact), |host| (host, true));
        let host = if host.is_empty() && !path.is_empty() && rest == text { "*" } else { host };

        let prefix = ["/**", "/*", "/"].iter().find_map(|suffix| path.strip_suffix(suffix));
        let path = prefix.filter(|prefix| !exact && !prefix.ends_with('/')).unwrap_or(path);
        let path = if path.is_empty() { "/" } else { path };

        let key = Self { group, host: host.parse()?, path: path.parse()?, exact };
        key.to_string().parse::<ResourceName>()?;
        Ok(key)
    }
}

/// Schemes are case-insensitive (RFC 3986, section 3.1).
pub(super) fn strip_scheme<'a>(url: &'a str, scheme: &str) -> Option<&'a str> {
    let (start, rest) = url.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}

impl FromStr for RouteKey {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        Self::parse_with(text, None, false)
    }
}

impl fmt::Display for RouteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.group.is_default() {
            write!(f, "{}@", self.group)?;
        }
        match (self.exact, self.path.as_str()) {
            (true, path) => write!(f, "{}={path}", self.host),
            (false, "/") => write!(f, "{}", self.host),
            (false, path) => write!(f, "{}{path}", self.host),
        }
    }
}
