//! The URL of a request, as a gateway would receive it.

use super::host::HostPattern;
use super::resolver::{Resolution, RouteResolver};
use super::table::MatchError;
use crate::{Invalid, parse};

const SCHEMES: [(&str, bool); 4] = [("https", true), ("http", false), ("wss", true), ("ws", false)];

/// The parts of a URL that decide about its route.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RequestUrl {
    /// The scheme is `https` or `wss`.
    pub is_https: bool,
    /// Not a wildcard.
    pub host: HostPattern,
    /// Only if the URL names one.
    pub port: Option<u16>,
    /// Path and query as typed. A URL library would normalize what the gateway rejects.
    pub target: String,
}

impl RequestUrl {
    /// The default scheme is `https`.
    ///
    /// # Errors
    /// The scheme or the host is invalid.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let (scheme, rest) =
            text.split_once("://").filter(|(scheme, _)| !scheme.contains('/')).unwrap_or(("https", text));
        let is_https = parse::keyword(scheme, &SCHEMES)?;

        let (authority, target) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let with_port = authority.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = with_port.map_or((authority, None), |(host, port)| (host, Some(port)));

        match host.parse::<HostPattern>() {
            Ok(host) if host.wildcard_suffix().is_none() => {
                Ok(Self { is_https, host, port, target: target.to_owned() })
            }
            _ => Err(Invalid(format!("{text:?} is not a URL such as https://shop.example.com/cart"))),
        }
    }

    /// Finds the routes of the URL.
    ///
    /// # Errors
    /// See [`RouteResolver::resolve`].
    pub fn resolve<'t, T>(&self, routes: &'t RouteResolver<T>) -> Result<Resolution<'t, '_, T>, MatchError> {
        routes.resolve(self.host.as_str().as_bytes(), self.target.as_bytes())
    }
}
