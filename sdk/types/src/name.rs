//! Text values: names, hosts, health paths and descriptions.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use serde::de::{self, Visitor};

use crate::limits::{
    CONFIG_KEY_MAX_BYTES, DESCRIPTION_MAX_BYTES, FIELD_NAME_MAX_BYTES, GATEWAY_NAME_MAX_BYTES,
    HEALTH_PATH_DEFAULT, HEALTH_PATH_MAX_BYTES, HOST_MAX_BYTES, METADATA_VALUE_MAX_BYTES, NAME_MAX_BYTES,
    RESOURCE_NAME_MAX_BYTES,
};
use crate::schema::{PRINTABLE, string};
use crate::{Invalid, parse};

/// Defines a string type whose values have passed `$read`, which also normalizes them.
///
/// By default, a value is a single pointer, which keeps the record of a node small.
macro_rules! text {
    ($(#[doc = $doc:literal])* $name:ident, $read:path, $schema:expr) => {
        $crate::name::text!($(#[doc = $doc])* $name(arcstr::ArcStr), $read, $schema);
    };
    ($(#[doc = $doc:literal])* $name:ident($storage:ty), $read:path, $schema:expr) => {
        $(#[doc = $doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name($storage);

        $crate::schema::describe!($name, concat!($($doc, "\n"),*), |_| $schema);

        impl $name {
            /// Returns the value as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::Invalid;

            fn from_str(text: &str) -> Result<Self, $crate::Invalid> {
                Ok(Self($read(text)?.into()))
            }
        }

        $crate::parse::json_string!($name);

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_str($crate::name::Parsed::new())
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(&self.0)
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Debug::fmt(&*self.0, f)
            }
        }
    };
}
pub(crate) use text;

text!(
    /// The name of a namespace: 1 to 64 of the characters `A-Z a-z 0-9 . _ -`.
    NamespaceName,
    read_name,
    string(1, NAME_MAX_BYTES, "^[A-Za-z0-9._-]+$")
);
text!(
    /// The name of an issued token: 1 to 64 of the characters `A-Z a-z 0-9 . _ -`.
    TokenName,
    read_name,
    string(1, NAME_MAX_BYTES, "^[A-Za-z0-9._-]+$")
);
text!(
    /// The availability zone or machine room of a node: 1 to 64 characters of `A-Z a-z 0-9 . _ -`.
    Zone,
    read_name,
    string(1, NAME_MAX_BYTES, "^[A-Za-z0-9._-]+$")
);
text!(
    /// The host of a node: an IPv4 address, an IPv6 address without brackets, or a host name (RFC 1123) of at
    /// most 128 bytes.
    ///
    /// Different spellings of one host become equal when they are parsed, or a node could be registered
    /// twice: names are converted to lower case, IPv6 addresses to the form of RFC 5952.
    // Any IPv4 address fits inline, so a map of nodes compares and copies its keys without following pointers.
    Host(ecow::EcoString),
    read_host,
    string(1, HOST_MAX_BYTES, "^[A-Za-z0-9._:-]+$")
);
text!(
    /// The path of a health check. It starts with `/` and has at most 128 printable ASCII characters without
    /// spaces, because gateways send it in the request line unchanged. Default: `/api/status`.
    HealthPath,
    read_health_path,
    string(1, HEALTH_PATH_MAX_BYTES, "^/[!-~]*$")
);
text!(
    /// The purpose of a namespace, as a text for people: at most 255 bytes, without control characters.
    Description,
    read_description,
    string(0, DESCRIPTION_MAX_BYTES, PRINTABLE)
);
text!(
    /// The key of a configuration entry: 1 to 256 bytes without control characters.
    ConfigKey,
    read_config_key,
    string(1, CONFIG_KEY_MAX_BYTES, PRINTABLE)
);
text!(
    /// The name of a gateway, for people: 1 to 128 bytes without control characters.
    GatewayName,
    read_gateway_name,
    string(1, GATEWAY_NAME_MAX_BYTES, PRINTABLE)
);

text!(
    /// The version of a service, as its nodes have it in `metadata.version`: at most 512 bytes without control
    /// characters. Nodes without a version have the empty one.
    ServiceVersion,
    read_version,
    string(0, METADATA_VALUE_MAX_BYTES, PRINTABLE)
);

impl TokenName {
    /// Returns `PURPOSE-HOST-SUFFIX`, shortened to fit. Host names are not unique, so the suffix is made from `random`.
    pub fn for_machine(purpose: &str, host: &str, random: u128) -> Self {
        const PART_MAX_BYTES: usize = 26;

        let part = |text: &str| {
            let allowed = text.chars().filter(|char| char.is_ascii_alphanumeric() || "._-".contains(*char));
            allowed.take(PART_MAX_BYTES).collect::<String>()
        };
        Self(format!("{}-{}-{:06x}", part(purpose), part(host), random & 0xff_ffff).into())
    }
}

/// Stands for the version of nodes without one.
const NO_VERSION: &str = "(none)";

/// Returns a text for people for a version, which may be empty.
pub fn version_label(version: &str) -> &str {
    if version.is_empty() { NO_VERSION } else { version }
}

impl ServiceVersion {
    /// Returns a text for people.
    pub fn label(&self) -> &str {
        version_label(self.as_str())
    }

    /// Returns the version of nodes without one.
    pub fn none() -> Self {
        Self("".into())
    }

    /// Reads such a text.
    ///
    /// # Errors
    /// It is not a valid version.
    pub fn from_label(label: &str) -> Result<Self, Invalid> {
        if parse::is_keyword(label, NO_VERSION) { "" } else { parse::trim(label) }.parse()
    }
}

text!(
    /// The value of a header or cookie that a rule looks for: at most 512 bytes without control characters.
    RuleValue,
    read_rule_value,
    string(0, METADATA_VALUE_MAX_BYTES, PRINTABLE)
);
text!(
    /// The name of a header or cookie: 1 to 64 letters, digits and characters of ``!#$%&'*+-.^_`|~``.
    FieldName,
    read_field_name,
    string(1, FIELD_NAME_MAX_BYTES, "^[A-Za-z0-9!#$%&'*+.^_`|~-]+$")
);

text!(
    /// The name of a kind of resource: 1 to 64 of the characters `A-Z a-z 0-9 . _ -`.
    KindName,
    read_name,
    string(1, NAME_MAX_BYTES, "^[A-Za-z0-9._-]+$")
);
text!(
    /// The name of a resource: 1 to 512 bytes without control characters.
    ResourceName,
    read_resource_name,
    string(1, RESOURCE_NAME_MAX_BYTES, PRINTABLE)
);

impl From<&NamespaceName> for ResourceName {
    fn from(namespace: &NamespaceName) -> Self {
        Self(namespace.0.clone())
    }
}

/// Parses a string without copying it first.
pub(crate) struct Parsed<T>(PhantomData<T>);

impl<T> Parsed<T> {
    pub(crate) fn new() -> Self {
        Self(PhantomData)
    }
}

impl<T: FromStr<Err = Invalid>> Visitor<'_> for Parsed<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }
}

impl Default for HealthPath {
    fn default() -> Self {
        Self(HEALTH_PATH_DEFAULT.into())
    }
}

impl Default for Description {
    fn default() -> Self {
        Self("".into())
    }
}

impl GatewayName {
    /// Makes a name of any text: replaces control characters, and cuts long texts.
    pub fn lossy(text: &str) -> Self {
        let printable = text.chars().map(|c| if c.is_control() { '?' } else { c });
        let mut name = String::new();
        for c in printable {
            if name.len() + c.len_utf8() > GATEWAY_NAME_MAX_BYTES {
                break;
            }
            name.push(c);
        }
        Self(if name.is_empty() { "?".into() } else { name.into() })
    }
}

impl Host {
    /// `host:port` as in a URL, with an IPv6 address in brackets.
    pub fn authority(&self, port: crate::Port) -> String {
        if self.0.contains(':') { format!("[{}]:{port}", self.0) } else { format!("{}:{port}", self.0) }
    }
}

pub(crate) fn check_length(text: &str, what: &str, max: usize) -> Result<(), Invalid> {
    match text.len() {
        0 => Err(Invalid(format!("a {what} must not be empty"))),
        n if n > max => Err(Invalid(format!("a {what} has at most {max} bytes, this one has {n}"))),
        _ => Ok(()),
    }
}

pub(crate) fn read_name(text: &str) -> Result<Cow<'_, str>, Invalid> {
    check_length(text, "name", NAME_MAX_BYTES)?;
    match text.chars().find(|c| !matches!(c, 'A'..='Z' | 'a'..='z' | '0'..='9' | '.' | '_' | '-')) {
        Some(bad) => Err(Invalid(format!("a name consists of A-Z a-z 0-9 . _ -, this one has {bad:?}"))),
        None => Ok(text.into()),
    }
}

fn read_host(text: &str) -> Result<Cow<'_, str>, Invalid> {
    check_length(text, "host", HOST_MAX_BYTES)?;
    if text.parse::<Ipv4Addr>().is_ok() {
        return Ok(text.into());
    }
    if let Ok(address) = text.parse::<Ipv6Addr>() {
        return Ok(address.to_string().into());
    }
    let all_numeric = text.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    if all_numeric || !text.split('.').all(is_host_label) {
        return Err(Invalid(format!(
            "{text:?} is neither an IPv4 or IPv6 address nor a host name (labels of letters, digits and -, joined by dots)"
        )));
    }
    if text.bytes().any(|b| b.is_ascii_uppercase()) {
        return Ok(text.to_ascii_lowercase().into());
    }
    Ok(text.into())
}

