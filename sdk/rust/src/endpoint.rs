//! Addresses of HTTP APIs.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use kenger_types::{Invalid, parse};

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;
const PREFIX_MAX_BYTES: usize = 256;

/// The address of a member's API: `http://HOST:PORT` or `https://HOST[:PORT]`, with an IPv6 address in brackets.
/// Parsing also accepts `HOST:PORT`.
///
/// With a path prefix, as in `https://example.com/registry`, it is a proxy that removes the prefix. A client that has only such
/// endpoints never connects to a member's own address.
#[derive(Clone, PartialEq, Eq, Hash, derive_more::Debug)]
#[debug("{}", self)]
pub struct Endpoint {
    /// `HOST:PORT`, with an IPv6 address in brackets, and then the path prefix.
    address: Arc<str>,
    is_https: bool,
}

impl Endpoint {
    /// `HOST:PORT`, with an IPv6 address in brackets.
    pub fn authority(&self) -> &str {
        self.address.split_once('/').map_or(&self.address, |(authority, _)| authority)
    }

    /// Returns what precedes the path of each request, such as `/registry`. It is empty or has no trailing slash.
    pub fn path_prefix(&self) -> &str {
        &self.address[self.authority().len()..]
    }

    /// Returns true if there is a [path prefix](Endpoint::path_prefix).
    pub fn is_proxy(&self) -> bool {
        !self.path_prefix().is_empty()
    }

    /// Returns true if the scheme is `https`. A client with a pin or a CA file uses TLS with either scheme.
    pub fn is_https(&self) -> bool {
        self.is_https
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.address.starts_with("localhost:")
            || self
                .authority()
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

        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let prefix = path.trim_end_matches('/');
        check_prefix(prefix).map_err(|why| invalid(&why))?;

        // `http://HOST` is more likely a member whose port was forgotten than a proxy.
        let has_default_port = is_https || (text.contains("://") && !prefix.is_empty());
        let mut authority = authority.to_owned();
        if has_default_port && (authority.ends_with(']') || !authority.contains(':')) {
            authority = format!("{authority}:{}", if is_https { HTTPS_PORT } else { HTTP_PORT });
        }
        let (host, port) = parse::host_port(&authority).map_err(|Invalid(why)| invalid(&why))?;
        Ok(Self { address: (host.authority(port) + prefix).into(), is_https })
    }
}

/// Accepts the unreserved characters and escapes of RFC 3986, section 2. Others may separate endpoints in a list, or begin a query.
fn check_prefix(prefix: &str) -> Result<(), String> {
    if let Some(wrong) = prefix.chars().find(|c| !c.is_ascii_alphanumeric() && !"/-._~%".contains(*c)) {
        return Err(format!("the path prefix must not contain {wrong:?}"));
    }
    if prefix.split('/').skip(1).any(|segment| matches!(segment, "" | "." | "..")) {
        return Err("the path prefix must not have an empty, `.` or `..` segment".to_owned());
    }
    if prefix.len() > PREFIX_MAX_BYTES {
        return Err(format!("the path prefix has more than {PREFIX_MAX_BYTES} bytes"));
    }
    Ok(())
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.address)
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
    fn a_path_prefix_precedes_each_path() {
        for (text, authority, url) in [
            ("https://a/registry", "a:443", "https://a:443/registry/healthz"),
            ("http://a/Registry/", "a:80", "http://a:80/Registry/healthz"),
            ("https://[::1]/ops/v1.0//", "[::1]:443", "https://[::1]:443/ops/v1.0/healthz"),
            ("a:8080/my%20registry", "a:8080", "http://a:8080/my%20registry/healthz"),
        ] {
            let endpoint: Endpoint = text.parse().unwrap();
            assert_eq!((endpoint.authority(), &*endpoint.url("/healthz")), (authority, url));
            assert_eq!(endpoint.to_string().parse(), Ok(endpoint));
        }
        assert_ne!("a:1/one".parse::<Endpoint>(), "a:1/two".parse());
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
            ("http://127.0.0.1", "port is missing"),
            ("127.0.0.1/5000", "port is missing"),
            ("http://a:1/registry?ns=a", "must not contain '?'"),
            ("http://a:1/#token=a", "must not contain '#'"),
            ("http://a:1/a/../b", "segment"),
            ("http://a:1//b", "segment"),
            (&format!("http://a:1/{}", "a".repeat(256)), "256 bytes"),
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
