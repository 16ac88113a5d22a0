//! Addresses of HTTP APIs.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use kenger_types::{Invalid, parse};

/// The address of a member's HTTP API: `http://HOST:PORT`, with an IPv6 address in brackets. Parsing also
/// accepts `HOST:PORT`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// `HOST:PORT`, with an IPv6 address in brackets.
    authority: Arc<str>,
}

impl Endpoint {
    /// `HOST:PORT`, with an IPv6 address in brackets.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Returns the URL of a path, which must start with `/`.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.authority)
    }

    /// Extracts the endpoint from the absolute URL of a `Location` header, with which a member names the leader.
    pub fn from_location(location: &str) -> Option<Self> {
        let rest = location.strip_prefix("http://")?;
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        rest.get(..end)?.parse().ok()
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
        let rest = match text.split_once("://") {
            None => text,
            Some((scheme, rest)) if parse::is_keyword(scheme, "http") => rest,
            Some((scheme, _)) if parse::is_keyword(scheme, "https") => {
                return Err(invalid("TLS is not supported yet"));
            }
            Some(_) => return Err(invalid("the scheme must be http")),
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (host, port) = parse::host_port(rest).map_err(|Invalid(why)| invalid(&why))?;
        Ok(Self { authority: host.authority(port).into() })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", self.authority)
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
            ("https://127.0.0.1:5000", "TLS"),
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
        assert_eq!(member("https://a:1/"), None);
    }
}