/// RFC 1123 section 2.1: letters, digits and hyphens, no hyphen at either end, at most 63 bytes.
/// Underscores are allowed in addition, because container platforms use them in host names.
pub(crate) fn is_host_label(label: &str) -> bool {
    (1..=63).contains(&label.len())
        && !label.starts_with('-')
        && !label.ends_with('-')
        && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
}

fn read_health_path(text: &str) -> Result<Cow<'_, str>, Invalid> {
    check_length(text, "path", HEALTH_PATH_MAX_BYTES)?;
    if !text.starts_with('/') {
        return Err(Invalid(format!("a path starts with /, this one is {text:?}")));
    }
    match text.chars().find(|c| !c.is_ascii_graphic()) {
        Some(bad) => {
            Err(Invalid(format!("a path has printable ASCII without spaces only, this one has {bad:?}")))
        }
        None => Ok(text.into()),
    }
}

fn read_description(text: &str) -> Result<Cow<'_, str>, Invalid> {
    if text.len() > DESCRIPTION_MAX_BYTES {
        return Err(Invalid(format!(
            "a description has at most {DESCRIPTION_MAX_BYTES} bytes, this one has {}",
            text.len()
        )));
    }
    check_printable(text, "description")
}

fn read_config_key(text: &str) -> Result<Cow<'_, str>, Invalid> {
    check_length(text, "key", CONFIG_KEY_MAX_BYTES)?;
    check_printable(text, "key")
}

