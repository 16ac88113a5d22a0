//! Addresses of HTTP APIs.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use kenger_types::{Invalid, Reason, parse};

const HTTPS_PORT: u16 = 443;

/// The address of a member's API: `http://HOST:PORT` or `https://HOST[:PORT]`, with an IPv6 address in brackets.
/// Parsing also accepts `HOST:PORT`.
#[derive(Clone)]
pub struct Endpoint {
    /// `HOST:PORT`, with an IPv6 address in brackets.
    authority: Arc<str>,
    is_https: bool,
    /// The member's reason, only inside [`Error::Refused`](crate::Error::Refused). That variant and its `ApiError` are released
    /// as exhaustive, so this is its only place for more data. Comparisons ignore it.
    pub(crate) refusal: Option<Arc<Reason>>,
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        self.authority == other.authority && self.is_https == other.is_https
    }
}

impl Eq for Endpoint {}

impl Hash for Endpoint {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.authority, self.is_https).hash(state);
    }
}

impl Endpoint {
    /// `HOST:PORT`, with an IPv6 address in brackets.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Returns true if the scheme is `https`. A client with a pin or a CA file uses TLS with either scheme.
    pub fn is_https(&self) -> bool {
        self.is_https
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.authority.starts_with("localhost:")
            || self
                .authority
                .parse()
                .is_ok_and(|address: SocketAddr| address.ip().to_canonical().is_loopback())
    }

    pub(crate) fn with_https(self, is_https: bool) -> Self {
        Self { is_https, ..self }
    }

    /// Returns the URL of a path, which must start with `/`.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("{self}{path}")
    }

    /// Extracts the endpoint from the absolute URL of a `Location` header, with which a member names the leader.
    pub fn from_location(location: &str) -> Option<Self> {
        let (scheme, rest) = location.split_once("://")?;
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        format!("{scheme}://{}", rest.get(..end)?).parse().ok()
    }
}

impl FromStr for Endpoint {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let invalid = |why: &str| {
            Invalid(format!(
                "{text:?} is not an address like http://192.0.2.1:5000 or http://[::1]:5000: {why}"
            ))
        };
        let text = parse::trim(text);
        if text.contains(char::is_whitespace) {
            return Err(invalid("separate several addresses by commas"));
        }
        let (is_https, rest) = match text.split_once("://") {
            None => (false, text),
            Some((scheme, rest)) if parse::is_keyword(scheme, "http") => (false, rest),
            Some((scheme, rest)) if parse::is_keyword(scheme, "https") => (true, rest),
            Some(_) => return Err(invalid("the scheme must be http or https")),
        };

        let mut address = rest.strip_suffix('/').unwrap_or(rest).to_owned();
        if is_https && (address.ends_with(']') || !address.contains(':')) {
            address = format!("{address}:{HTTPS_PORT}");
        }
        let (host, port) = parse::host_port(&address).map_err(|Invalid(why)| invalid(&why))?;
        Ok(Self { authority: host.authority(port).into(), is_https, refusal: None })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.authority)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_and_trailing_slash_are_optional() {
        for text in ["127.0.0.1:5000", "http://127.0.0.1:5000", "http://127.0.0.1:5000/"] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), "http://127.0.0.1:5000");
        }
        assert_eq!("[::1]:5000".parse::<Endpoint>().unwrap().url("/healthz"), "http://[::1]:5000/healthz");
        assert_eq!("http://registry-1:80".parse::<Endpoint>().unwrap().authority(), "registry-1:80");
    }

    #[test]
    fn invalid_endpoints_are_refused_with_a_reason() {
        for (text, why) in [
            ("", "port is missing"),
            ("127.0.0.1", "port is missing"),
            ("ftp://127.0.0.1:5000", "scheme"),
            ("::1:5000", "brackets"),
            ("[127.0.0.1]:5000", "brackets"),
            ("127.0.0.1:0", "port"),
            ("127.0.0.1:70000", "port"),
            ("user:secret@127.0.0.1:5000", "brackets"),
            ("u@127.0.0.1:5000", "neither"),
            ("http://127.0.0.1:5000/base", "port"),
            ("http://:5000", "empty"),
        ] {
            let Invalid(message) = text.parse::<Endpoint>().unwrap_err();
            assert!(message.contains(why), "{text:?}: {message}");
        }
    }

    #[test]
    fn a_location_must_be_an_absolute_url() {
        let member = |location| Endpoint::from_location(location).map(|endpoint| endpoint.to_string());
        assert_eq!(member("http://[fd00::1]:5000/api?x=http://y").as_deref(), Some("http://[fd00::1]:5000"));
        assert_eq!(member("http://a:1"), Some("http://a:1".into()));
        assert_eq!(member("/api/upstream/watch"), None);
        assert_eq!(member("https://a/"), Some("https://a:443".into()));
        assert_eq!(member("/watch?from=http://a:1"), None);
    }
}