fn read_resource_name(text: &str) -> Result<Cow<'_, str>, Invalid> {
    check_length(text, "name", RESOURCE_NAME_MAX_BYTES)?;
    check_printable(text, "name")
}

fn read_gateway_name(text: &str) -> Result<Cow<'_, str>, Invalid> {
    check_length(text, "gateway's name", GATEWAY_NAME_MAX_BYTES)?;
    check_printable(text, "gateway's name")
}

fn read_version(text: &str) -> Result<Cow<'_, str>, Invalid> {
    read_short(text, "version")
}

fn read_rule_value(text: &str) -> Result<Cow<'_, str>, Invalid> {
    read_short(text, "value")
}

/// Accepts an empty text.
fn read_short<'a>(text: &'a str, what: &str) -> Result<Cow<'a, str>, Invalid> {
    if !text.is_empty() {
        check_length(text, what, METADATA_VALUE_MAX_BYTES)?;
    }
    check_printable(text, what)
}

/// RFC 9110 section 5.6.2, and RFC 6265 section 4.1.1.
fn read_field_name(text: &str) -> Result<Cow<'_, str>, Invalid> {
    check_length(text, "name", FIELD_NAME_MAX_BYTES)?;
    match text.chars().find(|c| !c.is_ascii_alphanumeric() && !"!#$%&'*+-.^_`|~".contains(*c)) {
        Some(bad) => Err(Invalid(format!("{bad:?} is not allowed in the name of a header or cookie"))),
        None => Ok(text.into()),
    }
}

pub(crate) fn check_printable<'a>(text: &'a str, what: &str) -> Result<Cow<'a, str>, Invalid> {
    match text.chars().find(|c| c.is_control()) {
        Some(bad) => Err(Invalid(format!("a {what} has no control characters, this one has {bad:?}"))),
        None => Ok(text.into()),
    }
}
